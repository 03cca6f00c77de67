"""A coordinator with a manual clock, whose log commits at once or on demand."""

import random
from collections.abc import Iterable
from typing import Any

from ottla.cluster.coordination.errors import NotCoordinatorError
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.classic.group import ClassicGroup
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.offsets import CommittedOffset, OffsetPartition
from ottla.cluster.groups.records.group_record import GroupRecord, decode_record, encode_key, encode_value
from ottla.cluster.groups.settings import GroupSettings, MemberClient
from ottla.cluster.groups.step import GroupStep
from ottla.errors import OttlaError
from ottla.wire.consumer_protocol import ConsumerProtocolSubscription, write
from ottla.wire.messages.heartbeat import HeartbeatRequest
from ottla.wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse
from ottla.wire.messages.leave_group import LeaveGroupRequest, MemberIdentity
from ottla.wire.messages.offset_commit import OffsetCommitRequest
from ottla.wire.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment

SESSION_MS = 10_000
REBALANCE_MS = 30_000
GROUP = "g"


def subscription(*topics: str, generation: int = -1) -> bytes:
    """A consumer's subscription, with its last generation if any."""
    return write(ConsumerProtocolSubscription(topics=topics, generation_id=generation), 2)


class Lab:
    """Each request gets a numbered ticket. `answers` maps each ticket to its response or error."""

    def __init__(self, *, delay_ms: int = 0, seed: int = 1, **settings: Any) -> None:
        self.settings = GroupSettings(initial_rebalance_delay_ms=delay_ms, **settings)
        self.coordinator = Coordinator(self.settings, random.Random(seed))
        self.now_ms = 1_000_000
        self.wall_ms = 1_700_000_000_000
        self.answers: dict[int, Any] = {}
        self.log: list[GroupRecord] = []
        self.keeps = True
        self.held: list[GroupStep] = []
        self._tickets = 0

    @property
    def clock(self) -> Timestamps:
        return Timestamps(self.now_ms, self.wall_ms)

    @property
    def group(self) -> ClassicGroup:
        return self.coordinator.groups.classic.groups[GROUP]

    @property
    def state(self) -> str:
        return self.group.state.value

    def perform(self, step: GroupStep) -> None:
        """Apply a step like a shard."""
        if step.records and not self.keeps:
            self.held.append(step)
            return
        self._kept(step)

    def _kept(self, step: GroupStep) -> None:
        self.log += step.records
        self.coordinator.replay(step.records)
        for pending_reply, response in step.answers:
            self.tell(pending_reply, response)
        if step.on_commit is not None:
            self.perform(step.on_commit())

    def tell(self, pending_reply: int, response: Any) -> None:
        """Record the response to a request."""
        assert pending_reply not in self.answers, "answered twice"
        self.answers[pending_reply] = response

    def keep_all(self) -> None:
        """Commit all held steps."""
        held, self.held = self.held, []
        for step in held:
            self._kept(step)

    def lose_all(self) -> None:
        """Fail all held steps, as if another node had become the leader."""
        held, self.held = self.held, []
        for step in held:
            self.lose(step, NotCoordinatorError("gone"))

    def lose(self, step: GroupStep, error: OttlaError) -> None:
        """Fail a step whose records will not be committed."""
        for pending_reply, _ in step.answers:
            self.tell(pending_reply, error)
        if step.on_failure is not None:
            self.perform(step.on_failure(error))

    def _ask(self, decide: Any) -> int:
        self._tickets += 1
        pending_reply = self._tickets
        try:
            self.perform(decide(pending_reply))
        except OttlaError as error:
            self.tell(pending_reply, error)
        return pending_reply

    def join(
        self,
        member_id: str = "",
        *,
        instance: str | None = None,
        protocols: Iterable[tuple[str, bytes]] = (("range", b"m"),),
        protocol_type: str = "consumer",
        client: str = "c",
        told_first: bool = False,
        session_ms: int = SESSION_MS,
    ) -> int:
        request = JoinGroupRequest(
            group_id=GROUP,
            session_timeout_ms=session_ms,
            rebalance_timeout_ms=REBALANCE_MS,
            member_id=member_id,
            group_instance_id=instance,
            protocol_type=protocol_type,
            protocols=tuple(JoinGroupRequestProtocol(name=name, metadata=data) for name, data in protocols),
        )
        caller = MemberClient(client, "/host", knows_member_id_required=told_first)
        return self._ask(
            lambda pending_reply: self.coordinator.groups.router.join(request, caller, pending_reply, self.clock)
        )

    def sync(
        self, member_id: str, generation: int, assignments: dict[str, bytes] | None = None, instance: str | None = None
    ) -> int:
        request = SyncGroupRequest(
            group_id=GROUP,
            generation_id=generation,
            member_id=member_id,
            group_instance_id=instance,
            assignments=tuple(
                SyncGroupRequestAssignment(member_id=key, assignment=value)
                for key, value in (assignments or {}).items()
            ),
        )
        return self._ask(lambda pending_reply: self.coordinator.groups.router.sync(request, pending_reply, self.clock))

    def heartbeat(self, member_id: str, generation: int, instance: str | None = None) -> int:
        request = HeartbeatRequest(
            group_id=GROUP, generation_id=generation, member_id=member_id, group_instance_id=instance
        )
        return self._ask(
            lambda pending_reply: self.coordinator.groups.router.heartbeat(request, pending_reply, self.clock)
        )

    def leave(self, *members: str, instance: str | None = None) -> int:
        identities = [MemberIdentity(member_id=each) for each in members]
        if instance is not None:
            identities.append(MemberIdentity(member_id="", group_instance_id=instance))
        request = LeaveGroupRequest(group_id=GROUP, members=tuple(identities))
        return self._ask(lambda pending_reply: self.coordinator.groups.router.leave(request, pending_reply, self.clock))

    def commit(
        self, offset: int, member_id: str = "", generation: int = -1, partition: int = 0, expires_wall_ms: int = -1
    ) -> int:
        offsets = {partition: offset}
        return self.commit_all(offsets, member_id, generation, expires_wall_ms=expires_wall_ms)

    def commit_all(
        self,
        offsets: dict[int, int],
        member_id: str = "",
        generation: int = -1,
        instance: str | None = None,
        expires_wall_ms: int = -1,
    ) -> int:
        request = OffsetCommitRequest(
            group_id=GROUP, generation_id_or_member_epoch=generation, member_id=member_id, group_instance_id=instance
        )
        positions = {
            OffsetPartition("t", partition): CommittedOffset(offset, -1, "", self.wall_ms, expires_wall_ms)
            for partition, offset in offsets.items()
        }
        return self._ask(
            lambda pending_reply: self.coordinator.commit(GROUP, positions, request, self.clock).answer(
                pending_reply, max(offsets.values())
            )
        )

    def delete(self) -> int:
        return self._ask(lambda pending_reply: self.coordinator.delete_group(GROUP).answer(pending_reply, "deleted"))

    def committed(self, partition: int = 0) -> int | None:
        found = self.coordinator.offsets.of(GROUP).get(OffsetPartition("t", partition))
        return None if found is None else found.offset

    def sleep(self, ms: int) -> None:
        """Advance the clock, and expire each deadline at its due time."""
        end = self.now_ms + ms
        while True:
            due = self.coordinator.next_deadline_ms(GROUP)
            if due is None or due > end:
                break
            self.wall_ms += max(due - self.now_ms, 0)
            self.now_ms = max(due, self.now_ms)
            before = self.coordinator.next_deadline_ms(GROUP)
            self.perform(self.coordinator.expire(GROUP, self.clock))
            assert self.coordinator.next_deadline_ms(GROUP) != before, "a deadline that stays"
        self.wall_ms += end - self.now_ms
        self.now_ms = end

    def reload(self) -> Lab:
        """Return the next coordinator, loaded from the committed records after encoding and decoding them."""
        lab = Lab(seed=2)
        lab.settings = self.settings
        lab.coordinator = Coordinator(self.settings, random.Random(2))
        lab.now_ms, lab.wall_ms = self.now_ms, self.wall_ms
        lab.log = list(self.log)
        lab._tickets = self._tickets
        for key, value in self.log:
            record = decode_record(encode_key(key), encode_value(value))
            assert record is not None
            lab.coordinator.load(record, lab.clock)
        return lab

    def settled(self, *clients: str) -> tuple[int, list[str]]:
        """Form a stable group of new members. Returns the generation and the member ids, the leader's first."""
        tickets = [self.join(client=client) for client in clients]
        for pending_reply in tickets[1:]:
            assert pending_reply not in self.answers
        # The first member joined alone, so it must rejoin after the others have arrived.
        ids = [self.answers[tickets[0]].member_id]
        if len(clients) > 1:
            again = self.join(ids[0])
            ids += [self.answers[pending_reply].member_id for pending_reply in tickets[1:]]
            tickets = [again, *tickets[1:]]
        joined: JoinGroupResponse = self.answers[tickets[0]]
        assert joined.leader == ids[0]
        for member_id in ids[1:]:
            self.sync(member_id, joined.generation_id)
        assignments = {member_id: member_id.encode() for member_id in ids}
        pending_reply = self.sync(ids[0], joined.generation_id, assignments)
        assert self.answers[pending_reply].assignment == ids[0].encode()
        return joined.generation_id, ids
