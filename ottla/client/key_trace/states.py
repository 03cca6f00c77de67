"""Decides the state of a key's records in one group. Pure.

No single source knows it. A commit says that a record has *left the topic*, which it does when it is finished, when it
moves to the retry log, and when it becomes a dead letter. Only those two logs tell these apart. DescribeQueue lists the
oldest jobs in progress and counts the others, and a short retry may be only in its owner's memory. So a state is given
only if the sources rule out the others, and otherwise the detail says what is missing.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from enum import Enum
from typing import NamedTuple

from ottla.client.group_description import JobDescription
from ottla.client.key_trace.results import JobState, JobStatus
from ottla.client.records import OffsetAndMetadata
from ottla.common.wording import human_duration
from ottla.retries.core import finished_offsets, resets, retry_summary
from ottla.retries.core.attempts import ALONE, OUTAGE, RUNNING, STORE_OUTAGE, UNTRIED, Attempts
from ottla.retries.core.dead_letter_index import DeadLetterEntry, DeadLetterStatus
from ottla.retries.core.dead_letter_records import parse_reason
from ottla.retries.core.key_scheduler import NEVER_MS
from ottla.retries.core.partition_work import CALLS_MAX, QueueLimit
from ottla.retries.core.queue_figures import QueueFigures
from ottla.retries.core.retry_log_state import RetryLogState

LIMIT_SETTINGS: Mapping[str, str] = {
    QueueLimit.IN_PROGRESS: "max.in.progress",
    QueueLimit.RATE: "max.deliveries.per.second",
}


class Unknown(NamedTuple):
    """Stands for what could not be learned."""

    reason: str


class GroupKind(Enum):
    """How a group keeps track of its records."""

    QUEUE = "queue"
    """It uses Consume, Pull or handlers."""
    OFFSETS = "offsets"
    """It only commits offsets, as Kafka's consumers and `ottla.Consumer` do."""
    SHARE = "share"


class KeyOffsets(NamedTuple):
    """Where a key's records are in one partition."""

    key: bytes
    offsets: Sequence[int]
    """All that were found, ascending."""
    unsearched: range = range(0)
    """The offsets before those that were searched."""


class DeadLetters(NamedTuple):
    """The latest dead letter of each offset of a partition, as far as they were read."""

    by_offset: Mapping[int, DeadLetterEntry] = {}
    missing: Unknown | None = None
    """Why there may be others."""


class GroupFacts(NamedTuple):
    """What is known about a group in one partition."""

    kind: GroupKind
    commit: OffsetAndMetadata | None
    member_host: str | None = None
    """None if no member has the partition."""
    figures: QueueFigures = QueueFigures()
    jobs: Mapping[int, JobDescription] = {}
    """The listed jobs in progress, by offset."""
    limit: str = ""
    retry_log: RetryLogState | Unknown | None = None
    """None if the group has none for this topic."""
    dead_letters: DeadLetters = DeadLetters()
    given_up: Collection[int] = ()
    """In a share group, the latest offsets that have reached the delivery limit."""
    paused_by: str | None = None
    may_be_purged: bool = False
    """A purge may have finished jobs that the commit does not show yet. No call tells where it ends."""


def decide_states(key: KeyOffsets, shown: Sequence[int], facts: GroupFacts, now_ms: int) -> list[JobStatus]:
    """Return the status of each record in `shown`, which are some of the key's offsets."""
    match facts.kind:
        case GroupKind.OFFSETS:
            return [_by_commit(offset, facts) for offset in shown]
        case GroupKind.SHARE:
            return [_in_share_group(offset, facts) for offset in shown]
        case GroupKind.QUEUE:
            queue = _Queue(key, facts, now_ms)
            return [queue.status(offset) for offset in shown]


def _unknown(detail: str) -> JobStatus:
    return JobStatus(JobState.UNKNOWN, detail)


NO_COMMIT = _unknown("the group has no offset in this partition, so it may start before or after the record")


def _by_commit(offset: int, facts: GroupFacts) -> JobStatus:
    if facts.commit is None:
        return NO_COMMIT
    if offset < facts.commit.offset:
        return JobStatus(JobState.FINISHED, "committed; these clients report no failures")
    reader = "no member has the partition" if facts.member_host is None else f"{facts.member_host} has the partition"
    detail = f"not committed: the group is at offset {facts.commit.offset}, and {reader}; these clients report no more"
    return _unknown(detail)._replace(host=facts.member_host or "")


def _in_share_group(offset: int, facts: GroupFacts) -> JobStatus:
    if offset in facts.given_up:
        return JobStatus(JobState.DEAD, "given up at the delivery limit; a share group has no dead letters")
    if facts.commit is None:
        return NO_COMMIT
    start = facts.commit.offset
    if offset < start:
        return JobStatus(JobState.FINISHED, "a share group does not say whether it was accepted, rejected or given up")
    if facts.member_host is None and (offset == start or not facts.commit.complete_count):
        return JobStatus(JobState.READY, "no member reads the partition")
    return _unknown(f"the share group's first unfinished offset is {start}, and it reports no single records")


