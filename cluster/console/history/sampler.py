"""Samples this node: its totals once a second, and its topics and groups at the step of the `SeriesStore`."""

import asyncio
import time
from enum import IntEnum
from operator import attrgetter

from ottla.cluster.console.history.observed_node import ObservedNode
from ottla.cluster.console.history.series import HOUR_S, UNKNOWN, SampleSeries, SeriesKey, SeriesStore
from ottla.cluster.counters import TopicCounters
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.metrics.reports import coordinated_groups
from ottla.cluster.replication.partition_state import LeaderState
from ottla.common.node_log import get_logger

log = get_logger("console")

RECENT_S = 330
"""How long the node's totals are kept for each second. Older ones are kept for every COARSE_STEP_S."""
COARSE_STEP_S = 5
FAILURE_PAUSE_S = 60.0
FIRST_BUCKET, LAST_BUCKET = 14, 35
"""The buckets of `Durations` that are kept apart: 16 microseconds to 34 seconds."""
TRAFFIC = ("records_in", "records_out", "bytes_in", "bytes_out")
"""The first columns of the node's samples and of a topic's."""
TOPIC_SIZE, TOPIC_HIGH_WATERMARKS = 4, 5
"""A topic's further columns: the bytes of the logs that the node leads, then one column for each partition."""
GROUP_NAME_MAX = 255
"""A group with a longer name has no history."""
NODE = SeriesKey("node")

read_traffic = attrgetter(*TRAFFIC)


class NodeColumn(IntEnum):
    """The columns of the node's samples after TRAFFIC. The buckets of the ack latency begin at ACKS."""

    TIME_S = 4
    CPU_S = 5
    CONNECTIONS = 6
    DISK_USED = 7
    ACKS = 8


class NodeSampler:
    """Keeps the last hour of this node. Every replica samples its high watermark, so that those outlive a leader."""

    def __init__(self, node: ObservedNode) -> None:
        self._node = node
        self.store = SeriesStore()
        self.started_ms = node.clock.wall_ms()
        self._recent = SampleSeries(RECENT_S)
        self._coarse = SampleSeries(HOUR_S)
        self._disk_used = UNKNOWN

    async def run_sampler(self) -> None:
        """Sample until cancelled, just after each full second, so that the samples of all nodes can be joined."""
        while True:
            await asyncio.sleep((1005 - self._node.clock.wall_ms() % 1000) / 1000)
            try:
                await self.take_samples(self._node.clock.wall_ms() / 1000)
            except Exception:
                # A bug must only leave a gap in the charts.
                log.exception("the console's samples have failed: this is a bug in Ottla")
                await asyncio.sleep(FAILURE_PAUSE_S)

    async def take_samples(self, now_s: float) -> None:
        """Take the samples that are due at a time."""
        second = int(now_s)
        if second == self._recent.last_s:
            return
        coarse_s = second - second % COARSE_STEP_S
        if coarse_s != self._coarse.last_s:
            self._disk_used = self._read_disk_used()
        totals = self._totals(now_s)
        self._recent.add_sample(second, totals)
        if coarse_s != self._coarse.last_s:
            self._coarse.add_sample(coarse_s, totals)
        if self.store.begin_round(second):
            for code, count in self._node.counters.traffic.errors.items():
                self.store.add_sample(SeriesKey("error", code.name), [count])
            await self._sample_topics()
            await self._sample_groups()
            await self._sample_share_groups()
            self.store.end_round()

    def sample_at(self, key: SeriesKey, at_s: int) -> list[float]:
        """Return a sample; it is empty if there is none."""
        if key != NODE:
            return self.store.sample_at(key, at_s)
        return self._recent.sample_at(at_s) or self._coarse.sample_at(at_s)

    def _read_disk_used(self) -> float:
        try:
            return 1 - self._node.disk.free_bytes() / max(self._node.disk.total_bytes(), 1)
        except OSError:
            # The chart shows a gap. The parts that write to the disk report its failure.
            return UNKNOWN

    def _totals(self, now_s: float) -> list[float]:
        counters = self._node.counters
        topics = (counters.traffic.others, *counters.traffic.topics.values())
        traffic = [sum(map(attrgetter(name), topics)) for name in TRAFFIC]
        acks = counters.requests.writes.buckets
        buckets = [sum(acks[: FIRST_BUCKET + 1]), *acks[FIRST_BUCKET + 1 : LAST_BUCKET], sum(acks[LAST_BUCKET:])]
        connections = sum(listener.connections for listener in self._node.listeners)
        return [*traffic, now_s, time.process_time(), connections, self._disk_used, *buckets]

    async def _sample_topics(self) -> None:
        rows: dict[str, list[float]] = {}
        # A deleted topic gets no more samples, so all that it has ever counted would look like recent traffic.
        self._node.counters.traffic.retain_topics(self._node.metadata.image.topics_by_name)
        traffic, unused = self._node.counters.traffic.topics, TopicCounters()
        async for partition in in_slices(list(self._node.replicas.partitions.values())):
            row = rows.get(partition.topic)
            if row is None:
                row = rows[partition.topic] = [
                    *read_traffic(traffic.get(partition.topic, unused)),
                    0,
                    *self._unknown(partition.topic),
                ]
            if TOPIC_HIGH_WATERMARKS + partition.identity.partition < len(row):
                row[TOPIC_HIGH_WATERMARKS + partition.identity.partition] = partition.high_watermark
            if isinstance(partition.role, LeaderState):
                row[TOPIC_SIZE] += partition.log.size_bytes
        # Consume and Pull also deliver topics of which this node has no replica.
        async for topic, counters in in_slices(list(traffic.items())):
            if topic not in rows and (high_watermarks := self._unknown(topic)):
                rows[topic] = [*read_traffic(counters), 0, *high_watermarks]
        async for topic, row in in_slices(rows.items()):
            self.store.add_sample(SeriesKey("topic", topic), row)

    async def _sample_groups(self) -> None:
        async for coordinator, group in in_slices(coordinated_groups(self._node.coordinators.shards()), 20):
            if len(group) > GROUP_NAME_MAX:
                continue
            rows: dict[str, list[float]] = {}
            async for (topic, partition), committed in in_slices(list(coordinator.offsets.of(group).items())):
                row = rows.get(topic) or rows.setdefault(topic, self._unknown(topic))
                if 0 <= partition < len(row):
                    row[partition] = committed.offset
            async for topic, row in in_slices(rows.items()):
                if row:
                    self.store.add_sample(SeriesKey("offsets", topic, group), row)

    async def _sample_share_groups(self) -> None:
        rows: dict[SeriesKey, list[float]] = {}
        async for group, position in self._node.reporter.share_positions():
            if len(group) <= GROUP_NAME_MAX:
                key = SeriesKey("offsets", position.topic, group)
                row = rows.get(key) or rows.setdefault(key, self._unknown(position.topic))
                if position.partition < len(row):
                    row[position.partition] = position.progress
        async for key, row in in_slices(rows.items()):
            if row:
                self.store.add_sample(key, row)

    def _unknown(self, topic: str) -> list[float]:
        topic_image = self._node.metadata.image.topic(topic)
        return [] if topic_image is None else [UNKNOWN] * len(topic_image.partitions)
