"""A broker's registration, lease renewal and controlled shutdown.

The controller gives the partitions of a silent broker to others. That broker may be cut off and never learn of it, so
it serves only while it has a *lease*: for a session timeout after each heartbeat that the controller has answered.

    state            the broker sends                    until the controller answers
    unregistered     RegisterBrokerRequest               BrokerRegistered, with the broker epoch of this process
    fenced           BrokerHeartbeat(metadata_offset)    not `fenced`: the broker has applied its own registration
    unfenced         BrokerHeartbeat                     `fenced`, for example after `wants_fence` for a failed disk
    asking to stop   BrokerHeartbeat(asks_to_stop)       no `stop_obstacle`: the cluster can spare this broker
    leaving          BrokerHeartbeat(wants_shutdown)     `may_stop`: its leaderships have moved

A fenced broker may neither lead nor be in an ISR. If the controller refuses its broker epoch, it registers again.

On a starved host, a lease often lapses and is renewed a moment later, without any election. So a lapse has two steps:

    lapsed   the broker accepts no request and starts no work, but appended records keep waiting for their commit,
             and coordinators keep their state and timers
    ended    after `GRACE_S` in which the process has run: waiting requests fail, and coordinators are unloaded

Waiting is safe, because a commit depends on the ISR and the leader epoch, and not on the lease.

This must never happen:

- A broker still serves when the controller has found its lease expired (bugs.md I7). So the broker counts from the
  sending of a heartbeat, and the controller from its arrival. The only voter of a quorum is an exception: no other
  node can elect leaders.
- A renewed lease lets a broker serve in roles that it has lost meanwhile. An answer counts only once this node has
  applied the metadata that the controller had committed by then (`ControllerClient.call`).
- A former controller keeps the full lease that it has granted to itself. Its successor waits only briefly for it, so
  `deposed` shortens that lease. One that was paused learns of its successor too late, so its lease also ends that
  long after a successor may have been elected. From that election on, it renews no lease (`QuorumController.submit`).
"""

import asyncio
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from enum import Enum
from typing import Literal

from ottla.cluster.clocks.cluster_clock import ClusterClock
from ottla.cluster.failover.controller_client import ControllerClient
from ottla.cluster.peers.incarnation import Incarnation
from ottla.common.callbacks import Callbacks
from ottla.common.concurrency import wait_for_event
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.degradation import HEALTHY, Health, Measurements
from ottla.kraft.metadata.replies import BrokerRegistered, HeartbeatReply
from ottla.kraft.metadata.requests import BrokerHeartbeat, ReadIndex
from ottla.kraft.metadata_cache import Metadata

log = get_logger("lease")

REGISTER_TIMEOUT_S = 5.0
REGISTER_PAUSE_S = 0.1
MAX_HEARTBEATS_IN_FLIGHT = 4
"""The maximum number of unanswered heartbeats. When a busy controller answers slowly, the next heartbeat does not wait
for the answer, which still renews the lease.
"""
CLOCKS_WAIT_MS = 2000
"""How long a broker waits for another one to compare clocks with. Any other voter sends a heartbeat sooner."""
LOST_CLUSTER_S = 2.0
URGENT_S = 0.05
"""The heartbeat interval of a broker that waits to be unfenced or to finish a controlled shutdown."""
GRACE_S, GRACE_STEPS = 2.0, 20
"""How long a lapsed lease may return before it ends. A stall of the process, however long, counts as only one step."""
FREQUENT_LAPSES, FREQUENT_LAPSES_MS = 3, 600_000
"""This many lapses within this time cause a warning, which is not repeated within that time."""


