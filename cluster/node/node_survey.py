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
from ottla.cluster.settings.log_settings import grows_without_limit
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
    """Collects the facts of a node at most once a second. `connections` returns the number of each listener's."""

    def __init__(
        self, broker: Broker, disk: Disk, counters: NodeCounters, connections: Callable[[], Mapping[str, int]]
    ) -> None:
        self._disk = disk
        self._broker = broker
        self._counters = counters
        self._connections = connections
        self._snapshots = RecentResult(self._take_snapshot, FRESH_S)
        self._window_start_s = -RECENT_S
        self._previous_window: dict[str, Durations] = {}
        self._current_window: dict[str, Durations] = {}
        self._last_quorum_sample = (0.0, 0)
        self._last_cpu_sample = (time.perf_counter(), time.thread_time())

    @property
    def serves(self) -> bool:
        """Return whether this node serves clients, which also means that its metadata is up to date."""
        return not self._broker.readiness.reason

    async def facts(self) -> NodeSnapshot:
        """Return facts that are at most a second old."""
        return await self._snapshots.get_recent()

    async def _take_snapshot(self) -> NodeSnapshot:
        """Collect the facts now."""
        broker, now_s = self._broker, asyncio.get_running_loop().time()
        partitions = list(broker.replicas.partitions.values())
        self._counters.traffic.retain_topics(broker.image.topics_by_name)
        replicas = [_replica(partition) async for partition in in_slices(partitions)]
        # Copies, because a histogram that is written in several steps must be consistent.
        counted = self._counters.requests.durations
        requests = {name: durations.copy() for name, durations in counted.items()}
        recent = self._recent({**requests, COMMIT: self._counters.commits}, now_s)
        stray_logs = await broker.replicas.stray_logs.all()
        quorum = self._quorum(recent.pop(COMMIT), now_s)
        return NodeSnapshot(
            node_id=broker.node_id,
            image=broker.image,
            ready=not broker.readiness.reason,
            replicas=replicas,
            counts=await _count(replicas),
            is_controller=broker.controller.active,
            controller_id=self._controller_id(),
            cluster=await count_cluster(broker.image, broker.follower.min_insync_replicas, broker.lease.full_brokers),
            quorum=quorum,
            topics=dict(self._counters.traffic.topics),
            total=self._counters.traffic.total(),
            isr_changes=self._counters.isr_changes,
            requests=requests,
            recent=recent,
            writes=self._counters.requests.writes.copy(),
            loop_delays=self._counters.loop_delays.copy(),
            idle=self._idle(),
            connections=self._connections(),
            process=await asyncio.to_thread(process_facts),
            disk_free_bytes=self._disk.free_bytes(),
            disk_total_bytes=self._disk.total_bytes(),
            clock_off_s=broker.clock.off_ms.get(broker.node_id, 0) / 1000,
            stray_logs=(len(stray_logs), sum(stray.size_bytes for stray in stray_logs)),
            tls=list(self._counters.tls.items()),
            audit=self._counters.audit,
            expired_records=self._counters.consumers.expired,
            hot_keys=self._counters.consumers.hot_keys,
            refused_calls=list(self._counters.grpc_queues.refused.items()),
            open_readers=broker.messaging.reads.open_readers,
            share_sessions=len(broker.shares.fetch.sessions),
            over_delivery_limit=self._counters.shares.over_delivery_limit,
            given_up_ages_ms=list((await broker.shares.troubles.given_up_ages_ms()).items()),
            scheduled=await broker.messaging.delay_leader.count_by_topic(),
            transactions=await self._transactions(),
            backup=await self._backup(),
            degradations=broker.lease.health.degradations if broker.lease.holds else (),
            repair=RepairFacts(
                broker.repairs.count_damaged_replicas() + len(list(broker.scrub.reports())),
                broker.repairs.repaired_segments,
                broker.scrub.read_bytes,
                broker.scrub.position.completed_ms,
            ),
        )

    async def _backup(self) -> BackupFacts:
        storage = self._broker.object_storage
        status, age = await storage.status(), storage.restore_point_age()
        return BackupFacts(
            age_ms=age.age_ms,
            interval_ms=age.interval_ms,
            remote_bytes=status.remote_bytes,
            source_bytes=status.source_bytes,
            failed_requests=storage.failed_requests,
            losses=len(status.losses),
            unexpected_errors=storage.unexpected_errors.count,
        )

    async def _transactions(self) -> TransactionCounts:
        broker, wall_ms = self._broker, self._broker.clock.wall_ms()
        coordinators, counters = broker.transactions.coordinators.runtime, broker.transactions.coordinators.counters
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
            open=len(ages_ms),
            oldest_s=oldest_s,
            late_partitions=late,
            commits=counters.commits,
            aborts=counters.aborts,
            timeouts=counters.timeouts,
            refusals=counters.refusals,
        )

    def _controller_id(self) -> int:
        """Return the active controller, or -1 without a lease: a disconnected node may still know only the old one."""
        leader_id = self._broker.driver.node.leader_id
        return leader_id if leader_id is not None and self._broker.lease.holds else -1

    def _quorum(self, commits: Durations, now_s: float) -> QuorumFacts:
        broker, status = self._broker, self._broker.driver.status()
        (then_s, then_index), self._last_quorum_sample = self._last_quorum_sample, (now_s, status.last_index)
        records_s = (status.last_index - then_index) / (now_s - then_s) if then_index else 0.0
        return QuorumFacts(status, broker.links.sent_bytes, broker.links.received_bytes, commits, max(records_s, 0.0))

    def _recent(self, requests: Mapping[str, Durations], now_s: float) -> dict[str, Durations]:
        if now_s - self._window_start_s >= RECENT_S:
            self._previous_window, self._current_window = (
                self._current_window,
                {name: durations.copy() for name, durations in requests.items()},
            )
            self._window_start_s = now_s
        empty = Durations()
        return {name: durations.since(self._previous_window.get(name, empty)) for name, durations in requests.items()}

    def _idle(self) -> float:
        """Return the idle share of the event loop's thread since the last call."""
        (then_s, used_s), self._last_cpu_sample = self._last_cpu_sample, (time.perf_counter(), time.thread_time())
        passed_s = max(self._last_cpu_sample[0] - then_s, 1e-9)
        return min(max(1 - (self._last_cpu_sample[1] - used_s) / passed_s, 0.0), 1.0)


def _replica(partition: Partition) -> ReplicaFacts:
    state = partition.role if isinstance(partition.role, LeaderState) else None
    return ReplicaFacts(
        topic=partition.topic,
        partition=partition.identity.partition,
        leads=state is not None,
        offline=partition.offline is not None,
        size_bytes=partition.log.size_bytes,
        log_start=partition.start_offset,
        log_end=partition.log.log_end_offset,
        replicas=0 if state is None else len(state.replicas),
        in_sync=0 if state is None else len(state.isr),
        min_in_sync=0 if state is None else state.effective_min_isr,
        last_stable_offset_lag=max(partition.high_watermark - partition.last_stable_offset, 0),
        grows_without_limit=grows_without_limit(partition.topic, partition.log.config),
    )


async def _count(replicas: Sequence[ReplicaFacts]) -> ReplicaCounts:
    led = behind = under_min = at_min = offline = 0
    async for replica in in_slices(replicas):
        offline += replica.offline
        if replica.leads:
            led += 1
            behind += replica.in_sync < replica.replicas
            under_min += replica.in_sync < replica.min_in_sync
            at_min += replica.in_sync == replica.min_in_sync
    return ReplicaCounts(led, behind, under_min, at_min, offline)
