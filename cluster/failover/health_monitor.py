"""Measures this broker's disk, links and replication for its heartbeats. The controller judges (`health_judge`)."""

import asyncio
import logging
from collections import deque
from contextlib import closing

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.peers.address_book import AddressBook
from ottla.cluster.peers.network import PeerGoneError, PeerRefusedError
from ottla.cluster.peers.raft_links import RaftLinks
from ottla.cluster.peers.router import Router
from ottla.cluster.replication.late_replicas import LATE_SAMPLES, SAMPLE_MS, LateReplicas
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.common.clock import Clock
from ottla.common.node_log import get_logger
from ottla.kraft.driver import RaftDriver
from ottla.kraft.metadata.degradation import Measurements
from ottla.kraft.metadata.soft_state.health_judge import BROKEN_ROUND_TRIP_MS, SLOW_ROUND_TRIP_MS, SLOW_SYNC_MS
from ottla.kraft.metadata_cache import Metadata
from ottla.storage.disk import NO_DESCRIPTORS, Disk, shortage

log = get_logger("health")

CHECK_S = 0.25
PING_S = 1.0
WINDOW_MS = 2000
"""A duration is the shortest of the attempts that have ended in this time."""
DISTANCE_WINDOW_MS = 8000
"""The same for the distance of a peer. Even under load, one of the pings in this time meets no delay."""
READ_SAMPLES = 6
"""A slow read counts for this many samples of replication, because the leader reports its effect a little later."""
PROBE_FILE = "sync-probe"
PROBE_FILE_BYTES_MAX = 4096
EXISTING_FILE = "directory.id"
"""Every data directory has it."""
LOAD_SECONDS = 10
"""The write load is the mean of this many seconds, because syncs stay slow for a while after a burst."""
BYTES_PER_MS, MS_PER_LOG = 10_000, 5
"""The speed of a modest disk."""


class Stopwatch:
    """Times an operation that is repeated. Times are monotonic milliseconds.

    An attempt in progress counts only after `slow_ms`. Before that, it may turn out to be fast or slow.
    """

    def __init__(self, slow_ms: int) -> None:
        self._slow_ms = slow_ms
        self._began_ms: int | None = None
        self._ended: deque[tuple[int, int]] = deque(maxlen=16)
        """The end and the duration of the last attempts."""

    def begin(self, now_ms: int) -> None:
        """Begin an attempt. If the last one has not ended, it continues."""
        if self._began_ms is None:
            self._began_ms = now_ms

    def end(self, now_ms: int) -> int:
        """End the attempt, and return its duration."""
        assert self._began_ms is not None, "no attempt has begun"
        duration_ms, self._began_ms = now_ms - self._began_ms, None
        self._ended.append((now_ms, duration_ms))
        return duration_ms

    def last_ms(self, since_ms: int) -> int:
        """Return the duration of the last attempt if it has ended since this time, otherwise 0."""
        return self._ended[-1][1] if self._ended and self._ended[-1][0] >= since_ms else 0

    def least_ms(self, since_ms: int) -> int:
        """Return the shortest of the attempts that have ended since this time; 0 if there is none."""
        return min((duration_ms for ended_ms, duration_ms in self._ended if ended_ms >= since_ms), default=0)

    def shortest_ms(self, now_ms: int) -> int | None:
        """Return the shortest recent duration. If no attempt has ended recently, the one in progress counts."""
        if recent := [duration_ms for ended_ms, duration_ms in self._ended if now_ms - ended_ms <= WINDOW_MS]:
            return min(recent)
        if self._began_ms is not None and now_ms - self._began_ms >= self._slow_ms:
            return now_ms - self._began_ms
        return None


