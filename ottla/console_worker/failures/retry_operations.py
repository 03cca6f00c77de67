"""Lists and shows the records that wait for a retry, retries them now, and gives them up."""

from collections.abc import Iterable, Sequence

from msgspec import Struct

from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.cluster.console.routes import NoParameters, route
from ottla.cluster.security.caller import Caller
from ottla.console_worker.administration.requests import ChangeResult, Int32, Int64, NamedGroup, TopicName
from ottla.console_worker.failures.failure_logs import (
    MESSAGE_CHARACTERS_MAX,
    ROWS_MAX,
    FailureCause,
    FailureFilter,
    NamedCount,
    most_common,
    reading_logs,
)
from ottla.console_worker.failures.handler_topics import HandlerTopicCache
from ottla.console_worker.failures.log_summaries import LogAccess, LogCoverage, LogSummaries, RetryLogSummary
from ottla.console_worker.messages.record_viewer import PREVIEW, PayloadView, RecordView, RecordViewer
from ottla.dead_letters.pending_retries import PendingRetries, PendingRetry, first_of_each_key, pending_retries
from ottla.kraft.metadata.errors import ResourceNotFoundError
from ottla.retries import topic_names
from ottla.retries.core.attempts import OUTAGE
from ottla.retries.core.dead_letter_records import parse_reason
from ottla.retries.dead_letter_topic import DeadLetterTopic


class RetrySelection(FailureFilter, frozen=True):
    """Selects the first waiting record of each key that matches all given fields.

    failed_up_to_ms, at_most: the `last_failed_ms` and the `matching` of a list, so that later failures are left out.
    """

    partition: Int32 | None = None
    offset: Int64 | None = None
    failed_up_to_ms: Int64 | None = None
    at_most: Int64 | None = None


class RetryPosition(NamedGroup, frozen=True):
    """A request about one waiting record, by its position in the topic that the group reads."""

    topic: TopicName
    partition: Int32
    offset: Int64


class RetryGroup(Struct, frozen=True):
    """The records of one group that wait. due_ms: the earliest next attempt that has a time."""

    group: str
    keys: int
    waiting: int
    due_ms: int | None
    is_outage: bool
    exceptions: list[NamedCount]


class RetryOverview(Struct, frozen=True):
    """The groups that have records that wait for a retry."""

    groups: list[RetryGroup]
    coverage: LogCoverage


class RetryRow(Struct, frozen=True):
    """The first waiting record of a key.

    state: waiting, running, outage, or blocked by its dead letter. behind: later records of the key that wait for it.
    failed_ms: the first failure. due_ms: the next attempt; None if it is due at once or is blocked.
    log_topic: its retry log.
    """

    topic: str
    partition: int
    offset: int
    key: PayloadView
    state: str
    exception: str
    message: str
    attempts: int
    behind: int
    failed_ms: int | None
    due_ms: int | None
    log_topic: str


class RetryList(Struct, frozen=True):
    """The keys that have waited longest. The other fields cover all matching keys. log_topics: their retry logs."""

    rows: list[RetryRow]
    matching: int
    last_failed_ms: int
    exceptions: list[NamedCount]
    topics: list[NamedCount]
    log_topics: list[str]
    coverage: LogCoverage


class RetryDetail(Struct, frozen=True):
    """A waiting record with its content."""

    row: RetryRow
    record: RecordView


