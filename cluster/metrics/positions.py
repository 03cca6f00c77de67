"""A group's position in one partition, and its lag and its jobs there. The metrics, the console and DescribeQueue all
measure them here. Pure.

They also share the one rule for *stuck*: members read the partition, a record has waited there for STUCK_S, and the
group has finished none in that time. No open transaction explains it, and in a queue, a job is ready. A queue is not
stuck while its clients of Consume or Pull finish or hold any job, because each has a deadline. A handler's has none.
A paused group is never stuck.

The times come from the console's samples. Without those, the last commit and the record's timestamp stand in. They can
mislead, because a consumer may repeat its commit, and a producer chooses the timestamp.
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from ottla.cluster.replication.next_record import NextRecord
from ottla.retries import topic_names
from ottla.retries.core.partition_work import PartitionWork
from ottla.retries.core.queue_figures import QueueFigures, count_jobs, total_figures, with_stored_retries

STUCK_S = 30


class CommittedPosition(Struct, frozen=True, array_like=True):
    """The committed offset of a group in one partition."""

    topic: str
    partition: int
    offset: int


class PositionState(Struct, frozen=True, array_like=True, gc=False):
    """A committed offset, with what the console needs to judge its progress."""

    topic: str
    partition: int
    offset: int
    committed_ms: int = 0
    offset_before: int = -1
    """The offset at the time that trends compare with, or -1 if it is unknown."""
    is_pending: bool = False
    """Whether an open transaction has the next offset."""
    complete_count: int | None = None
    """The later records that are finished, in a queue, and in a share group, where `offset` is the start offset."""
    work: PartitionWork | None = None
    """Only in a queue."""
    given_up: Sequence[int] = ()
    """The latest offsets that a share group has given up. Only the report of a single group has them."""
    is_standing: bool = False
    """Whether the group has finished nothing for STUCK_S. See `with_earlier_offset`."""
    is_hosted: bool = False
    """Whether a node reads the partition for the clients of Consume or Pull."""

    def with_earlier_offset(self, offset_before: int, now_ms: int) -> PositionState:
        """Return the position with its `progress` of STUCK_S ago, which is -1 if it is unknown."""
        has_old_commit = 0 < self.committed_ms <= now_ms - 1000 * STUCK_S
        is_standing = has_old_commit if offset_before < 0 else self.progress == offset_before
        return replace(self, offset_before=offset_before, is_standing=is_standing)

    @property
    def progress(self) -> int:
        """The number of offsets that the group has finished with. `offset_before` is an earlier value of it."""
        return self.offset + (self.complete_count or 0)

    def lag(self, log_start: int, high_watermark: int) -> int:
        """Return the records that are left. A stored start offset follows the log's start only when it is loaded."""
        if self.work is not None:
            return max(high_watermark - max(self.work.offset + self.work.passed, log_start), 0)
        return max(
            high_watermark - (self.progress if self.complete_count is None else max(self.progress, log_start)), 0
        )

    @property
    def next_to_read(self) -> CommittedPosition:
        """Where the lag begins."""
        return CommittedPosition(self.topic, self.partition, self.offset if self.work is None else self.work.offset)

    @property
    def oldest_retry(self) -> CommittedPosition | None:
        """The oldest record in the retry log, if it precedes the lag."""
        work = self.work
        if work is None or work.oldest is None or work.oldest >= work.offset:
            return None
        return CommittedPosition(self.topic, self.partition, work.oldest)

    def records_to_look_up(self, high_watermark: int) -> Iterator[CommittedPosition]:
        """Yield the positions whose records `measure` needs."""
        if 0 <= self.next_to_read.offset < high_watermark:
            yield self.next_to_read
        if self.oldest_retry is not None:
            yield self.oldest_retry


class HostedWork(Struct, frozen=True, array_like=True, gc=False):
    """A node's report of a partition that it reads for the clients of Consume or Pull."""

    topic: str
    partition: int
    work: PartitionWork
    is_stored: bool = False
    """It is instead the report of a retry log's leader, and `topic` is that log."""


HostedGroups = dict[str, list[HostedWork]]
"""The partitions that one node reads, by group. Other nodes may coordinate the groups.

The retry logs that it leads are listed by their `group_prefix`, because their names may not tell the group.
"""


