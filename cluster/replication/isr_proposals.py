"""Sends ISR changes to the controller in batches and repeats them until they are answered.

A proposal ends when the metadata log contains a newer partition epoch, or when the controller definitely refuses a
proposal that was sent only once. Without an answer it may still take effect: it is sent again, and meanwhile the
maximal ISR determines the high watermark. Refusals caused by newer metadata are handled the same way, because that
metadata may be a change that its controller never committed. When a proposal is refused after an earlier sending with
an unknown outcome, the leader proposes its committed ISR instead. Once that is accepted, an earlier sending can no
longer take effect (kraft.metadata.isr_changes explains what an answer proves).
"""

import asyncio
import logging
from collections.abc import Iterable, Mapping
from itertools import batched
from typing import NamedTuple, Protocol

from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.partition_state import NONE_DEGRADED, DegradedFollowers, LeaderState
from ottla.common.clock import Clock
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.degradation import DELAYS_COMMITS, Health, Reason
from ottla.kraft.metadata.image import PartitionRegistration
from ottla.kraft.metadata.isr_changes import DEFINITE_REFUSALS

log = get_logger("isr")

RETRY_S = 0.1
REFUSAL_BACKOFF_S = 0.3
REFUSED_PER_S = 1000
"""Refused proposals retried per second. A fenced broker is refused for all of its replicas; retrying thousands of
them three times a second would leave the leader and the controller time for nothing else.
"""
MAX_BATCH = 250
"""The controller processes a batch in one step of some 10 ms."""


class RequestedIsr(NamedTuple):
    """The ISR that a leader proposes."""

    identity: TopicIdPartition
    leader_epoch: int
    partition_epoch: int
    members: Mapping[int, int]
    """For each node id, the broker epoch that the leader has seen (KIP-903)."""
    doubtful: bool = False
    """Whether an earlier sending may still take effect."""
    log_lost: bool = False
    """The leader cannot read its log, so another node should lead."""


class IsrAnswer(NamedTuple):
    """The controller's answer to one proposal."""

    identity: TopicIdPartition
    error: ErrorCode


class IsrController(Protocol):
    """The active controller, as partition leaders use it."""

    def eligible(self, node_id: int, broker_epoch: int) -> bool:
        """Return whether that broker epoch may be in an ISR, as far as this node knows: alive and not shutting down."""
        ...

    async def propose(self, proposals: list[RequestedIsr]) -> list[IsrAnswer]:
        """Send once. Raises OttlaError when the outcome is unknown."""
        ...