class RetryOperations:
    """The operations for the records in retry logs."""

    def __init__(self, bootstrap: BootstrapOrConfig, topics: HandlerTopicCache, viewer: RecordViewer) -> None:
        self._bootstrap = bootstrap
        self._topics = topics
        self._viewer = viewer
        self._summaries = LogSummaries(RetryLogSummary)

    @route("GET", "/retries")
    async def list_retry_groups(self, caller: Caller, _request: NoParameters) -> RetryOverview:
        """Return the groups that have records that wait for a retry."""
        async with reading_logs(self._bootstrap) as access:
            topics = await self._topics.find_topics(access.admin, caller)
            groups, unknown = await topics.groups_with(access.admin, topic_names.RETRY_LOG)
            by_group, coverage = await self._read_retries(access, caller, groups)
        coverage.problems += unknown
        return RetryOverview([_summarize(group, retries) for group, retries in by_group.items() if retries], coverage)

    @route("GET", "/groups/{group}/retries")
    async def list_retries(self, caller: Caller, request: RetrySelection) -> RetryList:
        """Return the first waiting record of each key, those with the earliest first failure first."""
        async with reading_logs(self._bootstrap) as access:
            by_group, coverage = await self._read_retries(access, caller, [request.group])
        matching = self._select(by_group[request.group], request)
        return RetryList(
            rows=[await self._view_row(request.group, retry, MESSAGE_CHARACTERS_MAX) for retry in matching[:ROWS_MAX]],
            matching=len(matching),
            last_failed_ms=max(matching[-1].tries.failed_ms if matching else 0, 0),
            exceptions=most_common(_unmasked_cause(retry).exception for retry in matching),
            topics=most_common((retry.topic_partition.topic for retry in matching), ROWS_MAX),
            log_topics=[
                topic_names.retry_log(request.group, topic)
                for topic in sorted({retry.topic_partition.topic for retry in matching})
            ],
            coverage=coverage,
        )

    @route("GET", "/groups/{group}/retries/{topic}/{partition}/{offset}")
    async def show_retry(self, caller: Caller, request: RetryPosition) -> RetryDetail:
        """Return a waiting record with its content."""
        group, topic_partition = request.group, TopicPartition(request.topic, request.partition)
        async with reading_logs(self._bootstrap) as access:
            by_group, _ = await self._read_retries(access, caller, [group])
            retry = next(
                (
                    retry
                    for retry in by_group[group]
                    if (retry.topic_partition, retry.offset) == (topic_partition, request.offset)
                ),
                None,
            )
            if retry is None:
                raise ResourceNotFoundError(
                    f"offset {request.offset} of {topic_partition.topic}-{topic_partition.partition} is no longer "
                    "waiting for a retry: the handler has processed it, or it is a dead letter"
                )
            if retry.place.among_dead_letters:
                record = await DeadLetterTopic(access.logs, group).record(retry.place.at)
            else:
                record = await PendingRetries(access.logs, group, {}).record(retry)
        log = topic_names.retry_log(group, topic_partition.topic)
        view = await self._viewer.view_record(ConsumerRecord(log, topic_partition.partition, retry.offset, *record[1:]))
        return RetryDetail(await self._view_row(group, retry), view)

    @route("POST", "/groups/{group}/retries/retry-now")
    async def retry_now(self, _caller: Caller, request: RetrySelection) -> ChangeResult:
        """Retry records at once instead of when they are due. This takes effect while a worker runs."""
        async with pending_retries(request.group, self._bootstrap, will_write=True) as retries:
            chosen = self._select(await retries.find(), request)
            await retries.retry_now(chosen)
        return ChangeResult(len(chosen))

    @route("POST", "/groups/{group}/retries/give-up")
    async def give_up_retries(self, _caller: Caller, request: RetrySelection) -> ChangeResult:
        """Make records dead letters without further attempts. This takes effect while a worker runs."""
        async with pending_retries(request.group, self._bootstrap, will_write=True) as retries:
            chosen = self._select(await retries.find(), request)
            await retries.give_up(chosen)
        return ChangeResult(len(chosen))

    async def _read_retries(
        self, access: LogAccess, caller: Caller, groups: Sequence[str]
    ) -> tuple[dict[str, list[PendingRetry]], LogCoverage]:
        topics = await self._topics.find_topics(access.admin, caller)
        owners = {log: (group, source) for group in groups for source, log in topics.retry_logs(group).items()}
        summaries, coverage = await self._summaries.read_new_records(access, list(owners))
        by_group: dict[str, list[PendingRetry]] = {group: [] for group in groups}
        for topic_partition, summary in summaries.items():
            group, source = owners[topics.topics[topic_partition.topic]]
            by_group[group] += first_of_each_key(TopicPartition(source, topic_partition.partition), summary.state)
        return by_group, coverage

    def _select(self, retries: Iterable[PendingRetry], selection: RetrySelection) -> list[PendingRetry]:
        """Return the matching records, those with the earliest first failure first."""
        matching = [
            retry
            for retry in retries
            if selection.matches_record(retry.topic_partition.topic, retry.key)
            and selection.partition in (None, retry.topic_partition.partition)
            and selection.offset in (None, retry.offset)
            and (selection.failed_up_to_ms is None or retry.tries.failed_ms <= selection.failed_up_to_ms)
            and (not selection.has_cause or selection.matches_cause(self._cause(selection.group, retry)))
        ]
        return sorted(matching, key=lambda retry: retry.tries.failed_ms)[: selection.at_most]

    def _cause(self, group: str, retry: PendingRetry) -> FailureCause:
        exception, message = _unmasked_cause(retry)
        log = topic_names.retry_log(group, retry.topic_partition.topic)
        return FailureCause(exception, self._viewer.mask_failure_text(log, message))

    async def _view_row(self, group: str, retry: PendingRetry, message_characters_max: int | None = None) -> RetryRow:
        only_key = ConsumerRecord(*retry.topic_partition, retry.offset, 0, retry.key, None, ())
        exception, message = self._cause(group, retry)
        return RetryRow(
            topic=retry.topic_partition.topic,
            partition=retry.topic_partition.partition,
            offset=retry.offset,
            key=(await self._viewer.view_record(only_key, PREVIEW)).key,
            state=retry.state,
            exception=exception,
            message=message[:message_characters_max],
            attempts=retry.tries.shown,
            behind=retry.behind,
            failed_ms=retry.tries.failed_ms if retry.tries.failed_ms >= 0 else None,
            due_ms=retry.due_ms,
            log_topic=topic_names.retry_log(group, retry.topic_partition.topic),
        )


def _unmasked_cause(retry: PendingRetry) -> FailureCause:
    reason = parse_reason(retry.tries.reason)
    return FailureCause(reason.exception, reason.message)


def _summarize(group: str, retries: Sequence[PendingRetry]) -> RetryGroup:
    return RetryGroup(
        group=group,
        keys=len(retries),
        waiting=sum(1 + retry.behind for retry in retries),
        due_ms=min((retry.due_ms for retry in retries if retry.due_ms), default=None),
        is_outage=any(retry.state == OUTAGE for retry in retries),
        exceptions=most_common(_unmasked_cause(retry).exception for retry in retries),
    )
