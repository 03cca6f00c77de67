"""A realistic classic member, eager or cooperative, that runs in ticks.

An eager member releases all partitions before it joins. A cooperative member keeps reading, releases the partitions
that it is no longer assigned, and then rejoins.
"""

import random
from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.groups.consumer.reconciliation import NOTHING, AssignedPartition, Assignment
from ottla.cluster.groups.errors import (
    FencedInstanceIdError,
    IllegalGenerationError,
    RebalanceInProgressError,
    UnknownMemberIdError,
)
from ottla.cluster.groups.mixed.partitions import by_topic_id
from ottla.cluster.groups.topics import TopicsSnapshot
from ottla.errors import ErrorCode, OttlaError
from ottla.wire.consumer_protocol import ConsumerProtocolSubscription, read
from tests.cluster.groups.mixed.harness import REBALANCE_MS, BridgeHarness

TICK_MS = 250
INTERVAL_MS = 500
TIMEOUT_MS = {"join": REBALANCE_MS + 1_000, "sync": 4_000, "heartbeat": 1_000}


@dataclass
class ClassicClient:
    """has: the partitions it reads. given: its last assignment. asks: the kind, ticket and deadline of the request in
    flight. shared_out: the topics that it assigned as the leader; it rejoins when they change.
    """

    name: str
    topics: tuple[str, ...]
    instance: str | None
    cooperative: bool
    rng: random.Random = field(repr=False)
    running: bool = False
    member_id: str = ""
    generation: int = -1
    has: Assignment = NOTHING
    given: Assignment = NOTHING
    joined: bool = False
    next_ms: int = 0
    free_at_ms: int | None = None
    paused_until_ms: int = 0
    asks: tuple[str, PendingReply[Any], int] | None = None
    shared_out: TopicsSnapshot | None = None

    @property
    def protocols(self) -> tuple[str, ...]:
        """Its assignors."""
        return ("cooperative-sticky",) if self.cooperative else ("range",)

    def start(self, now_ms: int) -> None:
        """Start a new process."""
        self.running, self.member_id, self.next_ms, self.asks = True, "", now_ms, None
        self._lose_all()

    def stop(self) -> None:
        """Stop without leaving the group."""
        self.running = False
        self._lose_all()

    def _lose_all(self) -> None:
        self.has = self.given = NOTHING
        self.generation, self.joined, self.free_at_ms = -1, False, None

    def step(self, harness: BridgeHarness, now_ms: int, lost: bool) -> None:
        """Run one tick. lost: whether the network drops this tick's request or response."""
        if self.free_at_ms is not None:
            self._stop_reading(now_ms)
            return
        if self.asks is not None:
            self._listen(harness, now_ms, lost)
        if self.joined and self.shared_out not in (None, harness.topics):
            self.joined = False
        if self.asks is None and self.free_at_ms is None and self.next_ms <= now_ms:
            if self.joined:
                pending_reply = harness.ask_heartbeat(self.member_id, self.generation, self.instance)
                self._wait("heartbeat", pending_reply, now_ms, lost)
            else:
                self._join(harness, now_ms, lost)

    def _wait(self, kind: str, pending_reply: PendingReply[Any], now_ms: int, lost: bool) -> None:
        self.asks = (kind, PendingReply(-1) if lost else pending_reply, now_ms + TIMEOUT_MS[kind])

    def _stop_reading(self, now_ms: int) -> None:
        assert self.free_at_ms is not None
        if self.free_at_ms > now_ms:
            return
        self.free_at_ms = None
        if self.joined:
            # After a sync, a cooperative member releases its revoked partitions and reports that by rejoining.
            self.has, self.joined = self.given, False
        else:
            self.has = NOTHING
        self.next_ms = now_ms

    def _join(self, harness: BridgeHarness, now_ms: int, lost: bool) -> None:
        if self.has and not self.cooperative:
            self.free_at_ms = now_ms + self.rng.choice((0, TICK_MS, 5 * TICK_MS))
            return
        pending_reply = harness.ask_join(
            self.member_id,
            owned=self.has,
            topics=self.topics,
            instance=self.instance,
            protocols=self.protocols,
            generation=self.generation if self.has else -1,
        )
        self._wait("join", pending_reply, now_ms, lost)

    def _listen(self, harness: BridgeHarness, now_ms: int, lost: bool) -> None:
        assert self.asks is not None
        kind, pending_reply, until_ms = self.asks
        answer = harness.answers.pop(pending_reply, None)
        if answer is None or lost:
            if until_ms <= now_ms or answer is not None:
                self.asks, self.next_ms = None, now_ms + TICK_MS
                self.joined = self.joined and kind == "heartbeat"
            return
        self.asks = None
        if isinstance(answer, OttlaError):
            self._refused(answer, kind, now_ms)
        elif kind == "join":
            self._has_joined(harness, answer, now_ms, lost)
        elif kind == "sync":
            self._was_given(harness.given(answer), now_ms)
        else:
            self.next_ms = now_ms + INTERVAL_MS

    def _refused(self, error: OttlaError, kind: str, now_ms: int) -> None:
        self.next_ms = now_ms + TICK_MS
        if isinstance(error, RebalanceInProgressError):
            self.joined = False
        elif isinstance(error, IllegalGenerationError):
            self._lose_all()
        elif isinstance(error, UnknownMemberIdError):
            self._lose_all()
            self.member_id = ""
        elif isinstance(error, FencedInstanceIdError):
            self.stop()
        elif kind != "heartbeat":
            self.joined = False

    def _has_joined(self, harness: BridgeHarness, answer: Any, now_ms: int, lost: bool) -> None:
        self.member_id = answer.member_id
        if answer.error_code == ErrorCode.MEMBER_ID_REQUIRED:
            self.next_ms = now_ms
            return
        assert answer.error_code == ErrorCode.NONE, answer
        self.generation = answer.generation_id
        assignments, self.shared_out = {}, None
        if answer.leader == self.member_id and not answer.skip_assignment:
            assignments, self.shared_out = self._assign(harness, answer), harness.topics
        pending_reply = harness.ask_sync(
            self.member_id, self.generation, assignments, self.instance, answer.protocol_name
        )
        self._wait("sync", pending_reply, now_ms, lost)

    def _was_given(self, partitions: Assignment, now_ms: int) -> None:
        self.given, self.joined, self.next_ms = partitions, True, now_ms + INTERVAL_MS
        if self.has - partitions:
            self.free_at_ms = now_ms + self.rng.choice((0, TICK_MS, 5 * TICK_MS))
        else:
            self.has = partitions

    @staticmethod
    def _assign(harness: BridgeHarness, answer: Any) -> dict[str, Assignment]:
        """Assign partitions as the leader. A partition that another member may still read stays unassigned for now."""
        wants = {each.member_id: read(ConsumerProtocolSubscription, each.metadata) for each in answer.members}
        owner: dict[AssignedPartition, str] = {}
        # The latest generation wins, but a member with an older claim may still read.
        for member, wanted in sorted(wants.items(), key=lambda each: each[1].generation_id):
            owner |= dict.fromkeys(by_topic_id(wanted.owned_partitions, harness.topics), member)
        assignments: dict[str, set[AssignedPartition]] = {each: set() for each in wants}
        loads: Counter[str] = Counter()
        for topic_id, count in harness.topics.partitions(
            sorted({name for each in wants.values() for name in each.topics})
        ).items():
            name = harness.topics.name(topic_id)
            who = sorted(each for each in wants if name in wants[each].topics)
            for number in range(count):
                partition = AssignedPartition(topic_id, number)
                least = min(who, key=lambda each: (loads[each], each))
                loads[least] += 1
                if owner.get(partition, least) == least:
                    assignments[least].add(partition)
        return {each: frozenset(found) for each, found in assignments.items()}