class IsrProposals:
    """Sends the ISR changes that partitions want, in one task."""

    def __init__(self, controller: IsrController, clock: Clock) -> None:
        self.lag_time_max_ms = 10_000
        self._controller = controller
        self._now_ms = clock.now_ms
        self._degraded = NONE_DEGRADED  # The followers that this leader avoids, as of the last heartbeat.
        self._present = NONE_DEGRADED
        """The same without the brokers whose faults are gone, for partitions that cannot spare them all."""
        self._unsent: dict[TopicIdPartition, tuple[Partition, RequestedIsr]] = {}
        """To send, or to send again. One that is no longer in flight is skipped."""
        self._backing_off: dict[Partition, None] = {}  # They propose no join for now, because of a refusal.
        self._limited_log = RateLimitedLogger(log)
        self._has_logged_failure = False
        # Loop time at which the last of the refused proposals is due again.
        self._last_retry_s = 0.0
        self._wake = asyncio.Event()

    def set_health(self, health: Health, node_id: int) -> bool:
        """Take the controller's view of the brokers. Returns whether it changes anything for this node's ISRs."""
        old = self._degraded, self._present
        self._degraded, self._present = _followers(health, node_id), _followers(health.present(), node_id)
        return (self._degraded, self._present) != old

    def consider_join(self, partition: Partition) -> None:
        """Propose a follower that has become eligible for the ISR, if there is one."""
        state = partition.role
        if not isinstance(state, LeaderState):
            return
        avoided = self._review_degraded(partition, state)
        if partition in self._backing_off:
            return
        joining = state.may_join(self._controller.eligible, avoided)
        if joining is not None:
            self._log_event(logging.INFO, "replica caught up", partition, replica=joining)
            self._enqueue(partition, state, state.propose_join(joining))

    def consider_release(self, partition: Partition) -> None:
        """Propose to remove fenced or stopping members while records wait for them."""
        state = partition.role
        if not isinstance(state, LeaderState):
            return
        self._review_degraded(partition, state)
        if state.high_watermark < partition.log.log_end_offset:
            ineligible = state.ineligible(self._controller.eligible)
            if ineligible:
                self._enqueue(partition, state, state.propose_leave(ineligible))

    def brokers_changed(self) -> None:
        """Allow refused proposals again: their refusal may have depended on the state of a broker."""
        self._backing_off.clear()

    def consider_leave(self, partition: Partition) -> None:
        """Propose to remove members that have fallen behind, are degraded, or whose disks are full."""
        state = partition.role
        if not isinstance(state, LeaderState):
            return
        avoided = self._review_degraded(partition, state)
        now_ms = self._now_ms()
        behind = state.lagging(partition.log.log_end_offset, self.lag_time_max_ms, now_ms)
        degraded = state.dispensable(avoided, behind)
        full = state.without_room(behind | degraded)
        if degraded:
            self._log_event(logging.WARNING, "degraded replicas leave the ISR", partition, replicas=sorted(degraded))
        if behind:
            state.note_lag(behind, now_ms)
            self._log_event(logging.WARNING, "replicas fell behind", partition, replicas=sorted(behind))
        if full:
            self._log_event(logging.WARNING, "replicas have full disks", partition, replicas=sorted(full))
        if leaving := behind | degraded | full:
            self._enqueue(partition, state, state.propose_leave(leaving))

    def _review_degraded(self, partition: Partition, state: LeaderState) -> DegradedFollowers:
        """Return the followers that a partition avoids, and let its high watermark wait for those that it needs."""
        if not self._degraded.avoided and not state.awaited:
            return NONE_DEGRADED
        degraded = self._degraded if state.can_spare(self._degraded, state.isr) else self._present
        caught_up_since_ms = self._now_ms() - self.lag_time_max_ms
        partition.await_followers(state.needed(degraded, self._controller.eligible, caught_up_since_ms))
        return degraded

    async def request_new_leaders(self, led: Mapping[TopicIdPartition, PartitionRegistration]) -> None:
        """Ask for new leaders of partitions that this node should lead but cannot read.

        Nothing changes when no other node has all acknowledged records.
        """
        proposals = [
            RequestedIsr(
                identity,
                registration.leader_epoch,
                registration.partition_epoch,
                dict.fromkeys(registration.isr, -1),
                log_lost=True,
            )
            for identity, registration in led.items()
        ]
        for batch in batched(proposals, MAX_BATCH, strict=False):
            try:
                answers = await self._controller.propose(list(batch))
            except OttlaError as error:
                log.info("the controller did not replace a leader", reason=str(error))
                return
            for answer in answers:
                if answer.error:
                    self._limited_log.write(
                        logging.WARNING,
                        "a partition cannot be read here, and no other node can lead it",
                        partition=str(answer.identity),
                        error=answer.error.name,
                    )

    async def send_proposals(self) -> None:
        """Send proposals as they arrive, until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            batch = list(self._unsent.values())[:MAX_BATCH]
            current = [(partition, proposal) for partition, proposal in batch if _is_in_flight(partition, proposal)]
            for _, proposal in batch:
                self._unsent.pop(proposal.identity, None)
            if current:
                await self._propose(current)
            if self._unsent:
                self._wake.set()
            # A controller in this process may refuse without suspending, so yield to other tasks.
            await asyncio.sleep(0)

    def _log_event(self, level: int, event: str, partition: Partition, **fields: object) -> None:
        self._limited_log.write(level, event, partition=partition.name, **fields)

    def _enqueue(self, partition: Partition, state: LeaderState, members: Mapping[int, int]) -> None:
        self._unsent[partition.identity] = (
            partition,
            RequestedIsr(partition.identity, state.leader_epoch, state.partition_epoch, members),
        )
        self._wake.set()

    async def _propose(self, batch: list[tuple[Partition, RequestedIsr]]) -> None:
        try:
            answers = await self._controller.propose([proposal for _, proposal in batch])
        except OttlaError as error:
            if not self._has_logged_failure:
                log.info("the controller does not answer an ISR proposal", reason=str(error))
            self._has_logged_failure = True
            self._requeue((partition, proposal._replace(doubtful=True)) for partition, proposal in batch)
            await asyncio.sleep(RETRY_S)
            return
        self._has_logged_failure = False
        codes = {answer.identity: answer.error for answer in answers if answer.error}
        for partition, proposal in batch:
            code = codes.get(proposal.identity)
            if code is None:
                continue
            self._log_event(logging.INFO, "ISR proposal refused", partition, error=code.name)
            if not _is_in_flight(partition, proposal):
                continue
            if code in DEFINITE_REFUSALS:
                self._refused(partition, proposal)
            else:
                self._retry_later(partition, proposal._replace(doubtful=True))

    def _refused(self, partition: Partition, proposal: RequestedIsr) -> None:
        state = partition.role
        assert isinstance(state, LeaderState), "only a leader's proposals are still wanted"
        if proposal.doubtful:
            members = state.withdrawal()
            self._requeue([(partition, proposal._replace(members=members))])
            return
        partition.proposal_refused(proposal.partition_epoch)
        self._back_off(partition)

    def _back_off(self, partition: Partition) -> None:
        """Pause after a refusal: its reason, such as a fenced broker, takes time to disappear.

        A change in the brokers ends the pause early.
        """
        self._backing_off[partition] = None

        def end_backoff() -> None:
            self._backing_off.pop(partition, None)
            self.consider_join(partition)

        asyncio.get_running_loop().call_at(self._next_retry_s(), end_backoff)

    def _retry_later(self, partition: Partition, proposal: RequestedIsr) -> None:
        asyncio.get_running_loop().call_at(self._next_retry_s(), self._requeue, [(partition, proposal)])

    def _next_retry_s(self) -> float:
        """Return the loop time at which another refused proposal may be sent again."""
        soonest_s = asyncio.get_running_loop().time() + REFUSAL_BACKOFF_S
        self._last_retry_s = max(soonest_s, self._last_retry_s + 1 / REFUSED_PER_S)
        return self._last_retry_s

    def _requeue(self, batch: Iterable[tuple[Partition, RequestedIsr]]) -> None:
        for partition, proposal in batch:
            self._unsent.setdefault(proposal.identity, (partition, proposal))
        self._wake.set()


def _followers(health: Health, leader_id: int) -> DegradedFollowers:
    avoided = (health.brokers(DELAYS_COMMITS) - {leader_id}) | health.unreachable_from(leader_id)
    unreachable = health.unreachable_from(leader_id, [Reason.BROKEN_LINK])
    return DegradedFollowers(avoided, unreachable, frozenset(health.stopping)) if avoided else NONE_DEGRADED


def _is_in_flight(partition: Partition, proposal: RequestedIsr) -> bool:
    state = partition.role
    return (
        isinstance(state, LeaderState)
        and state.leader_epoch == proposal.leader_epoch
        and state.partition_epoch == proposal.partition_epoch
        and state.in_flight
    )
