"""Realistic members of a KIP-848 group, with a lossy network and coordinator failovers.

A member has one heartbeat in flight at a time. It releases partitions before it takes new ones, both after a delay, and
reports its partitions in every full heartbeat. If a response times out, it sends a full heartbeat again.
"""

import random
from dataclasses import dataclass, field
from typing import Any

from ottla.cluster.coordination.errors import CoordinatorError
from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.groups.consumer.reconciliation import NOTHING, AssignedPartition, Assignment
from ottla.cluster.groups.errors import FencedInstanceIdError, FencedMemberEpochError, UnknownMemberIdError
from ottla.cluster.groups.member_connections import Disconnection
from ottla.cluster.groups.settings import GroupSettings
from ottla.errors import OttlaError
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatResponse
from ottla.wire.messages.offset_commit import OffsetCommitRequest
from tests.cluster.groups.consumer.harness import G, Harness, assigned, heartbeat

TICK_MS = 250
SESSION_MS = 4_000
INTERVAL_MS = 500
REQUEST_TIMEOUT_MS = 1_000
REBALANCE_MS = 6_000
SETTINGS = GroupSettings(consumer_session_timeout_ms=SESSION_MS, consumer_heartbeat_interval_ms=INTERVAL_MS)


@dataclass
class Client:
    """A process. has: the partitions it reads; wanted: its assignment. It does nothing before `paused_until_ms`."""

    name: str
    topics: tuple[str, ...]
    instance_id: str | None
    life: int = 1
    epoch: int = 0
    has: Assignment = NOTHING
    wanted: Assignment = NOTHING
    in_full: bool = True
    stopped: bool = False
    next_beat_ms: int = 0
    revoke_at_ms: int | None = None
    paused_until_ms: int = 0
    waiting_for: tuple[PendingReply[Any], int] | None = None
    rng: random.Random = field(default_factory=random.Random)

    @property
    def member_id(self) -> str:
        """The member id, which changes with each restart."""
        return f"{self.name}-{self.life}"

    def forget(self) -> None:
        """Drop all partitions at once, so that the next heartbeat rejoins the group."""
        self.has = self.wanted = NOTHING
        self.epoch, self.in_full, self.revoke_at_ms = 0, True, None

    def heard(self, answer: ConsumerGroupHeartbeatResponse, now_ms: int) -> None:
        """Handle a heartbeat response."""
        self.epoch, self.in_full = answer.member_epoch, False
        self.next_beat_ms = now_ms + INTERVAL_MS
        found = assigned(answer)
        if found is not None and found != self.wanted:
            self.wanted = found
            self.revoke_at_ms = now_ms + self.rng.choice((0, TICK_MS, 5 * TICK_MS))

    def work(self, now_ms: int) -> None:
        """Release revoked partitions first, then take new ones. Report each change at once."""
        if self.revoke_at_ms is None or self.revoke_at_ms > now_ms:
            return
        if self.has - self.wanted:
            self.has &= self.wanted
            self.revoke_at_ms = now_ms + self.rng.choice((0, TICK_MS))
        else:
            self.has, self.revoke_at_ms = self.wanted, None
        self.in_full, self.next_beat_ms = True, now_ms