def _obstacles(facts: GroupFacts) -> Iterator[str]:
    """Yield what keeps a ready job from the workers."""
    if facts.paused_by is not None:
        yield f"the group was paused by {facts.paused_by}"
    if facts.member_host is None:
        yield "no worker reads the partition"
    elif facts.limit:
        yield f'the limit "{LIMIT_SETTINGS.get(facts.limit, facts.limit)}" holds it back'


class _Queue:
    """Joins the commit, the retry log and the dead letters of a queue for one key."""

    def __init__(self, key: KeyOffsets, facts: GroupFacts, now_ms: int) -> None:
        self._key, self._facts, self._now_ms = key, facts, now_ms
        committed, metadata = facts.commit[:2] if facts.commit else (0, "")
        continued = resets.continued(committed, metadata)
        self._committed = finished_offsets.FinishedOffsets(
            committed, finished_offsets.decode(committed, continued or "")
        )
        self._log = facts.retry_log if isinstance(facts.retry_log, RetryLogState) else RetryLogState()
        # After a replay, the next owner starts all records from the commit on again, whatever the log says so far.
        self._replayed_from = committed if facts.commit and continued is None else None
        self._waiting = {each.offset: each for each in self._log.waiting() if not self._is_replayed(each.offset)}
        self._unread_log = facts.retry_log if isinstance(facts.retry_log, Unknown) else None
        self._may_have_stored_retries = continued is None or retry_summary.read(metadata).waiting > 0
        stored = (offset for offset, each in self._waiting.items() if each.key == key.key)
        self._first_unfinished = next(filter(self._is_unfinished, sorted({*key.offsets, *stored})), None)

    def status(self, offset: int) -> JobStatus:
        if (running := self._in_progress(offset)) is not None:
            return running
        if not self._is_unfinished(offset):
            return self._after_leaving(offset)
        if self._tries(offset).due_ms >= NEVER_MS:
            dead = self._dead(offset)
            return dead._replace(detail=f"{dead.detail}; it blocks its key until it is redriven or discarded")
        if self._first_unfinished is not None and self._first_unfinished < offset:
            return self._behind(self._first_unfinished)
        return self._first_of_key(offset)

    def _is_replayed(self, offset: int) -> bool:
        return self._replayed_from is not None and offset >= self._replayed_from

    def _is_unfinished(self, offset: int) -> bool:
        if offset in self._waiting:
            return True
        has_left = not self._is_replayed(offset) and self._log.has_left_source(offset, self._key.key)
        return not has_left and offset not in self._committed

    def _tries(self, offset: int) -> Attempts:
        if offset in self._waiting:
            return self._waiting[offset].tries
        # A success need not be logged, so the attempts of a finished record may still be there.
        is_current = not self._is_replayed(offset) and self._is_unfinished(offset)
        return self._log.tried.get(offset, UNTRIED) if is_current else UNTRIED

    def _with_tries(self, state: JobState, detail: str, offset: int) -> JobStatus:
        tries = self._tries(offset)
        name, message, *_ = parse_reason(tries.reason)
        return JobStatus(state, detail, deliveries=tries.calls or None, failure_name=name, failure_message=message)

    def _in_progress(self, offset: int) -> JobStatus | None:
        tries = self._tries(offset)
        if (job := self._facts.jobs.get(offset)) is not None:
            host = job.host or self._facts.member_host or ""
            worker = " ".join(filter(None, (job.principal, host and f"at {host}"))) or "at an unknown worker"
            lease = "" if job.time_left_ms is None else f", lease ends in {human_duration(max(job.time_left_ms, 0))}"
            status = self._with_tries(JobState.IN_PROGRESS, f"delivery {job.delivery}, {worker}{lease}", offset)
            return status._replace(deliveries=job.delivery, principal=job.principal, host=host)
        # A logged call has ended with its owner, unless its lease was handed over.
        is_called = tries.how in (RUNNING, ALONE) and self._facts.member_host is not None
        if tries.due_ms > self._now_ms if tries.lease else is_called:
            return self._with_tries(JobState.IN_PROGRESS, "at an unknown worker", offset)
        return None

    def _after_leaving(self, offset: int) -> JobStatus:
        letters = self._facts.dead_letters
        letter = letters.by_offset.get(offset)
        if letter is None:
            is_dead = offset in self._log.given_up
        else:
            # The retry log learns of a redrive before the dead-letter topic does.
            is_redriven = letter.status is DeadLetterStatus.REDRIVEN or letter.number in self._log.redriven_dead_letters
            is_dead = not is_redriven
        if is_dead:
            return self._dead(offset)
        if self._unread_log is not None and (self._may_have_stored_retries or letter is not None):
            return _unknown(f"it may be finished, or in the retry log: {self._unread_log.reason}")
        if letter is not None:
            return JobStatus(JobState.FINISHED, f"dead letter {letter.number} was redriven", dead_letter=letter.number)
        if letters.missing is not None:
            return _unknown(f"it is finished or dead: {letters.missing.reason}")
        return JobStatus(JobState.FINISHED)

    def _dead(self, offset: int) -> JobStatus:
        letters = self._facts.dead_letters
        if (letter := letters.by_offset.get(offset)) is None:
            why = "was deleted" if letters.missing is None else f"is unknown: {letters.missing.reason}"
            return self._with_tries(JobState.DEAD, f"its dead letter {why}", offset)
        return JobStatus(
            JobState.DEAD,
            f"dead letter {letter.number}{', discarded' * (letter.status is DeadLetterStatus.DISCARDED)}",
            deliveries=letter.reason.attempts or None,
            failure_name=letter.reason.exception,
            failure_message=letter.reason.message,
            dead_letter=letter.number,
        )

    def _behind(self, first_offset: int) -> JobStatus:
        first, job = self.status(first_offset), self._facts.jobs.get(first_offset)
        # Pull keeps the order by key, but a pipelined stream and a handler's batch may have several records of a key.
        is_held = first.state in (JobState.READY, JobState.RETRY, JobState.DEAD)
        if not (is_held or self._lists_all_jobs or (job is not None and job.time_left_ms is not None)):
            return _unknown(f"it is behind offset {first_offset}, or in progress with it: {self._unlisted_jobs}")
        detail = f"offset {first_offset} ({': '.join(filter(None, (first.state, first.detail)))})"
        return first._replace(state=JobState.BEHIND, detail=detail, behind_offset=first_offset)

    def _first_of_key(self, offset: int) -> JobStatus:
        tries, facts = self._tries(offset), self._facts
        if self._is_waiting_for_retry(tries):
            detail = f"next delivery in {human_duration(tries.due_ms - self._now_ms)}"
            return self._with_tries(JobState.RETRY, detail, offset)._replace(due_ms=tries.due_ms)
        if tries.how in (OUTAGE, STORE_OUTAGE) and facts.member_host is not None:
            return self._with_tries(JobState.RETRY, "the handler fails for many keys, and tries one at a time", offset)
        if facts.commit is None and offset not in self._waiting and not facts.jobs:
            return NO_COMMIT
        if facts.may_be_purged:
            return self._with_tries(JobState.UNKNOWN, "it may be purged, which the next commits will show", offset)
        if doubt := self._doubt_of_readiness(offset):
            return self._with_tries(JobState.UNKNOWN, f"it is not finished, but {doubt}", offset)
        return self._with_tries(JobState.READY, "; ".join(_obstacles(facts)), offset)

    def _is_waiting_for_retry(self, tries: Attempts) -> bool:
        return self._now_ms < tries.due_ms and not tries.lease and tries.how not in (RUNNING, ALONE)

    def _doubt_of_readiness(self, offset: int) -> str:
        """Return why the first unfinished record that was found may not be ready, or ""."""
        facts, unsearched = self._facts, self._key.unsearched
        if not self._lists_all_jobs:
            return f"it may be in progress: {self._unlisted_jobs}"
        if self._unread_log is not None:
            if facts.figures.retries != 0 or self._may_have_stored_retries:
                return f"it may wait for a retry, or behind one: {self._unread_log.reason}"
        elif facts.member_host is not None and offset not in self._waiting:
            logged = sum(self._is_waiting_for_retry(self._tries(each)) for each in {*self._waiting, *self._log.tried})
            if facts.figures.retries is None or facts.figures.retries > logged:
                return "it may wait for a short retry, which only its worker knows"
        # A key moves to the retry log as a whole, so nothing in the topic precedes a record that waits there.
        if offset not in self._waiting and unsearched and self._committed.low < unsearched.stop:
            first = max(self._committed.low, unsearched.start)
            return f"it may be behind a record in the offsets {first} to {unsearched.stop - 1}, which were not searched"
        return ""

    @property
    def _lists_all_jobs(self) -> bool:
        in_progress = self._facts.figures.in_progress
        if in_progress is None:
            # Without an owner, only the leases in the retry log can be in progress.
            return self._facts.member_host is None and self._unread_log is None
        return in_progress <= len(self._facts.jobs)

    @property
    def _unlisted_jobs(self) -> str:
        if self._facts.figures.in_progress is None:
            return "the partition's owner has not reported its jobs"
        return f"only the group's {CALLS_MAX} oldest jobs in progress are listed"
