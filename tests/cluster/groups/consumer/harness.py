"""A coordinator and its log without a shard, with encoded records, deferrable commits and a manual clock."""

import random
from collections.abc import Iterable, Mapping
from typing import Any
from uuid import UUID

from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.consumer.group import ConsumerGroup
from ottla.cluster.groups.consumer.reconciliation import AssignedPartition, Assignment
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.records.group_record import decode_record, encode_key, encode_value
from ottla.cluster.groups.settings import GroupSettings, MemberClient
from ottla.cluster.groups.step import GroupStep
from ottla.cluster.groups.topics import TopicsSnapshot
from ottla.errors import OttlaError
from ottla.kraft.metadata.image import PartitionRegistration, TopicImage
from ottla.wire.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    TopicPartitions,
)

G = "g"
CALLER = MemberClient("client", "/127.0.0.1", makes_member_id=True)


class SeesAllTopics:
    acls = None

    def sees_topic(self, name: str) -> bool:
        return True


PARTITION = PartitionRegistration(replicas=(1,), isr=(1,), leader=1)


def topic_id(name: str, life: int = 1) -> UUID:
    """Return an id that depends only on the name and on `life`, which changes when the topic is recreated."""
    return UUID(int=random.Random(f"{name} {life}").getrandbits(128))


def parts(*wanted: tuple[str, int]) -> Assignment:
    """Build an assignment from topic names and partition numbers."""
    return frozenset(AssignedPartition(topic_id(name), number) for name, number in wanted)


def all_of(**topics: int) -> Assignment:
    """Return all partitions of these topics, given their partition counts."""
    return parts(*((name, number) for name, count in topics.items() for number in range(count)))


def wire_partitions(partitions: Iterable[AssignedPartition]) -> tuple[TopicPartitions, ...]:
    """Convert partitions to the form in which a member sends them."""
    return tuple(TopicPartitions(topic_id=each.topic_id, partitions=(each.partition,)) for each in sorted(partitions))


def assigned(response: ConsumerGroupHeartbeatResponse) -> Assignment | None:
    """The response's assignment; None: no change."""
    if response.assignment is None:
        return None
    return frozenset(
        AssignedPartition(topic.topic_id, number)
        for topic in response.assignment.topic_partitions
        if topic.topic_id is not None
        for number in topic.partitions
    )