class Simulation:
    """While `faults` is set, messages are lost, members pause and the coordinator moves. With `breaks`, the connections
    of both live and dead members also break. `prefix` is the prefix of the member ids.
    """

    def __init__(self, seed: int, *, same_topics: bool, breaks: bool = False, prefix: str = "") -> None:
        self.rng = random.Random(seed)
        self._breaks = random.Random(f"{seed} breaks") if breaks else None
        self.seed = seed
        self.harness = Harness({"t": 7, "u": 3, "v": 2}, SETTINGS)
        self.faults = True
        every = ("t", "u", "v")
        self.clients = [
            Client(
                f"{prefix}m{each}",
                every if same_topics else tuple(self.rng.sample(every, self.rng.randint(1, 3))),
                f"static{each}" if each % 3 == 0 else None,
                rng=self.rng,
            )
            for each in range(5)
        ]
        self.same_topics = same_topics
        self.moved = 0

    @property
    def now_ms(self) -> int:
        """The time that the coordinator and all members share."""
        return self.harness.clock.now_ms

    def run(self, ms: int) -> None:
        """Run for `ms` milliseconds, and check the invariant after each tick."""
        end = self.now_ms + ms
        while self.now_ms < end:
            self.harness.later(TICK_MS)
            if self.faults:
                self._harm()
            if self.harness.held and (not self.faults or self.rng.random() < 0.5):
                self.harness.commit()
            for client in self.rng.sample(self.clients, len(self.clients)):
                if client.paused_until_ms <= self.now_ms:
                    self._step(client)
            self.check()

    def _break(self) -> None:
        if self._breaks is not None and self._breaks.random() < 0.05:
            who = Disconnection(G, self._breaks.choice(self.clients).member_id, None)
            self.harness.perform(
                self.harness.coordinator.groups.kind_of(G).member_disconnected(who, self.harness.clock)
            )

    def _harm(self) -> None:
        self._break()
        dice = self.rng.random()
        client = self.rng.choice(self.clients)
        self.harness.hold = self.rng.random() < 0.3
        if dice < 0.01:
            self.harness.reload()
            self.moved += 1
        elif dice < 0.02:
            client.paused_until_ms = self.now_ms + self.rng.choice((1_000, SESSION_MS * 2))
        elif dice < 0.03:
            self._restart(client)
        elif dice < 0.035:
            self.harness.set_topics(t=7, u=self.rng.choice((3, 4, 5)), v=self.rng.choice((1, 2)))
        elif dice < 0.04:
            client.stopped = not client.stopped
            if client.stopped:
                self._leave_group(client, -1)
                client.forget()

    def _restart(self, client: Client) -> None:
        """Stop a process, cleanly or by a crash, and start a new one."""
        if self.rng.random() < 0.6:
            self._leave_group(client, -2 if client.instance_id else -1)
        client.forget()
        client.life += 1
        client.waiting_for = None
        client.next_beat_ms = self.now_ms + self.rng.choice((0, 1_000, SESSION_MS))

    def _leave_group(self, client: Client, epoch: int) -> None:
        client.has = NOTHING
        if client.epoch > 0 and not self._lost():
            try:
                self.harness.send(heartbeat(client.member_id, epoch, instance_id=client.instance_id))
            except CoordinatorError:
                return

    def _lost(self) -> bool:
        return self.faults and self.rng.random() < 0.1

    def _step(self, client: Client) -> None:
        client.work(self.now_ms)
        if client.waiting_for is not None:
            self._listen(client, *client.waiting_for)
        due = client.next_beat_ms <= self.now_ms
        if client.waiting_for is None and due and not client.stopped:
            self._beat(client)

    def _listen(self, client: Client, pending_reply: PendingReply[Any], until_ms: int) -> None:
        answer = self.harness.answers.pop(pending_reply, None)
        if answer is None:
            if until_ms <= self.now_ms:
                self._unreported(client)
            return
        client.waiting_for = None
        if self._lost():
            self._unreported(client)
        elif isinstance(answer, ConsumerGroupHeartbeatResponse):
            client.heard(answer, self.now_ms)
        else:
            self._refused(client, answer)

    def _unreported(self, client: Client) -> None:
        client.waiting_for, client.in_full = None, True
        client.next_beat_ms = self.now_ms + TICK_MS

    def _beat(self, client: Client) -> None:
        first = client.epoch == 0
        full = client.in_full or self.rng.random() < 0.2
        request = heartbeat(
            client.member_id,
            client.epoch,
            client.has if full else None,
            instance_id=client.instance_id,
            subscribed_topic_names=client.topics if first or full else None,
            rebalance_timeout_ms=REBALANCE_MS if first or full else -1,
        )
        if self._lost():
            self._unreported(client)
            return
        try:
            pending_reply = self.harness.send(request)
            if self.faults and self.rng.random() < 0.1:
                # Send a duplicate. The member receives the response to the duplicate.
                pending_reply = self.harness.send(request)
        except CoordinatorError as error:
            self._refused(client, error)
            return
        client.waiting_for = (pending_reply, self.now_ms + REQUEST_TIMEOUT_MS)
        self._listen(client, *client.waiting_for)

    def _refused(self, client: Client, error: OttlaError) -> None:
        client.next_beat_ms = self.now_ms + TICK_MS
        client.waiting_for = None
        if isinstance(error, FencedMemberEpochError | UnknownMemberIdError):
            client.forget()
        elif isinstance(error, FencedInstanceIdError):
            client.forget()
            client.life += 1
        else:
            client.in_full = True

    def check(self) -> None:
        """G3: at most one of the clients that read a partition is a member that could commit its offset."""
        owners: dict[AssignedPartition, str] = {}
        for client in self.clients:
            if not client.has or not self._may_commit(client):
                continue
            for each in client.has:
                other = owners.setdefault(each, client.member_id)
                assert other == client.member_id, f"seed {self.seed}: {other} and {client.member_id} both read {each}"
        if G in self.harness.coordinator.groups.consumer.groups:
            self._check_group()

    def _may_commit(self, client: Client) -> bool:
        """Return whether the client's commit would be accepted, now or once it has learned its latest epoch."""
        group = self.harness.coordinator.groups.consumer.groups.get(G)
        if group is None or client.member_id not in group.current.members:
            request = OffsetCommitRequest(
                group_id=G, member_id=client.member_id, generation_id_or_member_epoch=client.epoch
            )
            try:
                self.harness.coordinator.check_commit(request, self.harness.clock)
            except CoordinatorError:
                return False
            raise AssertionError(f"seed {self.seed}: {client.member_id} is no member and commits")
        return True

    def _check_group(self) -> None:
        for state in (self.harness.group.current, self.harness.group.committed):
            given: dict[AssignedPartition, str] = {}
            for member in state.members.values():
                assert not member.assigned & member.revoking
                for each in member.owned:
                    assert given.setdefault(each, member.member_id) == member.member_id
            assert given == state.owners, f"seed {self.seed}"

    def settled(self) -> bool:
        """Return whether every subscribed partition has exactly one reader, and the load is balanced."""
        living = [each for each in self.clients if not each.stopped]
        wanted = self.harness.topics.partitions({name for each in living for name in each.topics})
        everything = {AssignedPartition(topic, number) for topic, count in wanted.items() for number in range(count)}
        read = [each for client in living for each in client.has]
        if len(read) != len(set(read)) or set(read) != everything:
            return False
        loads = [len(each.has) for each in living]
        return not self.same_topics or not loads or max(loads) - min(loads) <= 1
