"""The state of a consumer group member: assigned partitions, owned partitions and the next heartbeat (KIP-848). No I/O.

Each heartbeat response contains the partitions that the member may read. The program takes new partitions and releases
revoked ones only within its polls, so the assigned and the owned partitions differ for a while. Each heartbeat names
the owned partitions. The coordinator gives a partition to another member when the heartbeat no longer names it.
"""

from collections.abc import Collection, Iterable, Sequence

import msgspec

from ottla.client.group_controls import MemberControls
from ottla.client.records import TopicPartition
from ottla.v1 import groups_pb2 as pb

JOINING, LEAVING, LEAVING_STATIC = 0, -1, -2
INT32_MAX = 2**31 - 1
NO_TOPIC = "^$"
"""A regular expression that matches no topic, for a member that subscribes to a pattern before a topic matches it."""


class MemberSettings(msgspec.Struct, frozen=True):
    """The settings of a member, as `Consumer` describes them."""

    group_id: str
    instance_id: str | None
    client_id: str
    assignor: str
    """It is "" for no preference."""
    session_timeout_ms: int
    heartbeat_interval_ms: int
    max_poll_interval_ms: int
    rebalance_timeout_ms: int = 0
    """0 selects the default, which depends on max_poll_interval_ms."""


class MembershipState:
    """Tracks the membership, and the partitions that the program reads (`owned`).

    Without a membership, `member_id` is "".
    """

    def __init__(self, settings: MemberSettings) -> None:
        self.settings = settings
        self.topics: tuple[str, ...] = ()
        self.owned: frozenset[TopicPartition] = frozenset()
        self.controls = MemberControls()
        """Those of the last response. They outlast a membership, so that a pause does not end with it."""
        self._forget()

    def _forget(self) -> None:
        self.member_id = ""
        self.epoch = JOINING
        self._assigned: frozenset[TopicPartition] = frozenset()
        self.topic_ids: dict[str, str] = {}
        """Those of the assigned topics; "" from a coordinator that does not tell them."""
        self._revoked: frozenset[TopicPartition] = frozenset()
        self._reported: frozenset[TopicPartition] = frozenset()
        self._reported_topics: Sequence[str] | None = None
        self._must_tell_program = False

    @property
    def is_member(self) -> bool:
        """Return whether the coordinator has accepted the member."""
        return self.epoch > JOINING

    @property
    def needs_heartbeat(self) -> bool:
        """Return whether the next heartbeat should be sent early, because the member's state has changed."""
        if not self.member_id:
            return False
        return self.topics != self._reported_topics or not self._reported <= self.owned

    def join(self, member_id: str) -> None:
        """Join the group with the next heartbeat. The program must have released all partitions before."""
        assert not self.owned, "a member that joins has no partitions"
        self._forget()
        self.member_id = member_id

    def subscribe(self, topics: Collection[str]) -> None:
        """Set the topics to read."""
        self.topics = tuple(sorted(set(topics)))

    def request(self) -> pb.ConsumerGroupHeartbeatRequest:
        """Return the next heartbeat."""
        settings = self.settings
        return pb.ConsumerGroupHeartbeatRequest(
            group_id=settings.group_id,
            member_id=self.member_id,
            member_epoch=self.epoch,
            group_instance_id=settings.instance_id,
            topics=self.topics,
            topic_regex="" if self.topics else NO_TOPIC,
            owned=_by_topic(self.owned),
            # If the program stops polling, the member leaves by itself with its next heartbeat, before the default.
            rebalance_timeout_ms=min(
                settings.rebalance_timeout_ms or settings.max_poll_interval_ms + settings.heartbeat_interval_ms,
                INT32_MAX,
            ),
            session_timeout_ms=settings.session_timeout_ms,
            heartbeat_interval_ms=settings.heartbeat_interval_ms,
            assignor=settings.assignor,
            client_id=settings.client_id,
        )

    def answered(self, request: pb.ConsumerGroupHeartbeatRequest, response: pb.ConsumerGroupHeartbeatResponse) -> None:
        """Apply the response to an accepted heartbeat. Ignore it if it belongs to an earlier membership."""
        if request.member_id != self.member_id:
            return
        self._must_tell_program |= self.epoch == JOINING
        self.epoch = response.member_epoch
        self._assigned = _partitions(response.assignment)
        if (controls := MemberControls.of_response(response)) != self.controls:
            self.controls = controls
        # They stay revoked even if they are assigned again: the topic may have been deleted and recreated meanwhile.
        self._revoked |= self.owned - self._assigned
        self.topic_ids = {topic.topic: topic.topic_id for topic in response.assignment}
        self._reported, self._reported_topics = _partitions(request.owned), tuple(request.topics)

    def fenced(self, request: pb.ConsumerGroupHeartbeatRequest) -> None:
        """End the membership after the coordinator has rejected it. Other members may already read its partitions."""
        if request.member_id == self.member_id:
            self._forget()

    def leave(self) -> pb.ConsumerGroupHeartbeatRequest | None:
        """End the membership. Returns the final heartbeat, or None without a membership."""
        if not self.member_id:
            return None
        request = self.leaving(self.member_id)
        self._forget()
        return request

    def leaving(self, member_id: str) -> pb.ConsumerGroupHeartbeatRequest:
        """Return the final heartbeat of a member."""
        settings = self.settings
        return pb.ConsumerGroupHeartbeatRequest(
            group_id=settings.group_id,
            member_id=member_id,
            # The coordinator keeps the partitions of a static member until it returns or its session times out.
            member_epoch=LEAVING if settings.instance_id is None else LEAVING_STATIC,
            group_instance_id=settings.instance_id,
        )

    @property
    def to_release(self) -> list[TopicPartition]:
        """Return the partitions that the program must release: all of them, once the membership has ended."""
        if not self.member_id:
            return sorted(self.owned)
        return sorted(
            partition for partition in self.owned if partition in self._revoked or partition.topic not in self.topics
        )

    def released(self, partitions: Iterable[TopicPartition]) -> None:
        """Record that the program has released partitions."""
        gone = frozenset(partitions)
        self.owned -= gone
        self._revoked -= gone

    @property
    def has_change(self) -> bool:
        """Return whether the program must release partitions or can take new ones."""
        return self._must_tell_program or bool(self.to_release) or bool(self._free())

    def take_partitions(self) -> list[TopicPartition] | None:
        """Take all partitions that the program may read but does not own yet, and return them.

        Returns None when there is nothing to report. A new member gets its first assignment reported even if it is
        empty.
        """
        new = self._free()
        if not new and not self._must_tell_program:
            return None
        self._must_tell_program = False
        self.owned |= new
        return sorted(new)

    def _free(self) -> frozenset[TopicPartition]:
        return frozenset(partition for partition in self._assigned - self.owned if partition.topic in self.topics)


def _partitions(topics: Iterable[pb.AssignedTopic]) -> frozenset[TopicPartition]:
    return frozenset(TopicPartition(topic.topic, number) for topic in topics for number in topic.partitions)


def _by_topic(partitions: Iterable[TopicPartition]) -> list[pb.AssignedTopic]:
    topics: dict[str, list[int]] = {}
    for topic, number in sorted(partitions):
        topics.setdefault(topic, []).append(number)
    return [pb.AssignedTopic(topic=topic, partitions=numbers) for topic, numbers in topics.items()]
