"""The state of a group: its members, offsets and partitions. Pure."""

from typing import NamedTuple

from ottla.client.records import TopicPartition
from ottla.retries.core.retry_summary import RetrySummary, total


class MemberFacts(NamedTuple):
    """A member. instance_id "": a dynamic one. protocol: "classic" or "consumer".

    epoch, target (the target assignment): only for members of KIP-848 groups, otherwise -1 and None.
    """

    member_id: str
    instance_id: str
    client_id: str
    host: str
    partitions: tuple[TopicPartition, ...]
    protocol: str = "classic"
    epoch: int = -1
    target: tuple[TopicPartition, ...] | None = None


class TransactionFacts(NamedTuple):
    """An open transaction in one partition. The fields are those of `ottla.v1.OpenTransaction`."""

    topic: str
    partition: int
    start_offset: int
    producer_id: int
    transactional_id: str
    age_ms: int
    hanging: bool


class PartitionFacts(NamedTuple):
    """A partition that the group reads or has read.

    committed, committed_ms (milliseconds since the epoch), start, end: -1 if missing or unknown. end is the offset of
    the next record. leader -1: none at the moment. exists: False if the topic was deleted. next_record: the offset
    after the markers and aborted records that follow `committed`, or -1. waits_for: the transaction that begins there,
    or that has the group's next offset.
    """

    where: TopicPartition
    committed: int
    committed_ms: int
    start: int
    end: int
    leader: int
    exists: bool = True
    member: MemberFacts | None = None
    leader_epoch: int = -1
    retries: RetrySummary = RetrySummary()
    next_record: int = -1
    waits_for: TransactionFacts | None = None

    @property
    def lag(self) -> int | None:
        """Return the records between the committed offset and the end, or None if one of them is unknown."""
        if self.committed < 0 or self.end < 0:
            return None
        return 0 if self.next_record >= self.end else max(self.end - self.committed, 0)


class GroupFacts(NamedTuple):
    """The state of a group at one time. state: Kafka's name. since_ms, now_ms: milliseconds since the epoch.

    epoch, assignment_epoch: only for KIP-848 groups, otherwise -1.
    """

    group_id: str
    state: str
    kind: str
    assignor: str
    coordinator: int
    members: tuple[MemberFacts, ...]
    partitions: tuple[PartitionFacts, ...]
    since_ms: int
    now_ms: int
    epoch: int = -1
    assignment_epoch: int = -1

    @property
    def is_consumer(self) -> bool:
        """Return whether it is a KIP-848 group."""
        return self.kind == "consumer"

    @property
    def retries(self) -> RetrySummary:
        """Return what waits for a retry in all partitions. It is not part of the lag."""
        return total(each.retries for each in self.partitions)

    @property
    def lag(self) -> int:
        """Return the total lag of all partitions where it is known."""
        return sum(each.lag or 0 for each in self.partitions)

    @property
    def known_lag(self) -> int | None:
        """Return `lag`, or None instead of 0 if the group has no offsets or may be behind in some partition."""
        is_known = any(each.lag is not None for each in self.partitions) and all(
            each.lag is not None or not each.exists or 0 <= each.end <= max(each.start, each.next_record)
            for each in self.partitions
        )
        return self.lag if self.lag or is_known else None
