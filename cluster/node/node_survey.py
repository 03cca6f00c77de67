"""Collects measurements of a node on request: its counters, its partitions and its load."""

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence

from ottla.cluster.counters import NodeCounters
from ottla.cluster.event_loop.recent_result import RecentResult
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.metrics.cluster_counts import count_cluster
from ottla.cluster.metrics.node_snapshot import (
    BackupFacts,
    NodeSnapshot,
    QuorumFacts,
    RepairFacts,
    ReplicaCounts,
    ReplicaFacts,
    TransactionCounts,
)
from ottla.cluster.metrics.process import process_facts
from ottla.cluster.node.broker import Broker
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.common.histogram import Durations
from ottla.kraft.metadata.effective_config import broker_value
from ottla.storage.disk import Disk

FRESH_S = 1.0
RECENT_S = 60.0
"""Quantiles cover the last one to two minutes."""
LATE_MS = 300_000
"""As in Kafka, a transaction is late if it is idle for this much longer than `transaction.max.timeout.ms`."""
COMMIT = "commit"
"""The key for metadata commits among the request names."""


class NodeSurvey:
    """Collects the facts of a node at most once a second. connections: the current number for each listener."""

    def __init__(
        self, broker: Broker, disk: Disk, counters: NodeCounters, connections: Callable[[], Mapping[str, int]]
    ) -> None:
        self._disk = disk
        self._broker = broker
        self._counters = counters
        self._connections = connections
        self._snapshots = RecentResult(self, FRESH_S)
        self._remembered_s = -RECENT_S
        self._before: dict[str, Durations] = {}
        self._remembered: dict[str, Durations] = {}
        self._grown = (0.0, 0)
        self._busy = (time.perf_counter(), time.thread_time())

    @property
    def serves(self) -> bool:
        """Return whether this node serves clients, which also means that its metadata is up to date."""
        return not self._broker.readiness.reason

    async def facts(self) -> NodeSnapshot:
        """Return facts that are at most a second old."""
        return await self._snapshots.get_recent()

    async def fetch_result(self) -> NodeSnapshot:
        """Collect the facts now."""
        broker, now_s = self._broker, asyncio.get_running_loop().time()
        partitions = list(broker.replicas.partitions.values())
        self._counters.traffic.retain_topics(broker.image.topics_by_name)
        replicas = [_replica(each) async for each in in_slices(partitions)]
        # Copies, because a histogram that is written in several steps must be consistent.
        counted = self._counters.requests.durations
        requests = {name: each.copy() for name, each in counted.items()}
        recent = self._recent({**requests, COMMIT: self._counters.commits}, now_s)
        stray_logs = await broker.replicas.stray_logs.all()
        quorum = self._quorum(recent.pop(COMMIT), now_s)
        return NodeSnapshot(
            broker.node_id,
            broker.image,
            not broker.readiness.reason,
            replicas,
            await _count(replicas),
            broker.controller.active,
            self._controller_id(),
            await count_cluster(broker.image, broker.follower.min_insync_replicas),
            quorum,
            dict(self._counters.traffic.topics),
            self._counters.traffic.total(),
            self._counters.isr_changes,
            requests,
            recent,
            self._counters.loop_delays.copy(),
            self._idle(),
            self._connections(),
            await asyncio.to_thread(process_facts),
            self._disk.free_bytes(),
            self._disk.total_bytes(),
            broker.clock.off_ms.get(broker.node_id, 0) / 1000,
            (len(stray_logs), sum(each.size_bytes for each in stray_logs)),
            list(self._counters.tls.items()),
            self._counters.audit,
            self._counters.consumers.expired,
            self._counters.consumers.hot_keys,
            await self._transactions(),
            await self._backup(),
            degradations=broker.lease.health.degradations if broker.lease.holds else (),
            repair=RepairFacts(
                broker.repairs.count_damaged_replicas(),
                broker.repairs.repaired_segments,
                broker.scrub.read_bytes,
                broker.scrub.position.completed_ms,
            ),
        )

    async def _backup(self) -> BackupFacts:
        storage = self._broker.object_storage
        status, age = await storage.status(), storage.restore_point_age()
        return BackupFacts(
            age.age_ms,
            age.interval_ms,
            status.remote_bytes,
            status.source_bytes,
            storage.failed_requests,
            len(status.losses),
            storage.unexpected_errors.count,
        )

    async def _transactions(self) -> TransactionCounts:
        broker, wall_ms = self._broker, self._broker.clock.wall_ms()
        coordinators, counters = broker.transaction_coordinators.runtime, broker.transaction_coordinators.counters
        ages_ms = [
            metadata.age_ms(wall_ms)
            for shard in coordinators.shards()
            async for metadata in in_slices(list(shard.machine.open.values()))
        ]
        late_ms = wall_ms - broker_value(broker.admin.own_settings_layers(), "transaction.max.timeout.ms") - LATE_MS
        late = 0
        async for partition in in_slices(list(broker.replicas.led())):
            oldest = partition.log.producer(next(iter(partition.log.open_transactions), -1))
            late += oldest is not None and oldest.last_append_ms < late_ms
        oldest_s = max(ages_ms, default=0) / 1000
        return TransactionCounts(
            len(ages_ms), oldest_s, late, counters.commits, counters.aborts, counters.timeouts, counters.refusals
        )

    def _controller_id(self) -> int:
        """Return the active controller, or -1 without a lease: a disconnected node may still know only the old one."""
        found = self._broker.driver.node.leader_id
        return found if found is not None and self._broker.lease.holds else -1

    def _quorum(self, commits: Durations, now_s: float) -> QuorumFacts:
        broker, status = self._broker, self._broker.driver.status()
        (then_s, then_index), self._grown = self._grown, (now_s, status.last_index)
        records_s = (status.last_index - then_index) / (now_s - then_s) if then_index else 0.0
        return QuorumFacts(status, broker.links.sent_bytes, broker.links.received_bytes, commits, max(records_s, 0.0))

    def _recent(self, requests: Mapping[str, Durations], now_s: float) -> dict[str, Durations]:
        if now_s - self._remembered_s >= RECENT_S:
            self._before, self._remembered = (self._remembered, {name: each.copy() for name, each in requests.items()})
            self._remembered_s = now_s
        nothing = Durations()
        return {name: each.since(self._before.get(name, nothing)) for name, each in requests.items()}

    def _idle(self) -> float:
        """Return the idle share of the event loop's thread since the last call."""
        (then_s, used_s), self._busy = self._busy, (time.perf_counter(), time.thread_time())
        passed_s = max(self._busy[0] - then_s, 1e-9)
        return min(max(1 - (self._busy[1] - used_s) / passed_s, 0.0), 1.0)


def _replica(partition: Partition) -> ReplicaFacts:
    state = partition.role if isinstance(partition.role, LeaderState) else None
    return ReplicaFacts(
        partition.topic,
        partition.identity.partition,
        state is not None,
        partition.offline is not None,
        partition.log.size_bytes,
        partition.start_offset,
        partition.log.log_end_offset,
        0 if state is None else len(state.replicas),
        0 if state is None else len(state.isr),
        0 if state is None else state.effective_min_isr,
        max(partition.high_watermark - partition.last_stable_offset, 0),
    )


async def _count(replicas: Sequence[ReplicaFacts]) -> ReplicaCounts:
    led = behind = under = least = offline = 0
    async for each in in_slices(replicas):
        offline += each.offline
        if each.leads:
            led += 1
            behind += each.in_sync < each.replicas
            under += each.in_sync < each.min_in_sync
            least += each.in_sync == each.min_in_sync
    return ReplicaCounts(led, behind, under, least, offline)