class Job(Struct, frozen=True, array_like=True):
    """A record that a worker has. A commit says nothing about the worker and the key of a handler's call."""

    topic: str
    partition: int
    offset: int
    delivery: int
    began_ms: int
    principal: str = ""
    host: str = ""
    key: bytes | None = None
    left_ms: int | None = None
    """The time until the deadline, if there is one."""
    is_hosted: bool = False


class Backlog(NamedTuple):
    """What a group has left to do in one partition. None is unknown."""

    lag: int | None = None
    lag_s: float | None = None
    """The age of the first record of the lag."""
    queue: QueueFigures | None = None
    """None if the partition is not read as a queue."""


def with_hosted_work(
    group: str, positions: Sequence[PositionState], nodes: Iterable[HostedGroups]
) -> list[PositionState]:
    """Return a group's positions with the reports of their owners, which know more than the last commits."""
    prefix = topic_names.group_prefix(group)
    hosted = {
        (each.topic, each.partition, each.is_stored): each.work
        for node in nodes
        for name in (group, prefix)
        for each in node.get(name, ())
        if each.is_stored == (name == prefix)
    }

    def current(at: PositionState) -> PartitionWork | None:
        work = hosted.get((at.topic, at.partition, False), at.work)
        if work is None or work.has_owner:
            return work
        stored = hosted.get((topic_names.retry_log(group, at.topic), at.partition, True))
        return work if stored is None else with_stored_retries(work, stored)

    if not hosted:
        return list(positions)
    return [replace(at, work=current(at), is_hosted=(at.topic, at.partition, False) in hosted) for at in positions]


def measure(
    position: PositionState,
    bounds: tuple[int, int] | None,
    records: Mapping[CommittedPosition, NextRecord],
    now_ms: int,
) -> Backlog:
    """Return a group's backlog in one partition.

    Args:
        bounds: The log start offset and the high watermark; None if the leader has not answered.
        records: Those of `records_to_look_up`, as far as they were found.
    """
    work = position.work
    if bounds is None or position.offset < 0:
        return Backlog(queue=None if work is None else count_jobs(work, None, None))
    first = position.next_to_read
    record = records.get(first) or NextRecord(first.offset)
    # Markers and aborted records may be all that is left.
    lag = position.lag(*bounds) if record.offset < bounds[1] else 0
    lag_s = _age_s(record, now_ms) if lag else 0.0
    if work is None:
        return Backlog(lag, lag_s)
    oldest_job_s = None if work.oldest is None else lag_s
    if (retry := position.oldest_retry) is not None:
        oldest_job_s = _age_s(records.get(retry) or NextRecord(retry.offset), now_ms)
    return Backlog(lag, lag_s, count_jobs(work, lag, oldest_job_s))


def waiting_record(
    position: PositionState, backlog: Backlog, records: Mapping[CommittedPosition, NextRecord], end_before: int
) -> NextRecord | None:
    """Return the record at which a group has stood for STUCK_S. end_before: the high watermark then, or -1."""
    if not (backlog.lag and position.is_standing):
        return None
    record = records.get(position.next_to_read) or NextRecord(position.next_to_read.offset)
    has_waited = (backlog.lag_s or 0) >= STUCK_S if end_before < 0 else record.offset < end_before
    return record if has_waited else None


def expected_topics(
    members: int, subscribed: Sequence[str], positions: Iterable[PositionState], *, is_paused: bool = False
) -> Container[str]:
    """Return the topics in which a group must make progress, or else is stuck."""
    is_busy = any(at.is_hosted and (not at.is_standing or (at.work and at.work.in_progress)) for at in positions)
    return set(subscribed) if members and not (is_busy or is_paused) else ()


def is_stuck(position: PositionState, backlog: Backlog, waiting: NextRecord | None, expected: Container[str]) -> bool:
    """Return whether a group is stuck in a partition, given its `waiting_record` and `expected_topics`."""
    if waiting is None or waiting.is_open or position.is_pending:
        return False
    return position.topic in expected and (backlog.queue is None or bool(backlog.queue.ready))


def group_figures(partitions: Sequence[QueueFigures | None], *, has_uncommitted: bool) -> QueueFigures | None:
    """Return the figures of a group, given each `Backlog.queue`. Returns None if the group is no queue."""
    if not any(partitions):
        return None
    return QueueFigures() if has_uncommitted else total_figures(part or QueueFigures() for part in partitions)


def _age_s(record: NextRecord, now_ms: int) -> float | None:
    return None if record.timestamp_ms < 0 else max(now_ms - record.timestamp_ms, 0) / 1000
