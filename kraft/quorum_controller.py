"""The active controller, on the node that leads the quorum.

Requests are handled against the pending image, which includes records that are proposed but not committed yet. A
reply is held back until its records are committed.

A broker is fenced when its lease has expired, its port refuses connections, or a new process registers in its place.
All brokers that are known to be dead are fenced in one log entry, so that they leave each ISR together. Fenced one by
one, the first would lose its eligibility to the others although nothing was committed in between. After an outage the
controller therefore first learns the state of every broker, which takes at most one session.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from time import perf_counter_ns
from typing import NamedTuple, Protocol
from uuid import UUID

import msgspec

from ottla.common.callbacks import Callbacks
from ottla.common.clock import Clock
from ottla.common.concurrency import wait_for_event
from ottla.common.histogram import Durations
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.driver import RaftDriver
from ottla.kraft.health_watch import HealthWatch
from ottla.kraft.metadata import records
from ottla.kraft.metadata.brokers import is_older_copy
from ottla.kraft.metadata.controller import Controller
from ottla.kraft.metadata.degradation import Health, Reason
from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.draft import ControllerResult
from ottla.kraft.metadata.errors import NotControllerError
from ottla.kraft.metadata.image import BrokerRegistration, MetadataImage
from ottla.kraft.metadata.records import NIL_ID, Record
from ottla.kraft.metadata.replication_defaults import has_grown
from ottla.kraft.metadata.replies import HeartbeatReply, LeadersRebalanced, Reply
from ottla.kraft.metadata.requests import (
    AlterConfigs,
    AlterPartition,
    AlterPartitionReassignments,
    Bootstrap,
    BrokerHeartbeat,
    ChooseReplication,
    ComparedLogs,
    CreatePartitions,
    CreateTopics,
    DeleteTopics,
    ElectLeaders,
    FenceBroker,
    MoveLeadersOff,
    ReadIndex,
    RebalanceLeaders,
    RegisterBrokerRequest,
    Request,
    RestoreMetadata,
    SettleBroker,
    UpdateMetadataLevel,
)
from ottla.kraft.metadata.safe_stop import NO_STOP_FACTS, StopFacts
from ottla.kraft.metadata.soft_state.broker_clocks import BrokerClocks
from ottla.kraft.metadata.soft_state.broker_deaths import BrokerDeaths
from ottla.kraft.metadata.soft_state.broker_leases import BrokerLeases
from ottla.kraft.metadata.soft_state.broker_presence import BrokerPresence
from ottla.kraft.metadata_cache import MetadataCache
from ottla.kraft.raft.errors import NotLeaderError
from ottla.kraft.raft.ready import LeadershipFact, Role
from ottla.storage.disk import Disk

log = get_logger("controller")

# If a timer is late, this process did not run or was busy, and the brokers' heartbeats wait in its sockets.
HELD_UP_MS = 50
"""If a timer is at least this late, the brokers' leases are extended by its delay."""
OVERLOADED_MS = 500
"""If a timer is at least this late, a warning is logged: leases of 1.3 s begin to expire."""

# Administrators' requests may concern ten thousand partitions, so they are decided in a thread, and again if the
# metadata have changed in the meantime. After the last try they are decided on the event loop.
BULK_REQUESTS = (
    AlterConfigs,
    AlterPartitionReassignments,
    CreatePartitions,
    CreateTopics,
    DeleteTopics,
    ElectLeaders,
    RestoreMetadata,
)
THREAD_ATTEMPTS_MAX = 3

PROPOSALS_WAIT_S = 0.5
"""How often a controller that waits for its earlier proposals checks that it still leads."""

ENTRIES_AHEAD = 2
"""The maximum number of uncommitted log entries with partition changes of fenced or unfenced brokers: the next one is
created while the majority writes the previous one. More would keep the controller from answering heartbeats.
"""


class ControllerAnswer(NamedTuple):
    """A reply, and the metadata offset that the caller must have applied to see its effects."""

    offset: int
    reply: Reply


class Peers(Protocol):
    """Shows which other nodes' processes are gone."""

    @property
    def dead(self) -> Collection[int]:
        """The nodes whose process is gone."""
        ...