class ClockNotComparedError(OttlaError):
    """This node has just started, and its clock may be wrong."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True


class _LeaseState(Enum):
    """The state that the callbacks have last reported."""

    HELD, LAPSED, ENDED = range(3)


class _Phase(Enum):
    """How far a broker is on its way to a controlled shutdown."""

    SERVING, ASKING_TO_STOP, LEAVING = range(3)


class BrokerLease:
    """Registers this broker with the controller and renews its lease. `clock` learns its offset from the answers."""

    def __init__(
        self,
        controller: ControllerClient,
        incarnation: Incarnation,
        metadata: Metadata,
        clock: ClusterClock,
        *,
        heartbeat_interval_ms: int,
        session_timeout_ms: int,
        suspect_ms: int,
        unrivalled_until_ms: Callable[[], int | None],
        is_only_voter: Callable[[], bool],
        has_damage: Callable[[], bool],
        measure: Callable[[], Measurements],
    ) -> None:
        """`is_only_voter`: this node is the active controller and has no other voters. `has_damage`: in any log."""
        self.on_begin: Callbacks[()] = Callbacks()
        """Runs when `holds` has become true."""
        self.on_lapse: Callbacks[()] = Callbacks()
        """Runs when `holds` has become false."""
        self.on_end: Callbacks[()] = Callbacks()
        """Runs when a lapsed lease was not renewed in time."""
        self.on_service: Callbacks[bool] = Callbacks()
        """Runs with the new value of `in_service`."""
        self.on_registration: Callbacks[()] = Callbacks()
        """Runs when the broker has a new broker epoch."""
        clock.on_compared.add(self.renew_soon)
        self.is_only_voter, self.has_damage, self.measure = is_only_voter, has_damage, measure
        self._controller, self._incarnation, self._metadata = controller, incarnation, metadata
        self._now_ms = clock.now_ms
        self._clock = clock
        self._heartbeat_interval_s = heartbeat_interval_ms / 1000
        self._session_timeout_ms, self._suspect_ms = session_timeout_ms, suspect_ms
        self._unrivalled_until_ms = unrivalled_until_ms
        self._replaceable_ms: int | None = None
        """When a successor of this node's controller may be elected. None once another controller has answered."""
        self._confirmed_ms: int | None = None
        self._end_ms = -1
        self._deposed_ms: int | None = None
        self._registered_ms = 0
        # When this broker last began or ceased to ask to be fenced. Answers to earlier heartbeats do not reflect that.
        self._fence_request_ms = -1
        self._fenced = True
        self._phase = _Phase.SERVING
        self.on_stop_answer: Callbacks[str] = Callbacks()
        """Runs with the controller's answer after `ask_to_stop`: what this broker must wait for, or ""."""
        self._has_failed_log = False
        self.is_disk_full = False
        self._is_metadata_behind = False
        self.is_disk_stalled = False
        self._heartbeat_due = asyncio.Event()
        self._state = _LeaseState.ENDED
        self._grace_steps = 0
        self._lapses_ms: deque[int] = deque(maxlen=FREQUENT_LAPSES)
        self._next_lapse_warning_ms = 0
        self.in_service = False
        """Whether other nodes count on this broker: it has a lease, is not fenced, and has not asked to be."""
        self._end_changed = asyncio.Event()
        self._must_register = False
        self._warned_of: set[Literal["expiry", "failure"]] = set()
        self._heartbeats_in_flight: dict[asyncio.Task[None], None] = {}
        self.full_brokers: Collection[int] = ()
        """The brokers whose disks are full, as of the controller's last answer."""
        self.health = HEALTHY
        """The degraded brokers, as of the controller's last answer."""
        self.on_health: Callbacks[Health] = Callbacks()
        """Runs when `health` has changed."""
        self.registered = asyncio.Event()
        self.unfenced = asyncio.Event()
        self.may_stop = asyncio.Event()

    @property
    def holds(self) -> bool:
        """Return whether the controller has confirmed this broker within the session timeout.

        If this node was the controller itself, the lease ends before its successor can fence it. The lease of the only
        voter outlasts a stall of its process, unless it has asked to be fenced.
        """
        now_ms = self._now_ms()
        if now_ms > self._end_ms:
            # The voters may have answered this node's controller meanwhile.
            self._update_end()
        if now_ms <= self._end_ms:
            return True
        return self._held and not self._wants_fence and self.is_only_voter()

    @property
    def has_ended(self) -> bool:
        """Whether the lease has lapsed and was not renewed in time, so that no request may wait here any more."""
        return self._state is _LeaseState.ENDED and not self.holds

    @property
    def _held(self) -> bool:
        return self._state is _LeaseState.HELD

    @property
    def left_ms(self) -> int:
        """Return how long the lease lasts at least, unless it is renewed; 0 without a lease."""
        return max(self._end_ms - self._now_ms(), 1) if self.holds else 0

    def deposed(self) -> None:
        """Shorten the lease because this node is no longer the controller.

        The lease that it granted to itself ends no later than the short one that the next controller grants to its
        predecessor (BrokerLeases.take_over).
        """
        if self._deposed_ms is None:
            self._deposed_ms = self._now_ms()
        self._update_end()
        self._end_changed.set()
        self._heartbeat_due.set()

    @property
    def renewed_ms(self) -> int | None:
        """Return when the latest heartbeat was sent that a controller has answered; None before the first."""
        return self._confirmed_ms

    @property
    def expired_ms(self) -> int:
        """Return how long this broker has had no lease; 0 unless the lease `has_ended`."""
        return self._now_ms() - self._end_ms if self.has_ended else 0

    @property
    def has_lost_cluster(self) -> bool:
        """Whether the lease ended longer ago than the election of a controller takes."""
        return self._state is _LeaseState.ENDED and self.expired_ms >= 1000 * LOST_CLUSTER_S

    def ask_to_stop(self) -> None:
        """Ask with each heartbeat whether this broker may stop: see `on_stop_answer`."""
        if self._phase is _Phase.SERVING:
            self._phase = _Phase.ASKING_TO_STOP
            self._heartbeat_due.set()

    def leave(self) -> None:
        """Request a controlled shutdown: leaderships move first, then `may_stop` is set."""
        self._phase = _Phase.LEAVING
        self._heartbeat_due.set()

    def give_up(self) -> None:
        """Ask to be fenced until a restart, because this broker can no longer serve all its replicas."""
        if not self._has_failed_log:
            log.error("asking to be fenced: a log has failed; restart this node once its disk works")
        self._has_failed_log = True
        self._fence_request_changed()

    def disk_full(self, full: bool) -> None:
        """Report whether the disk is full, so that brokers with free space take over leadership."""
        self.is_disk_full = full
        self._heartbeat_due.set()

    def cannot_follow(self, behind: bool) -> None:
        """Ask to be fenced while this broker cannot apply the metadata log.

        Without the metadata it would not learn about new leaders and would not follow them, and every commit would wait
        for it.
        """
        self._is_metadata_behind = behind
        self._fence_request_changed()

    def disk_stalled(self, stalled: bool) -> None:
        """Ask to be fenced while the disk does not complete a sync."""
        self.is_disk_stalled = stalled
        self._fence_request_changed()

    async def released(self, timeout_s: float) -> bool:
        """Wait until the controller allows the shutdown.

        Returns False after `timeout_s`, or once no controller can be reached.
        """
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        while loop.time() < deadline_s and self.holds:
            if await wait_for_event(self.may_stop, 0.2):
                return True
        return self.may_stop.is_set()

    async def confirm_roles(self) -> None:
        """Wait until this broker knows the leaders that were elected before the call, or has no lease.

        A lease alone does not prove a leadership, because the controller also moves leaderships off live brokers.
        """
        if self.holds:
            # After this timeout the lease has expired, or a later heartbeat has renewed it and brought the metadata.
            with suppress(OttlaError):
                await self._controller.call(ReadIndex(is_linearizable=True), self._session_timeout_ms / 1000)

    def renew_soon(self) -> None:
        """Send the next heartbeat early because the controller should learn of a change."""
        self._heartbeat_due.set()

    async def run_lease_renewals(self) -> None:
        """Register if necessary, then renew until cancelled. Raises the error of a permanent refusal."""
        if not self.registered.is_set():
            await self.register_broker()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch_end())
            while True:
                if self._must_register:
                    self._must_register = False
                    await self.register_broker()
                if len(self._heartbeats_in_flight) < MAX_HEARTBEATS_IN_FLIGHT:
                    heartbeat = tasks.create_task(self._renew())
                    self._heartbeats_in_flight[heartbeat] = None
                    heartbeat.add_done_callback(self._heartbeats_in_flight.pop)
                await self._wait_for_next_heartbeat()

    @property
    def _wants_fence(self) -> bool:
        return self._has_failed_log or self._is_metadata_behind or self.is_disk_stalled

    async def until_clock_is_compared(self, timeout_s: float = LOST_CLUSTER_S) -> None:
        """Wait until this node's clock may date records and cursors. Raises ClockNotComparedError."""
        if self._awaits_other_clocks and not await wait_for_event(self.unfenced, timeout_s):
            raise ClockNotComparedError(
                "this node has just started, and has not compared its clock with its cluster's: try another node"
            )

    @property
    def _awaits_other_clocks(self) -> bool:
        """Whether this broker stays fenced after its start, because it would date records by an unchecked clock."""
        if self._clock.is_compared or not self._fenced:
            return False
        return not self.registered.is_set() or self._now_ms() < self._registered_ms + CLOCKS_WAIT_MS

    @property
    def _leaving(self) -> bool:
        return self._phase is _Phase.LEAVING

    def _update_end(self) -> None:
        if self._confirmed_ms is not None:
            self._end_ms = self._confirmed_ms + self._session_timeout_ms
        if self._deposed_ms is not None:
            # A successor of 0.5.0 waits for one heartbeat interval, however long the session is.
            left_ms = min(self._suspect_ms, round(1000 * self._heartbeat_interval_s))
            self._end_ms = min(self._end_ms, self._deposed_ms + left_ms)
        if (until_ms := self._unrivalled_until_ms()) is not None:
            self._replaceable_ms = until_ms
        if self._replaceable_ms is not None:
            self._end_ms = min(self._end_ms, self._replaceable_ms + self._suspect_ms)

    def _fence_request_changed(self) -> None:
        self._fence_request_ms = self._now_ms()
        self._update_in_service()
        self._end_changed.set()
        self._heartbeat_due.set()

    def _update_in_service(self) -> None:
        """Update `in_service`. When this broker asks to be fenced, the value changes before other nodes know."""
        is_answered = self._confirmed_ms is not None and self._confirmed_ms > self._fence_request_ms
        in_service = self._held and is_answered and not self._fenced and not self._wants_fence
        if in_service is not self.in_service:
            self.in_service = in_service
            self.on_service.run(in_service)

    async def _watch_end(self) -> None:
        """Run the callbacks when the lease begins, lapses and ends, for tasks that depend on it."""
        while True:
            self._update_state()
            if not await wait_for_event(self._end_changed, self._next_check_s()):
                self._grace_steps -= 1
            self._end_changed.clear()

    def _next_check_s(self) -> float | None:
        match self._state:
            case _LeaseState.HELD:
                # If the lease was renewed meanwhile, check again when it would have lapsed.
                left_s = (self._end_ms + 1 - self._now_ms()) / 1000
                return left_s if left_s > 0 else URGENT_S
            case _LeaseState.LAPSED:
                return GRACE_S / GRACE_STEPS
            case _LeaseState.ENDED:
                return None

    def _update_state(self) -> None:
        if self.holds is not self._held:
            if self._held:
                self._state, self._grace_steps = _LeaseState.LAPSED, GRACE_STEPS
                self._log_lapse()
                self.on_lapse.run()
            else:
                self._state = _LeaseState.HELD
                self.on_begin.run()
            self._update_in_service()
        # A broker that asks to be fenced loses its partitions even if the lease returns.
        if self._state is _LeaseState.LAPSED and (self._grace_steps <= 0 or self._wants_fence):
            self._state = _LeaseState.ENDED
            self.on_end.run()

    def _log_lapse(self) -> None:
        if self._leaving:
            return
        self._warned_of.add("expiry")
        log.warning("lease expired", effect="this node rejects reads and writes until it is renewed")
        now_ms = self._now_ms()
        self._lapses_ms.append(now_ms)
        is_frequent = len(self._lapses_ms) == FREQUENT_LAPSES and now_ms - self._lapses_ms[0] < FREQUENT_LAPSES_MS
        if is_frequent and now_ms >= self._next_lapse_warning_ms:
            self._next_lapse_warning_ms = now_ms + FREQUENT_LAPSES_MS
            log.warning(
                "the lease expires repeatedly",
                times=FREQUENT_LAPSES,
                within_s=(now_ms - self._lapses_ms[0]) // 1000,
                hint=f"give the nodes more CPU, or raise broker.session.timeout.ms (now {self._session_timeout_ms}) "
                "on all of them",
            )

    async def _wait_for_next_heartbeat(self) -> None:
        """Wait until the next heartbeat is due, counted from the last one whether it was answered or not."""
        wait_s = self._heartbeat_interval_s / 2
        if (self._fenced and not self._wants_fence) or (self._leaving and not self.may_stop.is_set()):
            wait_s = min(wait_s, URGENT_S)
        elif self._phase is _Phase.ASKING_TO_STOP:
            # The controller reads all partitions for each answer, and all nodes of a host ask at the same time.
            nodes = self._metadata.image.hosts().nodes_on_host_of(self._incarnation.node_id)
            wait_s = min(wait_s, 2 * URGENT_S * len(nodes))
        if not await wait_for_event(self._heartbeat_due, wait_s):
            if wait_s == URGENT_S or self._heartbeats_in_flight:
                return
            await wait_for_event(self._heartbeat_due, wait_s)
        self._heartbeat_due.clear()

    async def register_broker(self) -> None:
        """Register this process, which stays fenced without renewals. Raises the error of a permanent refusal."""
        logged_reason = ""
        while True:
            request = self._incarnation.registration()
            try:
                reply = await self._controller.call(request, REGISTER_TIMEOUT_S)
            except OttlaError as error:
                if error.code in (ErrorCode.INCONSISTENT_CLUSTER_ID, ErrorCode.UNSUPPORTED_VERSION):
                    raise
                if str(error) != logged_reason:
                    logged_reason = str(error)
                    log.warning("not registered yet", reason=logged_reason)
                await asyncio.sleep(REGISTER_PAUSE_S)
                continue
            assert isinstance(reply, BrokerRegistered), reply
            is_new_epoch = self._incarnation.broker_epoch != reply.broker_epoch
            self._incarnation.broker_epoch = reply.broker_epoch
            self._registered_ms = self._now_ms()
            self.registered.set()
            log.info("registered", broker_epoch=reply.broker_epoch, cluster_id=reply.cluster_id)
            if is_new_epoch:
                self.on_registration.run()
            return

    async def _renew(self) -> None:
        request = BrokerHeartbeat(
            node_id=self._incarnation.node_id,
            broker_epoch=self._incarnation.broker_epoch,
            metadata_offset=self._metadata.image.offset,
            wants_shutdown=self._leaving,
            wants_fence=self._wants_fence or self._awaits_other_clocks,
            full=self.is_disk_full,
            wall_ms=self._clock.shown_ms(),
            asks_to_stop=self._phase is _Phase.ASKING_TO_STOP,
            measurements=self.measure(),
            is_intact=not self.has_damage(),
        )
        sent_ms = self._now_ms()
        try:
            reply = await self._controller.call(request, self._session_timeout_ms / 1000)
        except OttlaError as error:
            if request.broker_epoch != self._incarnation.broker_epoch or self._is_overtaken(sent_ms):
                return
            if error.code in (ErrorCode.STALE_BROKER_EPOCH, ErrorCode.BROKER_ID_NOT_REGISTERED):
                log.warning("registering again", reason=str(error))
                self._must_register = True
                self._heartbeat_due.set()
            elif "failure" not in self._warned_of:
                self._warned_of.add("failure")
                log.warning("lease not renewed", reason=str(error))
            return
        assert isinstance(reply, HeartbeatReply), reply
        if request.broker_epoch == self._incarnation.broker_epoch:
            self._clock.compared(reply, sent_ms, request.node_id)
            self._handle_reply(reply, sent_ms)
            if request.asks_to_stop:
                self.on_stop_answer.run(reply.stop_obstacle)

    def _is_overtaken(self, sent_ms: int) -> bool:
        """Return whether a later heartbeat was answered earlier."""
        return self._confirmed_ms is not None and sent_ms < self._confirmed_ms

    def _handle_reply(self, reply: HeartbeatReply, sent_ms: int) -> None:
        if self._is_overtaken(sent_ms):
            return
        if self._warned_of:
            self._warned_of.clear()
            log.info("lease renewed")
        # Counted from the time of the request: the controller's session begins no earlier.
        self._confirmed_ms = sent_ms
        if self._deposed_ms is None or sent_ms > self._deposed_ms:
            self._deposed_ms = self._replaceable_ms = None
        self._update_end()
        if not self._held:
            self._end_changed.set()
        if reply.fenced != self._fenced and not self._leaving:
            log.info("fenced" if reply.fenced else "unfenced", broker_epoch=self._incarnation.broker_epoch)
        self._fenced = reply.fenced
        self._update_in_service()
        self.full_brokers = reply.full
        if reply.health != self.health:
            self.health = reply.health
            self.on_health.run(reply.health)
        if reply.fenced:
            self.unfenced.clear()
        else:
            self.unfenced.set()
        if reply.may_stop:
            self.may_stop.set()
