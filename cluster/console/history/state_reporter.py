"""Reports the present state of this node, its replicas and its groups."""

import asyncio
from importlib.metadata import version

from ottla.cluster.console.history.messages import (
    FollowerLag,
    NodeState,
    NodeVitals,
    ReplicaState,
    TopicState,
    TrafficRates,
)
from ottla.cluster.console.history.observed_node import ObservedNode
from ottla.cluster.console.history.sampler import NODE, TRAFFIC, NodeColumn, NodeSampler, read_traffic
from ottla.cluster.console.history.series import SeriesKey
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.metrics.dead_letter_counts import WaitingCount
from ottla.cluster.metrics.process import ProcessFacts, process_facts
from ottla.cluster.metrics.reports import offset_in
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.settings.log_settings import grows_without_limit
from ottla.common.health_rules import out_of_sync

RATE_S = 3
"""Rates cover at least this time."""
PROCESS_FRESH_MS = 5000
DEAD_LETTER_READS = 4
"""The reads of dead-letter topics for one report."""


class StateReporter:
    """Collects the state in steps that yield to the event loop. Only one report may be in progress."""

    def __init__(self, node: ObservedNode, sampler: NodeSampler) -> None:
        self._node = node
        self._sampler = sampler
        self._version = ""
        self._process: ProcessFacts | None = None
        self._process_ms = 0

    async def report_state(self, before_s: int) -> NodeState:
        """Return the state.

        Args:
            before_s: The time that trends compare with.
        """
        # A topic without a replica on this node may still have traffic here, from Consume and Pull.
        by_topic: dict[str, list[Partition]] = {topic: [] for topic in self._node.counters.traffic.topics}
        lost_logs = 0
        async for partition in in_slices(list(self._node.replicas.partitions.values())):
            by_topic.setdefault(partition.topic, []).append(partition)
            lost_logs += partition.offline is not None
        dead_letters = await self._node.reporter.dead_letters.count_waiting(DEAD_LETTER_READS)
        # Offsets first: a lag is then too large by the records of a moment, and never negative.
        loaded = sum(shard.is_loaded for shard in self._node.coordinators.shards())
        groups, left_out, share_positions, hosted = await self._node.reporter.collect_groups(before_s)
        followers: dict[int, FollowerLag] = {}
        topics, logs_bytes = {}, 0
        async for topic, partitions in in_slices(by_topic.items()):
            before = self._sampler.high_watermarks_at(topic, before_s)
            replicas = {
                partition.identity.partition: self._replica(partition, before, followers)
                async for partition in in_slices(partitions)
            }
            grows = bool(partitions) and grows_without_limit(topic, partitions[0].log.config)
            dead = dead_letters.get(topic, WaitingCount())
            topics[topic] = TopicState(replicas, self._rates(topic), dead.total, grows, dead.is_lower_bound)
            logs_bytes += sum(replica.size_bytes for replica in replicas.values())
        status, step_s = await self._status(logs_bytes, lost_logs), self._sampler.store.coarsest_step_s
        return NodeState(
            status=status,
            step_s=step_s,
            before_s=before_s,
            topics=topics,
            groups=groups,
            groups_left_out=left_out,
            followers=list(followers.values()),
            group_partitions=loaded,
            share_positions=share_positions,
            hosted=hosted,
            held_records={topic: held for topic, _, held in await self._node.delay_leader.count_by_topic() if held},
        )

    def _replica(self, partition: Partition, before: list[float], followers: dict[int, FollowerLag]) -> ReplicaState:
        log, role, behind = partition.log, partition.role, {}
        if isinstance(role, LeaderState):
            registered = self._node.metadata.image.partition(partition.topic, partition.identity.partition)
            fallen_behind = out_of_sync(role.isr, role.replicas, registered.adding if registered else ())
            for node_id in role.replicas:
                if progress := role.followers.get(node_id):
                    total = followers.get(node_id) or followers.setdefault(node_id, FollowerLag(role.node_id, node_id))
                    total.partitions += 1
                    total.out_of_sync += node_id in fallen_behind
                    if progress.end_offset >= 0:
                        behind[node_id] = max(log.log_end_offset - progress.end_offset, 0)
                    if behind.get(node_id):
                        total.lag += behind[node_id]
                        total.lag_ms = max(total.lag_ms, self._node.clock.now_ms() - progress.caught_up_ms)
        earlier = offset_in(before, partition.identity.partition)
        return ReplicaState(
            size_bytes=log.size_bytes,
            log_start=partition.start_offset,
            log_end=log.log_end_offset,
            high_watermark=partition.high_watermark,
            high_watermark_before=earlier,
            behind=behind,
        )

    def _rates(self, topic: str) -> TrafficRates:
        counters = self._node.counters.traffic.topics.get(topic)
        store, key = self._sampler.store, SeriesKey("topic", topic)
        if counters is None or key not in store:
            return TrafficRates()
        now_s = self._node.clock.wall_ms() / 1000
        then_s = store.round_before(int(now_s) - RATE_S)
        before = store.sample_at(key, then_s)[: len(TRAFFIC)] or [0.0] * len(TRAFFIC)
        pairs = zip(read_traffic(counters), before, strict=True)
        return TrafficRates(*(max(now - then, 0) / (now_s - then_s) for now, then in pairs))

    async def _status(self, logs_bytes: int, lost_logs: int) -> NodeVitals:
        node = self._node
        if self._process is None or node.clock.now_ms() - self._process_ms > PROCESS_FRESH_MS:
            self._version = self._version or await asyncio.to_thread(version, "ottla")
            self._process, self._process_ms = await asyncio.to_thread(process_facts), node.clock.now_ms()
        expiry_s = min((at_s for tls in node.counters.tls.values() for at_s in tls.expiry_s.values()), default=None)
        free_bytes, total_bytes = self._disk_bytes()
        return NodeVitals(
            version=self._version,
            started_ms=self._sampler.started_ms,
            not_serving=node.readiness.reason,
            lease_left_ms=node.lease.left_ms,
            disk_free_bytes=free_bytes,
            disk_total_bytes=total_bytes,
            logs_bytes=logs_bytes,
            cpu=self._cpu(),
            memory_bytes=self._process.memory_bytes,
            open_files=self._process.open_files,
            open_files_max=self._process.max_files,
            connections=sum(listener.connections for listener in node.listeners),
            certificate_expiry_ms=None if expiry_s is None else int(expiry_s * 1000),
            certificates_invalid=any(tls.is_outdated for tls in node.counters.tls.values()),
            lost_logs=lost_logs,
            stray_logs=len(await node.replicas.stray_logs.all()),
            damaged_replicas=node.repairs.count_damaged_replicas(),
        )

    def _disk_bytes(self) -> tuple[int, int]:
        try:
            return self._node.disk.free_bytes(), self._node.disk.total_bytes()
        except OSError:
            # A size of 0 is shown as unknown. The parts that write to the disk report its failure.
            return 0, 0

    def _cpu(self) -> float:
        last_s = self._node.clock.wall_ms() // 1000 - 1
        latest, earlier = (self._sampler.sample_at(NODE, at_s) for at_s in (last_s, last_s - RATE_S))
        if not latest or not earlier or latest[NodeColumn.TIME_S] <= earlier[NodeColumn.TIME_S]:
            return 0.0
        used_s, passed_s = (latest[column] - earlier[column] for column in (NodeColumn.CPU_S, NodeColumn.TIME_S))
        return round(used_s / passed_s, 3)