class _RequestInputs(NamedTuple):
    """A request, and everything that its outcome depends on."""

    controller: Controller
    image: MetadataImage
    request: Request
    offset: int
    brokers_applied: int
    voters: Collection[int]
    stop: StopFacts
    health: Health

    def decide(self) -> ControllerResult:
        """Have the controller handle the request. Raises MetadataError."""
        return self.controller.handle(
            self.image,
            self.request,
            next_offset=self.offset,
            brokers_applied=self.brokers_applied,
            voters=self.voters,
            stop=self.stop,
            health=self.health,
        )


class _Proposed(NamedTuple):
    """Records that were proposed to the log."""

    applied: Awaitable[int]
    since_ns: int


class QuorumController:
    """Handles requests that change the metadata, and fences silent brokers, while this node leads the quorum.

    Bulk requests are decided in the threads of `disk`. `commits` measures how long records take to be applied here.
    `incarnation` identifies this process.
    """

    def __init__(
        self,
        controller: Controller,
        leases: BrokerLeases,
        health: HealthWatch,
        metadata: MetadataCache,
        driver: RaftDriver,
        peers: Peers,
        clock: Clock,
        disk: Disk,
        commits: Durations,
        incarnation: UUID,
        in_use: Callable[[int], frozenset[tuple[UUID, int]]],
        compare_logs: Callable[[Collection[tuple[str, int]]], Awaitable[tuple[ComparedLogs, ...]]],
        outlast_older_nodes: Callable[[], Awaitable[None]],
    ) -> None:
        self.on_deposed: Callbacks[()] = Callbacks()
        """Runs when this node has lost leadership."""
        self.on_fence: Callbacks[int, str] = Callbacks()
        """Runs with a broker's id and the cause when this controller decides to fence it."""
        self.in_use = in_use
        """Returns the partitions led by a broker that receive records, as far as this node knows. They get a new leader
        before all others.
        """
        self.compare_logs = compare_logs
        """Asks the replicas of these partitions for their logs."""
        self._outlast_older_nodes = outlast_older_nodes
        """Waits until no node runs, or has a lease, that does not support the lowest metadata level."""
        self.registering: list[int] = []
        """The nodes whose registrations wait until no partition relies on their previous processes."""
        self.bootstrap, self.findings = Bootstrap(), b""
        """The first request in a new cluster."""
        self._node_id = driver.node_id
        self._controller = controller
        self._leases = leases
        self._metadata = metadata
        self._driver = driver
        self._peers = peers
        self._now_ms = clock.now_ms
        self._disk = disk
        self._commits = commits
        self._pending: MetadataImage | None = None
        """The image with all proposals. It is set exactly while this node is the active controller."""
        self._proposed_offset = -1  # That of the last proposal, which may be from before the take-over.
        self._broker_offsets: dict[int, int] = {}
        """The offset of the last proposal since the take-over that has changed each broker."""
        self._leader: int | None = None  # The quorum's last known leader. It stays while there is none.
        self._suspects: set[int] = set()  # The previous leader, from the election until the take-over.
        self._incarnation = incarnation
        self._deaths = BrokerDeaths()
        self._unsettled: set[int] = set()  # The brokers whose partition changes may not all be proposed yet.
        self._settling: deque[_Proposed] = deque()
        """Their changes that are proposed and that nobody waits for yet, oldest first; at most ENTRIES_AHEAD."""
        self._presence = BrokerPresence()
        self._health = health
        self._clocks = BrokerClocks()
        self._elected = asyncio.Event()  # Set while this node leads the quorum.
        self._wake = asyncio.Event()
        driver.on_leadership.add(self._leadership_changed)

    @property
    def active(self) -> bool:
        """Whether this node handles requests."""
        return self._pending is not None

    @property
    def elected(self) -> bool:
        """Whether the quorum has elected this node. It may not be active yet, or no longer be active after a failed
        proposal.
        """
        return self._elected.is_set()

    def is_only_voter(self) -> bool:
        """Return whether this node is the active controller, and no other node can become it."""
        return self.active and list(self._voters()) == [self._node_id]

    def unrivalled_until_ms(self) -> int | None:
        """Return the earliest time at which a successor can be elected; None unless this node leads other voters."""
        return self._driver.node.lease_end_ms if self.elected and set(self._voters()) != {self._node_id} else None

    def _may_be_replaced(self) -> bool:
        until_ms = self.unrivalled_until_ms()
        return until_ms is not None and self._now_ms() >= until_ms

    def running_brokers(self) -> set[int]:
        """Return the brokers whose processes are known to run and are not stopping, even if they are still fenced."""
        brokers = self._metadata.image.brokers
        leaving = {node_id for node_id, broker in brokers.items() if broker.in_controlled_shutdown}
        return (set(self._leases.heard) - leaving - set(self._peers.dead)).union(self.registering)

    def peer_unreachable(self, _node_id: int) -> None:
        """Wake the controller after a probe has found a node's process gone."""
        self._wake.set()

    async def submit(self, request: Request) -> ControllerAnswer:
        """Handle a request, and return the reply once its records are committed.

        Raises NotControllerError, the MetadataError that refuses the request, or the error of the proposal, such as
        ProposalRefusedError during a transfer of the quorum's leadership.
        """
        try:
            if isinstance(request, RegisterBrokerRequest):
                await self._prepare_registration(request)
            elif isinstance(request, ElectLeaders) and request.unclean and self.active:
                # The caller may have applied entries that this node has not yet.
                await self._driver.read()
                compared = await self.compare_logs(request.partitions)
                request = msgspec.structs.replace(request, compared=compared)
            elif isinstance(request, CreateTopics):
                await self._follow_growth()
            elif isinstance(request, ReadIndex) and request.is_linearizable:
                await self._driver.read()
            elif isinstance(request, BrokerHeartbeat) and self._may_be_replaced():
                # The answer renews a lease, which a successor may have ended while this process was paused.
                await self._driver.read()
            return await self._handle(request)
        except NotLeaderError as error:
            raise NotControllerError(str(error)) from error

    def metadata_changed(self, old: MetadataImage, new: MetadataImage) -> None:
        """Note since when each broker has been present."""
        self._presence.note(old, new, self._now_ms())

    def _leadership_changed(self, fact: LeadershipFact) -> None:
        previous_leader = self._leader
        if fact.leader_id is not None:
            self._leader = fact.leader_id
        if fact.role is Role.LEADER:
            # The controller takes over as soon as everything committed is applied.
            if previous_leader is not None and previous_leader != self._node_id:
                self._suspects = {previous_leader}
            self._elected.set()
            return
        if self.elected:
            self.on_deposed.run()
        self._elected.clear()
        if self._pending is not None:
            log.info("controller resigned", node=self._node_id)
        self._pending = None

    async def run_controller(self) -> None:
        """Watch leases and preferred leaders while this node is the active controller. Runs until cancelled."""
        while True:
            await self._elected.wait()
            try:
                await self._take_over()
                await self._watch()
            except OttlaError as error:
                # Leadership was lost, or the outcome of a proposal is unknown: the pending image may never become
                # committed.
                log.info("controller steps down", reason=str(error))
                self._pending = None
                await asyncio.sleep(0.01)

    async def _take_over(self) -> None:
        await self._driver.read()
        if self._has_old_level:
            await self._outlast_older_nodes()
            await self._driver.read()
        # After a refused proposal, this node takes over again in the same term. Its earlier proposals are still in the
        # log and will be committed, so the next ones must be based on them.
        while self._has_unapplied_proposals():
            with suppress(TimeoutError):
                async with asyncio.timeout(PROPOSALS_WAIT_S):
                    await self._metadata.applied(self._proposed_offset)
            # This fails if the leadership was lost, and covers other leaders' entries if it was won again.
            await self._driver.read()
        if not self._elected.is_set():
            raise NotControllerError("leadership was lost before the take-over")
        self._pending = self._metadata.image
        self._leases.take_over(self._metadata.image, self._now_ms(), self._suspects)
        # Only a leader that was just deposed shortens its own lease. Its next heartbeat gets it a full one.
        self._suspects = set()
        self._health.take_over()
        own = self._pending.brokers.get(self._node_id)
        self._deaths.take_over(has_restarted=own is not None and own.incarnation != self._incarnation)
        # The previous controller may not have finished the partition changes of these brokers.
        self._unsettled = set(self._metadata.image.brokers)
        self._settling.clear()
        self._broker_offsets.clear()
        if not self._metadata.image.cluster_id:
            await self._handle(self.bootstrap)
            log.info("cluster formed", cluster_id=self._metadata.image.cluster_id)
        if self._has_old_level:
            # Nothing else is proposed first: the records of this release need that level.
            await self._handle(UpdateMetadataLevel(level=records.MIN_METADATA_LEVEL, findings=self.findings))
        log.info("controller is active", node=self._node_id, offset=self._metadata.image.offset)

    @property
    def _has_old_level(self) -> bool:
        return 0 < self._metadata.image.metadata_level < records.MIN_METADATA_LEVEL

    def _has_unapplied_proposals(self) -> bool:
        node = self._driver.node
        # Another leader may have truncated them.
        return node.applied_index < min(self._proposed_offset, node.last_index)

    async def _watch(self) -> None:
        loop = asyncio.get_running_loop()
        # A majority has just confirmed the take-over, which saves the previous controller's partitions a round trip.
        rebalanced_s, has_majority = loop.time(), True
        while self._elected.is_set() and self._pending is not None:
            await self._fence_dead_brokers(has_majority=has_majority)
            has_majority = False
            if self._unsettled:
                await self._update_partitions(SettleBroker(node_id=min(self._unsettled)))
                continue
            await self._settling_applied()
            await self._replace_degraded_leaders()
            await self._follow_growth()
            interval_s = self._controller.rebalance_interval_s(self._metadata.image)
            if loop.time() >= rebalanced_s + interval_s:
                settled = self._presence.settled(self._now_ms(), int(interval_s * 1000))
                healthy = tuple(sorted(set(settled) - self._health.health.affected()))
                await self._handle(RebalanceLeaders(brokers=healthy))
                rebalanced_s = loop.time()
            deadline_ms = self._leases.next_deadline()
            pause_s = rebalanced_s + interval_s - loop.time()
            if deadline_ms is not None:
                pause_s = min(pause_s, (deadline_ms - self._now_ms()) / 1000)
            await self._pause(min(max(pause_s, 0.005), 0.5))

    async def _pause(self, seconds: float) -> None:
        loop = asyncio.get_running_loop()
        due_s = loop.time() + seconds
        await wait_for_event(self._wake, seconds)
        self._wake.clear()
        late_ms = int((loop.time() - due_s) * 1000)
        if late_ms >= HELD_UP_MS:
            self._leases.held_up(late_ms)
        if late_ms >= OVERLOADED_MS:
            log.warning(
                "the controller could not run for a while: give its host more CPU time", node=self._node_id, ms=late_ms
            )

    async def _fence_dead_brokers(self, *, has_majority: bool) -> None:
        expired = self._leases.expired(self._now_ms())
        if self._node_id in expired and self.is_only_voter():
            # Its broker runs in this process and knows every change, so it continues to serve (`BrokerLease.holds`).
            expired.remove(self._node_id)
        self._deaths.note_expired(self._active_image(), expired)
        if self._deaths.to_fence(self._active_image(), self._peers.dead, self._leases.unheard):
            await self._settling_applied()
            if not has_majority:
                # Without one, the entry would be committed only after an outage. It would then end a broker's
                # eligibility although the others were down, too.
                await self._driver.read()
        # A heartbeat may have arrived meanwhile.
        image = self._active_image()
        if not (causes := self._deaths.to_fence(image, self._peers.dead, self._leases.unheard)):
            return
        for node_id, cause in causes.items():
            log.warning("fencing a broker", broker=node_id, cause=cause.value)
            self.on_fence.run(node_id, cause.value)
            self._leases.forget(node_id)
        self._unsettled.update(causes)
        first, *others = causes
        await self._update_partitions(
            FenceBroker(
                node_id=first,
                broker_epoch=image.brokers[first].broker_epoch,
                in_use=self.in_use(first),
                others={node_id: image.brokers[node_id].broker_epoch for node_id in others},
            )
        )

    async def _replace_degraded_leaders(self) -> None:
        if self._health.must_move_leaders(self._metadata.image):
            answer = await self._handle(MoveLeadersOff())
            if isinstance(answer.reply, LeadersRebalanced) and answer.reply.moved:
                log.warning("leaderships move off degraded brokers", moved=answer.reply.moved)
                self._wake.set()

    async def _follow_growth(self) -> None:
        while has_grown(self._active_image(), self._voters()):
            await self._handle(ChooseReplication())

    async def _prepare_registration(self, request: RegisterBrokerRequest) -> None:
        self.registering.append(request.node_id)
        try:
            await self._fence_previous_incarnation(request)
        finally:
            self.registering.remove(request.node_id)

    async def _fence_previous_incarnation(self, request: RegisterBrokerRequest) -> None:
        """Wait until the previous process of a restarted broker is fenced: the new one holds the lock of the data
        directory, so the old one is dead.
        """
        old = self._active_image().brokers.get(request.node_id)
        if old is None or old.incarnation == request.incarnation:
            return
        if is_older_copy(old, request):
            log.warning("a broker runs on an older copy of its data directory: it must catch up", broker=old.node_id)
        has_same_directory = old.directory_id != NIL_ID and old.directory_id == request.directory_id
        while has_same_directory and self._is_unfenced(old):
            self._deaths.note_restart(old)
            self._wake.set()
            with suppress(TimeoutError):
                async with asyncio.timeout(PROPOSALS_WAIT_S):
                    await self._metadata.applied(self._metadata.image.offset + 1)
        # No partition may rely on the previous process's data any longer.
        while old.node_id in self._unsettled:
            await self._update_partitions(SettleBroker(node_id=old.node_id))

    def _is_unfenced(self, incarnation: BrokerRegistration) -> bool:
        broker = self._active_image().brokers.get(incarnation.node_id)
        return broker is not None and broker.broker_epoch == incarnation.broker_epoch and not broker.fenced

    async def _update_partitions(self, request: FenceBroker | SettleBroker) -> None:
        """Begin or continue the partition changes after a broker was fenced or unfenced. The last entries may still be
        uncommitted on return.
        """
        while len(self._settling) >= ENTRIES_AHEAD:
            await self._applied(self._settling.popleft())
        inputs = self._request_inputs(request)
        result = inputs.decide()
        assert isinstance(result.reply, LeadersRebalanced), result.reply
        if not result.reply.more:
            # Do this in the same step: the broker may be fenced or unfenced again before these records are committed.
            self._unsettled.discard(request.node_id)
        if result.records:
            self._settling.append(self._propose(inputs.image, result.records, inputs.offset))

    async def _settling_applied(self) -> None:
        """Wait until the partition changes proposed so far are applied."""
        while self._settling:
            await self._applied(self._settling.popleft())

    async def _handle(self, request: Request) -> ControllerAnswer:
        inputs, result = await self._decide(request)
        pending, offset = inputs.image, inputs.offset
        if isinstance(request, BrokerHeartbeat):
            stops = request.asks_to_stop or request.wants_shutdown
            self._leases.touch(request.node_id, self._now_ms(), request.metadata_offset, stops=stops)
            if self._deaths.note_heartbeat(request.node_id):
                self._wake.set()
            if self._health.record_heartbeat(request, pending, self._leases.stopping):
                self._wake.set()
            if request.is_intact:
                self._presence.note_intact(request.node_id)
            if result.records:
                self._unsettled.add(request.node_id)
                self._wake.set()
            reply = self._with_clocks_and_disks(request, result.reply)
            result = msgspec.structs.replace(result, reply=reply)
        elif isinstance(request, RegisterBrokerRequest):
            # Elections wait for it from now on.
            self._leases.touch(request.node_id, self._now_ms())
        elif isinstance(request, AlterPartition) and result.records and any(isr.log_lost for isr in request.proposals):
            self._presence.note_damage(request.node_id)
        if not result.records:
            return ControllerAnswer(self._required_offset(request, pending), result.reply)
        await self._applied(self._propose(pending, result.records, offset))
        if isinstance(request, UpdateMetadataLevel):
            log.info("metadata level raised", previous_level=pending.metadata_level, metadata_level=request.level)
        return ControllerAnswer(offset, result.reply)

    def _required_offset(self, request: Request, pending: MetadataImage) -> int:
        """Return the offset that the caller must apply before it trusts a reply without records.

        A read depends only on what is committed, and the renewal of a lease also on the proposals that change its own
        broker. If they waited for all proposals, slow commits would make every read fail and every lease end.
        """
        if isinstance(request, ReadIndex):
            return self._driver.node.commit_index
        if not isinstance(request, BrokerHeartbeat) or request.asks_to_stop or request.wants_shutdown:
            return pending.offset
        return max(self._driver.node.commit_index, self._broker_offsets.get(request.node_id, -1))

    async def _decide(self, request: Request) -> tuple[_RequestInputs, ControllerResult]:
        if isinstance(request, BULK_REQUESTS):
            for _ in range(THREAD_ATTEMPTS_MAX):
                inputs = self._request_inputs(request)
                result = await self._disk.work(inputs.decide)
                if self._pending is inputs.image and self._next_offset == inputs.offset:
                    return inputs, result
        inputs = self._request_inputs(request)
        return inputs, inputs.decide()

    def _active_image(self) -> MetadataImage:
        """Return the pending image. Raises NotControllerError."""
        if self._pending is None:
            raise NotControllerError(f"node {self._node_id} is not the active controller")
        return self._pending

    def _request_inputs(self, request: Request) -> _RequestInputs:
        image = self._active_image()
        return _RequestInputs(
            controller=self._controller,
            image=image,
            request=request,
            offset=self._next_offset,
            brokers_applied=self._leases.lowest_offset(image),
            voters=self._voters(),
            stop=self._stop_facts(request),
            health=self._health.health,
        )

    def _stop_facts(self, request: Request) -> StopFacts:
        if isinstance(request, BrokerHeartbeat) and request.asks_to_stop:
            return self._leases.stop_facts(request.node_id)
        return NO_STOP_FACTS

    def _voters(self) -> Collection[int]:
        return self._driver.node.membership.voters

    @property
    def _next_offset(self) -> int:
        return self._driver.node.last_index + 1

    def _with_clocks_and_disks(self, request: BrokerHeartbeat, reply: Reply) -> Reply:
        """Add to a heartbeat reply what all brokers must know about each other's clocks and disks."""
        assert self._pending is not None
        assert isinstance(reply, HeartbeatReply), reply
        now_ms = self._now_ms()
        self._clocks.record_clock(request.node_id, request.wall_ms, now_ms)
        comparison = self._clocks.compare(self._pending.brokers, self._pending.hosts(), now_ms)
        return msgspec.structs.replace(
            reply,
            median_ms=comparison.median_ms,
            clocks_off_ms=comparison.off_ms,
            alone=comparison.alone,
            full=tuple(sorted(self._health.health.brokers([Reason.DISK_FULL]))),
            health=self._health.health,
        )

    def _propose(self, base: MetadataImage, batch: Sequence[Record], offset: int) -> _Proposed:
        """Propose records, and apply them to the pending image, so that later requests see them."""
        delta = MetadataDelta(base)
        delta.replay_all(batch)
        proposed = _Proposed(self._driver.propose([records.encode(batch, delta.metadata_level)]), perf_counter_ns())
        self._pending, self._proposed_offset = delta.apply(offset, base.term), offset
        for node_id, broker in self._pending.brokers.items():
            if broker != base.brokers.get(node_id):
                self._broker_offsets[node_id] = offset
        return proposed

    async def _applied(self, proposed: _Proposed) -> None:
        """Wait until records are committed and applied here."""
        try:
            await proposed.applied
        except OttlaError:
            self._pending = None
            self._wake.set()
            raise
        self._commits.add(perf_counter_ns() - proposed.since_ns)
