"""The state of a group: its members, offsets and partitions. Pure."""

from collections import Counter
from typing import NamedTuple

from ottla.client.records import TopicPartition
from ottla.retries.core.queue_figures import QueueFigures
from ottla.retries.core.retry_summary import RetrySummary, total

SHARE = "share"
"""The type name of share groups."""


class MemberDescription(NamedTuple):
    """A member of a group, as its coordinator describes it."""

    member_id: str
    instance_id: str
    """It is "" for a dynamic member."""
    client_id: str
    host: str
    partitions: tuple[TopicPartition, ...]
    protocol: str = "classic"
    """One of "classic", "consumer" and "share"."""
    epoch: int = -1
    """The member epoch in a KIP-848 group, otherwise -1."""
    target: tuple[TopicPartition, ...] | None = None
    """The target assignment in a KIP-848 group, otherwise None."""


class TransactionDescription(NamedTuple):
    """An open transaction in one partition. The fields are those of `ottla.v1.OpenTransaction`."""

    topic: str
    partition: int
    start_offset: int
    producer_id: int
    transactional_id: str
    age_ms: int
    hanging: bool


class JobDescription(NamedTuple):
    """A job in progress. The fields are those of `ottla.v1.JobInProgress`, with None for an absent one."""

    topic: str
    partition: int
    offset: int
    key: bytes | None
    delivery: int
    principal: str
    host: str
    time_left_ms: int | None


class QueueDescription(NamedTuple):
    """The jobs of a group that uses Consume, Pull or handlers. None is unknown."""

    figures: QueueFigures = QueueFigures()
    dead_letters: int | None = None
    jobs: tuple[JobDescription, ...] = ()
    """The oldest of those in progress."""
    may_have_more_dead_letters: bool = False


class PauseDescription(NamedTuple):
    """The fields are those of `ottla.v1.GroupPause`, with None for a pause without an end."""

    principal: str
    since_ms: int
    until_ms: int | None


class ControlsDescription(NamedTuple):
    """The fields are those of `ottla.v1.GroupControls`, with None for an absent one."""

    pause: PauseDescription | None = None
    max_deliveries_per_second: int | None = None
    max_in_progress: int | None = None
    ignoring_members: tuple[str, ...] = ()


class PartitionDescription(NamedTuple):
    """A partition that the group reads or has read. A number that is missing or unknown is -1."""

    topic_partition: TopicPartition
    committed: int
    """In a share group, the start offset."""
    committed_ms: int
    """The time of the commit, since the epoch."""
    start: int
    end: int
    """The offset of the next record."""
    leader: int
    exists: bool = True
    """False if the topic was deleted."""
    member: MemberDescription | None = None
    """None in a share group, where several members read a partition."""
    leader_epoch: int = -1
    retries: RetrySummary = RetrySummary()
    next_record: int = -1
    """The offset after the markers and aborted records that follow `committed`."""
    waits_for: TransactionDescription | None = None
    """The transaction that begins at `next_record`, or that has the group's next offset."""
    complete_count: int = 0
    """The records after `committed` that a queue or a share group has finished."""
    queue: QueueFigures | None = None
    queue_lag: int | None = None
    """The lag as the cluster has measured it together with `queue`."""
    given_up: tuple[int, ...] = ()
    """The latest offsets that a share group has given up at its delivery limit."""
    is_stuck: bool = False
    """As the cluster has judged it, by the rule of its metrics and its console."""
    limit: str = ""
    """The name of the limit that keeps its ready jobs from idle workers."""

    @property
    def offset_lag(self) -> int | None:
        """Return the records between the committed offset and the end, or None if one of them is unknown."""
        if self.committed < 0 or self.end < 0:
            return None
        return 0 if self.next_record >= self.end else max(self.end - self.committed, 0)

    @property
    def lag(self) -> int | None:
        """Return `offset_lag` without the finished records."""
        if self.queue_lag is not None:
            return self.queue_lag
        return None if self.offset_lag is None else max(self.offset_lag - self.complete_count, 0)

    @property
    def is_waited_for(self) -> bool:
        """Return whether records wait for a consumer. A job that a worker has does not."""
        return bool(self.lag) and (self.queue is None or self.queue.ready != 0)


class GroupDescription(NamedTuple):
    """The state of a group at one time. Times are milliseconds since the epoch."""

    group_id: str
    state: str
    """Kafka's name of the state."""
    kind: str
    assignor: str
    coordinator: int
    members: tuple[MemberDescription, ...]
    partitions: tuple[PartitionDescription, ...]
    since_ms: int
    """When the group entered this state."""
    now_ms: int
    epoch: int = -1
    """The group epoch of a KIP-848 group, otherwise -1."""
    assignment_epoch: int = -1
    """The epoch of a KIP-848 group's target assignment, otherwise -1."""
    queue: QueueDescription | None = None
    """None unless the group uses Consume, Pull or handlers."""
    controls: ControlsDescription = ControlsDescription()

    @property
    def is_consumer(self) -> bool:
        """Return whether it is a KIP-848 group."""
        return self.kind == "consumer"

    @property
    def is_share(self) -> bool:
        """Return whether it is a share group."""
        return self.kind == SHARE

    @property
    def member_counts(self) -> Counter[TopicPartition]:
        """Return how many members read each partition."""
        return Counter(partition for member in self.members for partition in member.partitions)

    @property
    def retries(self) -> RetrySummary:
        """Return what the retry logs of all partitions have. It is not part of the lag."""
        return total(partition.retries for partition in self.partitions)

    @property
    def waiting_for_retry(self) -> int | None:
        """Return how many jobs wait for a retry, or None if that is unknown."""
        return self.retries.waiting if self.queue is None else self.queue.figures.retries

    @property
    def lag(self) -> int:
        """Return the total lag of all partitions where it is known."""
        return sum(partition.lag or 0 for partition in self.partitions)

    @property
    def known_lag(self) -> int | None:
        """Return `lag`, or None instead of 0 if the group has no offsets or may be behind in some partition."""
        is_known = any(partition.lag is not None for partition in self.partitions) and all(
            partition.lag is not None
            or not partition.exists
            or 0 <= partition.end <= max(partition.start, partition.next_record)
            for partition in self.partitions
        )
        return self.lag if self.lag or is_known else None
