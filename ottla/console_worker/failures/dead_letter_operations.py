"""Lists, shows, edits, redrives and discards dead letters."""

import asyncio
from collections.abc import AsyncGenerator, Iterable, Sequence

from ottla.client.security.client_config import BootstrapOrConfig
from ottla.cluster.console.routes import NoParameters, route
from ottla.cluster.security.caller import Caller
from ottla.common.commands import command_line
from ottla.common.concurrency import wait_for_futures
from ottla.console_worker.administration.requests import ChangeResult
from ottla.console_worker.failures.dead_letter_messages import (
    DeadLetterDetail,
    DeadLetterEdit,
    DeadLetterGroup,
    DeadLetterList,
    DeadLetterOverview,
    DeadLetterQuery,
    DeadLetterSelection,
    DecisionProgress,
    NumberedDeadLetter,
)
from ottla.console_worker.failures.dead_letter_viewer import DeadLetterViewer
from ottla.console_worker.failures.failure_logs import MESSAGE_CHARACTERS_MAX, ROWS_MAX, most_common, reading_logs
from ottla.console_worker.failures.handler_topics import HandlerTopicCache
from ottla.console_worker.failures.log_summaries import DeadLetterLogSummary, LogAccess, LogCoverage, LogSummaries
from ottla.console_worker.messages.record_viewer import RecordViewer
from ottla.dead_letters.dead_letters import DeadLetters
from ottla.kraft.metadata.errors import InvalidRequestError, ResourceNotFoundError
from ottla.retries import topic_names
from ottla.retries.core.dead_letter_index import DeadLetterEntry, DeadLetterIndex, DeadLetterStatus
from ottla.retries.dead_letter_topic import DeadLetterTopic

PROGRESS_EVERY_S = 0.2