class Harness:
    """If `hold` is set, appended steps stay uncommitted until `commit` is called."""

    def __init__(self, topics: Mapping[str, int] | None = None, settings: GroupSettings | None = None) -> None:
        self.settings = settings or GroupSettings()
        self.rng = random.Random(1)
        self.clock = Timestamps(1_000_000, 1_700_000_000_000)
        self.log: list[tuple[bytes, bytes | None]] = []
        self.hold = False
        self.held: list[GroupStep] = []
        self.answers: dict[PendingReply[Any], Any] = {}
        self._tickets = 0
        self.topics = TopicsSnapshot({})
        self.coordinator = Coordinator(self.settings, self.rng)
        self.set_topics(**(topics or {"t": 3}))

    def set_topics(self, *lives: Mapping[str, int], **topics: int) -> None:
        """Replace the topics in the metadata. lives: the `life` of each recreated topic (see `topic_id`)."""
        life = {name: number for each in lives for name, number in each.items()}
        self.topics = TopicsSnapshot(
            {
                name: TopicImage(name, topic_id(name, life.get(name, 1)), dict.fromkeys(range(count), PARTITION))
                for name, count in topics.items()
            }
        )
        self.coordinator.update_topics(self.topics)

    @property
    def group(self) -> ConsumerGroup:
        """The group under test."""
        return self.coordinator.groups.consumer.groups[G]

    @property
    def phase(self) -> str:
        """The group's state as admin tools see it."""
        return self.group.committed.phase.value

    def pending_reply(self) -> PendingReply[Any]:
        """Return the pending reply for a new request."""
        self._tickets += 1
        return PendingReply(self._tickets)

    def perform(self, step: GroupStep) -> None:
        """Apply a step like a shard."""
        self.log += [(encode_key(key), encode_value(value)) for key, value in step.records]
        if step.records and (self.hold or self.held):
            # A log commits in order.
            self.held.append(step)
        else:
            self._kept(step)

    def _kept(self, step: GroupStep) -> None:
        self.coordinator.replay(step.records)
        for pending_reply, answer in step.answers:
            self.answers[pending_reply] = answer
        if step.on_commit is not None:
            self.perform(step.on_commit())

    def commit(self) -> None:
        """Commit all held steps."""
        held, self.held = self.held, []
        for step in held:
            self._kept(step)

    def lose_last(self, cause: OttlaError) -> None:
        """Fail the last append immediately, so that its records are not in the log."""
        step = self.held.pop()
        del self.log[len(self.log) - len(step.records) :]
        for pending_reply, _ in step.answers:
            self.answers[pending_reply] = cause
        if step.on_failure is not None:
            self.perform(step.on_failure(cause))

    def reload(self) -> None:
        """Load a new coordinator from the log, without the uncommitted records."""
        for step in reversed(self.held):
            del self.log[len(self.log) - len(step.records) :]
        self.held.clear()
        self.coordinator = Coordinator(self.settings, self.rng)
        self.coordinator.update_topics(self.topics)
        for key, value in self.log:
            record = decode_record(key, value)
            assert record is not None
            self.coordinator.load(record, self.clock)
        self.coordinator.loaded(self.clock)

    def send(self, request: ConsumerGroupHeartbeatRequest, caller: MemberClient = CALLER) -> PendingReply[Any]:
        """Send a heartbeat. Its response appears in `answers` once it is committed. Raises CoordinatorError."""
        pending_reply = self.pending_reply()
        self.perform(
            self.coordinator.groups.router.consumer_heartbeat(
                request, caller, SeesAllTopics(), pending_reply, self.clock
            )
        )
        return pending_reply

    def beat(
        self, member: str, epoch: int, owned: Assignment | None = None, **fields: Any
    ) -> ConsumerGroupHeartbeatResponse:
        """A heartbeat that is answered at once."""
        caller = fields.pop("caller", CALLER)
        answer = self.answers[self.send(heartbeat(member, epoch, owned, **fields), caller)]
        assert isinstance(answer, ConsumerGroupHeartbeatResponse)
        return answer

    def join(self, member: str, *topics: str, **fields: Any) -> ConsumerGroupHeartbeatResponse:
        """The first heartbeat, answered at once."""
        caller = fields.pop("caller", CALLER)
        answer = self.answers[self.send(first_heartbeat(member, *topics, **fields), caller)]
        assert isinstance(answer, ConsumerGroupHeartbeatResponse)
        return answer

    def later(self, ms: int) -> None:
        """Advance the clock and expire the deadlines that are due."""
        self.clock = Timestamps(self.clock.now_ms + ms, self.clock.wall_ms + ms)
        for group_id in self.coordinator.group_ids():
            self.perform(self.coordinator.expire(group_id, self.clock))

    def settle(self, *members: str) -> None:
        """Let the members acknowledge their assignments until nothing changes."""
        for _ in range(10):
            before = dict(self.group.current.members)
            for each in members:
                member = self.group.current.members[each]
                self.beat(each, member.epoch, member.assigned)
            if before == self.group.current.members:
                return
        raise AssertionError(f"{members} do not settle: {self.group.current}")

    def has(self, member: str) -> Assignment:
        """A member's assignment."""
        return self.group.committed.members[member].assigned


def heartbeat(member: str, epoch: int, owned: Assignment | None = None, **fields: Any) -> ConsumerGroupHeartbeatRequest:
    """Build a heartbeat request. Omitted fields keep Kafka's null value."""
    return ConsumerGroupHeartbeatRequest(
        group_id=G,
        member_id=member,
        member_epoch=epoch,
        topic_partitions=None if owned is None else wire_partitions(owned),
        **fields,
    )


def first_heartbeat(member: str, *topics: str, **fields: Any) -> ConsumerGroupHeartbeatRequest:
    """Build the heartbeat with which a member joins. It subscribes to `t` by default."""
    return heartbeat(
        member, 0, frozenset(), **{"subscribed_topic_names": topics or ("t",), "rebalance_timeout_ms": 60_000, **fields}
    )
