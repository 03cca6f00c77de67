"""A harness for members of both protocols, with each classic request as a step."""

from collections.abc import Callable
from typing import Any

from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.groups.classic.group import ClassicGroup
from ottla.cluster.groups.consumer.reconciliation import Assignment
from ottla.cluster.groups.mixed.partitions import assignment_bytes, by_topic_id
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.groups.step import GroupStep
from ottla.errors import OttlaError
from ottla.wire.consumer_protocol import ConsumerProtocolAssignment, ConsumerProtocolSubscription, read, write
from ottla.wire.messages.heartbeat import HeartbeatRequest
from ottla.wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from ottla.wire.messages.leave_group import LeaveGroupRequest, MemberIdentity
from ottla.wire.messages.offset_commit import OffsetCommitRequest
from ottla.wire.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment
from tests.cluster.groups.consumer.harness import G, Harness

SESSION_MS = 10_000
REBALANCE_MS = 30_000
OLD_CLIENT = MemberClient("old", "/127.0.0.1", knows_member_id_required=False)


class BridgeHarness(Harness):
    """Requests yield a response or an error, or None while the response is pending."""

    def _ask(self, decide: Callable[[PendingReply[Any]], GroupStep]) -> PendingReply[Any]:
        pending_reply = self.pending_reply()
        try:
            self.perform(decide(pending_reply))
        except OttlaError as error:
            self.answers[pending_reply] = error
        return pending_reply

    @property
    def classic(self) -> ClassicGroup:
        """The group, when it is a classic one."""
        return self.coordinator.groups.classic.groups[G]

    def ask_join(
        self,
        member: str = "",
        *,
        owned: Assignment = frozenset(),
        topics: tuple[str, ...] = ("t",),
        instance: str | None = None,
        protocols: tuple[str, ...] = ("range",),
        version: int = 3,
        generation: int = -1,
        caller: MemberClient = OLD_CLIENT,
    ) -> PendingReply[Any]:
        """Send JoinGroup. generation: the generation in which the member claims to have received `owned`."""
        metadata = self.subscription(owned, topics, version, generation)
        request = JoinGroupRequest(
            group_id=G,
            session_timeout_ms=SESSION_MS,
            rebalance_timeout_ms=REBALANCE_MS,
            member_id=member,
            group_instance_id=instance,
            protocol_type="consumer",
            protocols=tuple(JoinGroupRequestProtocol(name=each, metadata=metadata) for each in protocols),
        )
        return self._ask(lambda it: self.coordinator.groups.router.join(request, caller, it, self.clock))

    def classic_join(self, member: str = "", **options: Any) -> Any:
        """JoinGroup that is answered at once."""
        return self.answers.get(self.ask_join(member, **options))

    def subscription(self, owned: Assignment, topics: tuple[str, ...], version: int, generation: int) -> bytes:
        """A member's join metadata."""
        there = read(ConsumerProtocolAssignment, assignment_bytes(owned, self.topics, b"\0\3")).assigned_partitions
        wanted = ConsumerProtocolSubscription(topics=topics, owned_partitions=there, generation_id=generation)
        return write(wanted, version)

    def share(self, partitions: Assignment) -> bytes:
        """Encode a member's assignment."""
        return assignment_bytes(partitions, self.topics, b"\0\3")

    def ask_sync(
        self,
        member: str,
        generation: int,
        assignments: dict[str, Assignment] | None = None,
        instance: str | None = None,
        protocol: str = "range",
    ) -> PendingReply[Any]:
        """SyncGroup."""
        request = SyncGroupRequest(
            group_id=G,
            generation_id=generation,
            member_id=member,
            group_instance_id=instance,
            protocol_type="consumer",
            protocol_name=protocol,
            assignments=tuple(
                SyncGroupRequestAssignment(member_id=each, assignment=self.share(partitions))
                for each, partitions in (assignments or {}).items()
            ),
        )
        return self._ask(lambda it: self.coordinator.groups.router.sync(request, it, self.clock))

    def given(self, answer: Any) -> Assignment:
        """The partitions of an answered SyncGroup."""
        if not answer.assignment:
            return frozenset()
        found = read(ConsumerProtocolAssignment, answer.assignment)
        return by_topic_id(found.assigned_partitions, self.topics)

    def classic_sync(self, member: str, generation: int, **options: Any) -> Any:
        """Send SyncGroup. Returns the assigned partitions or the error."""
        answer = self.answers.get(self.ask_sync(member, generation, **options))
        return answer if answer is None or isinstance(answer, OttlaError) else self.given(answer)

    def ask_heartbeat(self, member: str, generation: int, instance: str | None = None) -> PendingReply[Any]:
        """Heartbeat."""
        request = HeartbeatRequest(group_id=G, member_id=member, generation_id=generation, group_instance_id=instance)
        return self._ask(lambda it: self.coordinator.groups.router.heartbeat(request, it, self.clock))

    def classic_heartbeat(self, member: str, generation: int, instance: str | None = None) -> str:
        """Send Heartbeat. Returns the name of the error code."""
        answer = self.answers[self.ask_heartbeat(member, generation, instance)]
        return answer.code.name if isinstance(answer, OttlaError) else "NONE"

    def classic_leave(self, member: str) -> Any:
        """LeaveGroup."""
        request = LeaveGroupRequest(group_id=G, members=(MemberIdentity(member_id=member),))
        return self.answers.get(self._ask(lambda it: self.coordinator.groups.router.leave(request, it, self.clock)))

    def may_commit(self, member: str, generation: int) -> str:
        """The result that a commit would get."""
        request = OffsetCommitRequest(group_id=G, member_id=member, generation_id_or_member_epoch=generation)
        try:
            self.coordinator.check_commit(request, self.clock)
        except OttlaError as error:
            return error.code.name
        return "NONE"

    def settled_classic(self, *assignments: Assignment, **options: Any) -> tuple[int, list[str]]:
        """Form a stable classic group with these assignments. Returns the generation and the member ids."""
        tickets = [self.ask_join(**options) for _ in assignments]
        leader = self.answers[tickets[0]].member_id
        if len(assignments) > 1:
            tickets[0] = self.ask_join(leader, **options)
        ids = [self.answers[each].member_id for each in tickets]
        generation = self.answers[tickets[0]].generation_id
        protocol = self.answers[tickets[0]].protocol_name
        for each in ids[1:]:
            self.ask_sync(each, generation, protocol=protocol)
        wanted = dict(zip(ids, assignments, strict=True))
        self.ask_sync(leader, generation, wanted, protocol=protocol)
        assert self.classic.state.value == "Stable"
        return generation, ids