class DeadLetterOperations:
    """The operations for the records that handlers have given up."""

    def __init__(self, bootstrap: BootstrapOrConfig, topics: HandlerTopicCache, viewer: RecordViewer) -> None:
        self._bootstrap = bootstrap
        self._topics = topics
        self._viewer = viewer
        self._summaries = LogSummaries(DeadLetterLogSummary)

    @route("GET", "/dead-letters")
    async def list_dead_letter_groups(self, caller: Caller, _request: NoParameters) -> DeadLetterOverview:
        """Return the groups that have waiting dead letters."""
        async with reading_logs(self._bootstrap) as access:
            topics = await self._topics.find_topics(access.admin, caller)
            groups, unknown = await topics.groups_with(access.admin, topic_names.DEAD_LETTERS)
            logs = {group: log for group in groups if (log := topics.dead_letter_topic(group))}
            summaries, coverage = await self._summaries.read_new_records(access, list(logs.values()))
        coverage.problems += unknown
        waiting = {
            topic_partition.topic: _with_status(summary.index.entries())
            for topic_partition, summary in summaries.items()
        }
        return DeadLetterOverview(
            [_summarize(group, waiting[log.name]) for group, log in logs.items() if waiting.get(log.name)], coverage
        )

    @route("GET", "/groups/{group}/dead-letters")
    async def list_dead_letters(self, caller: Caller, request: DeadLetterQuery) -> DeadLetterList:
        """Return a page of a group's dead letters, the oldest first."""
        async with reading_logs(self._bootstrap) as access:
            index, coverage = await self._read_index(access, caller, request.group)
        viewer = DeadLetterViewer(self._viewer, request.group)
        matching = viewer.select_entries(_with_status(index.entries(), request.status), request)
        rest = [entry for entry in matching if entry.number >= request.start]
        return DeadLetterList(
            rows=[await viewer.view_row(entry, MESSAGE_CHARACTERS_MAX) for entry in rest[:ROWS_MAX]],
            matching=len(matching),
            last_number=matching[-1].number if matching else None,
            next_start=rest[ROWS_MAX].number if len(rest) > ROWS_MAX else None,
            exceptions=most_common(entry.reason.exception for entry in matching),
            topics=most_common((entry.source.topic for entry in matching), ROWS_MAX),
            log_topic=topic_names.dead_letters(request.group),
            retry_logs=[
                topic_names.retry_log(request.group, topic)
                for topic in sorted({each.source.topic for each in matching})
            ],
            coverage=coverage,
        )

    @route("GET", "/groups/{group}/dead-letters/{number}")
    async def show_dead_letter(self, caller: Caller, request: NumberedDeadLetter) -> DeadLetterDetail:
        """Return a dead letter with its record and the traceback of its exception."""
        return (await self._read_dead_letter(caller, request))[1]

    async def _read_dead_letter(
        self, caller: Caller, request: NumberedDeadLetter
    ) -> tuple[DeadLetterEntry, DeadLetterDetail]:
        async with reading_logs(self._bootstrap) as access:
            index, coverage = await self._read_index(access, caller, request.group)
            entry = index.entry(request.number)
            if entry is None:
                why = coverage.problems[0] if coverage.problems else "`ottla dead-letters list` shows all of them"
                raise ResourceNotFoundError(f"dead letter {request.number} of {request.group} was not found: {why}")
            topic = DeadLetterTopic(access.logs, request.group)
            stored, record = await topic.dead_letter(entry.number), await topic.record(entry.at)
        viewer = DeadLetterViewer(self._viewer, request.group)
        view = await viewer.view_content(entry, record)
        is_text = view.value.format in ("json", "text", "null", "protobuf")
        # A note tells of a schema id or of unknown fields, which an edit would lose.
        is_whole_text = is_text and not (view.value.is_cut or view.value.note or view.is_masked)
        return entry, DeadLetterDetail(
            await viewer.view_row(entry),
            view,
            viewer.mask_text(entry, stored.reason.trace),
            is_whole_text and entry.status is DeadLetterStatus.WAITING,
            sum(_precedes(other, entry) for other in _with_status(index.entries())),
            topic_names.dead_letters(request.group),
            topic_names.retry_log(request.group, entry.source.topic),
        )

    @route("POST", "/groups/{group}/dead-letters/{number}/value")
    async def edit_dead_letter(self, caller: Caller, request: DeadLetterEdit) -> ChangeResult:
        """Replace the value of a waiting dead letter, for its redrive."""
        entry, detail = await self._read_dead_letter(caller, request)
        if not detail.is_editable:
            raise InvalidRequestError(
                f"the console edits only dead letters that wait, and whose value it shows completely, as text and "
                f"without masking; use `{command_line('ottla dead-letters edit {} {}', request.group, request.number)}`"
            )
        value = DeadLetterViewer(self._viewer, request.group).encode_value(entry, request.value)
        async with DeadLetters(request.group, bootstrap=self._bootstrap, will_write=True) as dead_letters:
            await dead_letters.edit(request.number, value)
        return ChangeResult()

    @route("POST", "/groups/{group}/dead-letters/redrive")
    def redrive_dead_letters(self, _caller: Caller, request: DeadLetterSelection) -> AsyncGenerator[DecisionProgress]:
        """Process dead letters again, each once and those of a key in order. An interrupted request can be repeated."""
        return self._decide(request, is_redrive=True)

    @route("POST", "/groups/{group}/dead-letters/discard")
    def discard_dead_letters(self, _caller: Caller, request: DeadLetterSelection) -> AsyncGenerator[DecisionProgress]:
        """Discard dead letters. Records that wait for them are then processed."""
        return self._decide(request, is_redrive=False)

    async def _decide(self, selection: DeadLetterSelection, *, is_redrive: bool) -> AsyncGenerator[DecisionProgress]:
        """Read the whole topic: a summary may lack the oldest dead letters, which must be redriven first."""
        async with DeadLetters(selection.group, bootstrap=self._bootstrap, will_write=True) as dead_letters:
            numbers = None if selection.numbers is None else set(selection.numbers)
            chosen = [
                entry
                for entry in DeadLetterViewer(self._viewer, selection.group).select_entries(
                    await dead_letters.find(), selection
                )
                if (numbers is None or entry.number in numbers)
                and (selection.up_to is None or entry.number <= selection.up_to)
            ]
            counts: list[int] = []
            decide = dead_letters.redrive if is_redrive else dead_letters.discard
            # A generator must not yield inside a TaskGroup. The `finally` below cancels and awaits this task.
            work = asyncio.create_task(decide(chosen, counts.append))  # noqa: TID251
            try:
                while not work.done():
                    yield DecisionProgress(sum(counts), len(chosen))
                    await wait_for_futures([work], timeout_s=PROGRESS_EVERY_S)
            finally:
                work.cancel()
                await wait_for_futures([work])
            yield DecisionProgress(work.result(), len(chosen))

    async def _read_index(self, access: LogAccess, caller: Caller, group: str) -> tuple[DeadLetterIndex, LogCoverage]:
        log = (await self._topics.find_topics(access.admin, caller)).dead_letter_topic(group)
        summaries, coverage = await self._summaries.read_new_records(access, [log] if log else [])
        return next((summary.index for summary in summaries.values()), DeadLetterIndex()), coverage


def _with_status(
    entries: Iterable[DeadLetterEntry], status: DeadLetterStatus = DeadLetterStatus.WAITING
) -> list[DeadLetterEntry]:
    return [entry for entry in entries if entry.status is status]


def _summarize(group: str, waiting: Sequence[DeadLetterEntry]) -> DeadLetterGroup:
    exceptions = most_common(entry.reason.exception for entry in waiting)
    return DeadLetterGroup(group, len(waiting), waiting[0].died_ms, waiting[-1].died_ms, exceptions)


def _precedes(other: DeadLetterEntry, entry: DeadLetterEntry) -> bool:
    is_same_key = entry.key is not None and other.key == entry.key and other.source[:2] == entry.source[:2]
    return is_same_key and other.number < entry.number