class HealthMonitor:
    """Watches replication, pings the other brokers, times syncs when one was slow, and checks that files open."""

    def __init__(
        self,
        disk: Disk,
        router: Router,
        links: RaftLinks,
        addresses: AddressBook,
        metadata: Metadata,
        driver: RaftDriver,
        replicas: ReplicaManager,
        lease: BrokerLease,
        clock: Clock,
    ) -> None:
        self._disk = disk
        self._router = router
        self._links = links
        self._addresses = addresses
        self._metadata = metadata
        self._driver = driver
        self._replicas = replicas
        self._lease = lease
        self._now_ms = clock.now_ms
        self._limited_log = RateLimitedLogger(log, LASTING_S)
        self._syncs = Stopwatch(SLOW_SYNC_MS)
        self._pings: dict[tuple[int, int], Stopwatch] = {}
        """By node id and broker epoch, so that the silence of a process does not count against its successor."""
        self._loads_ms: deque[int] = deque(maxlen=LOAD_SECONDS)
        self._lacks_descriptors = False
        self._was_reading: deque[bool] = deque(maxlen=READ_SAMPLES)
        self._probe_due = asyncio.Event()
        self._late_replicas = LateReplicas(driver.node_id)

    def measurements(self) -> Measurements:
        """Return the measurements for a heartbeat."""
        now_ms = self._now_ms()
        return Measurements(
            sync_ms=self._syncs.shortest_ms(now_ms),
            round_trip_ms={
                node_id: round_trip_ms
                for (node_id, broker_epoch), stopwatch in self._pings.items()
                if self._is_live_peer(node_id)
                and broker_epoch == self._broker_epoch(node_id)
                and (round_trip_ms := stopwatch.shortest_ms(now_ms)) is not None
            },
            write_load_ms=sum(self._loads_ms) // LOAD_SECONDS,
            lacks_descriptors=self._lacks_descriptors,
            reads_slowly=sum(self._was_reading) >= LATE_SAMPLES,
            lateness=self._late_replicas.lateness,
        )

    def last_sync_s(self, within_s: float) -> float:
        """Return how long the last sync of one byte took; 0 if none has ended within this time."""
        return self._syncs.last_ms(self._now_ms() - int(1000 * within_s)) / 1000

    async def run_measurements(self) -> None:
        """Measure the disk and the links until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch_syncs())
            tasks.create_task(self._probe_syncs())
            tasks.create_task(self._watch_replication())
            while True:
                await asyncio.sleep(1.0)
                written_bytes, written_logs = self._replicas.disk_guard.take_writes()
                self._loads_ms.append(written_bytes // BYTES_PER_MS + written_logs * MS_PER_LOG)
                self._check_descriptors()
                self._start_pings(tasks)
                since_ms = self._now_ms() - DISTANCE_WINDOW_MS
                round_trips_ms = (stopwatch.least_ms(since_ms) for stopwatch in self._pings.values())
                self._replicas.pace.round_trip_s = max(round_trips_ms, default=0) / 1000

    async def _watch_replication(self) -> None:
        late_replicas = self._late_replicas
        while True:
            await asyncio.sleep(SAMPLE_MS / 1000)
            self._was_reading.append(self._replicas.reads_last_batches())
            connecting = self._replicas.connecting_followers()
            # Without a lease this node may lead nothing by now, so its waits say nothing about the others. The earlier
            # samples still count: the link that makes followers late can also cost the lease for some seconds.
            partitions = list(self._replicas.partitions.values()) if self._lease.holds else []
            async for partition in in_slices(partitions):
                if isinstance(state := partition.role, LeaderState):
                    end_offset = partition.log.log_end_offset
                    if state.high_watermark < end_offset or len(state.isr) < len(state.replicas):
                        late_replicas.note_partition(
                            partition.identity, state, end_offset, connecting, has_waiters=partition.has_waiters
                        )
            running = [node_id for node_id, broker in self._metadata.image.brokers.items() if broker.eligible]
            late_replicas.end_sample(running, self._replicas.take_acked_bytes())

    def _is_live_peer(self, node_id: int) -> bool:
        broker = self._metadata.image.brokers.get(node_id)
        return broker is not None and not broker.fenced and node_id != self._driver.node_id

    def _broker_epoch(self, node_id: int) -> int:
        broker = self._metadata.image.brokers.get(node_id)
        return -1 if broker is None else broker.broker_epoch

    def _needs_pings(self, node_id: int) -> bool:
        """Return whether a peer may be running. A fenced member may only lack a route to the controller."""
        if self._is_live_peer(node_id):
            return True
        is_member = self._driver.node.membership.find(node_id) is not None
        return is_member and node_id != self._driver.node_id and node_id not in self._links.dead

    def _start_pings(self, tasks: asyncio.TaskGroup) -> None:
        members = (member.node_id for member in self._driver.node.membership.members)
        peer_ids = sorted(filter(self._needs_pings, {*self._metadata.image.brokers, *members}))
        self._router.set_peers(peer_ids)
        for node_id in peer_ids:
            if (process := (node_id, self._broker_epoch(node_id))) not in self._pings:
                self._pings[process] = Stopwatch(SLOW_ROUND_TRIP_MS)
                tasks.create_task(self._ping(*process))

    async def _ping(self, node_id: int, broker_epoch: int) -> None:
        stopwatch = self._pings[node_id, broker_epoch]
        while (
            self._needs_pings(node_id)
            and broker_epoch == self._broker_epoch(node_id)
            and (peer := self._addresses.find(node_id))
        ):
            stopwatch.begin(self._now_ms())
            if node_id in self._links.dead:
                # Without a quorum nobody fences it. The link's own probes notice its return for much less.
                await asyncio.sleep(CHECK_S)
                continue
            try:
                await self._router.ping(peer, BROKEN_ROUND_TRIP_MS / 1000)
            except PeerGoneError, PeerRefusedError:
                await asyncio.sleep(CHECK_S)
                continue
            # After a slow answer, the next ping shows at once whether one of the processes was only paused.
            if stopwatch.end(self._now_ms()) < SLOW_ROUND_TRIP_MS:
                await asyncio.sleep(PING_S)
        del self._pings[node_id, broker_epoch]

    def _check_descriptors(self) -> None:
        self._lacks_descriptors = False
        try:
            self._disk.open(EXISTING_FILE).close()
        except OSError as error:
            self._lacks_descriptors = error.errno in NO_DESCRIPTORS
            reason = shortage(f"open {EXISTING_FILE}", error) or error
            self._limited_log.write(logging.WARNING, "a file cannot be opened", error=str(reason))

    async def _watch_syncs(self) -> None:
        """Ask for probes after a slow sync of a log, and while the controller compares. An idle disk is left alone."""
        commit, was_slow = self._replicas.group_commit, False
        while True:
            syncs, was_syncing, write = commit.syncs, commit.syncing_logs, self._driver.write_in_progress
            await asyncio.sleep(CHECK_S)
            is_delayed = bool(was_syncing) if commit.syncs == syncs else commit.last_sync_ms >= SLOW_SYNC_MS
            is_delayed |= write is not None and write == self._driver.write_in_progress
            if self._lease.health.compares_syncs or is_delayed:
                self._probe_due.set()
            is_slow = (self._syncs.shortest_ms(self._now_ms()) or 0) >= SLOW_SYNC_MS
            if is_slow and not was_slow:
                self._lease.renew_soon()
            was_slow = is_slow

    async def _probe_syncs(self) -> None:
        """Time syncs of one byte. Unlike those of the logs, they are the same work on every broker."""
        while await self._probe_due.wait():
            self._probe_due.clear()
            is_first = self._syncs.shortest_ms(self._now_ms()) is None
            try:
                await self._probe_sync()
            except OSError as error:
                self._limited_log.write(logging.WARNING, "the disk's speed cannot be measured", error=str(error))
            if is_first:
                self._lease.renew_soon()

    async def _probe_sync(self) -> None:
        with closing(self._disk.open(PROBE_FILE, create=True)) as file:
            if file.size >= PROBE_FILE_BYTES_MAX:
                file.truncate(0)
            file.append(b".")
            self._syncs.begin(self._now_ms())
            try:
                await self._disk.sync([file])
            finally:
                self._syncs.end(self._now_ms())
