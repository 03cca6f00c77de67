"""Samples this node: its totals once a second, and its topics and groups at the step of the `SeriesStore`.

A sample is a flat row of numbers, because a series stores it in an array. The columns depend on the kind of the series:

    node      TRAFFIC, then `NodeColumn`
    topic     TRAFFIC, then `TopicColumn`
    offsets   a group's progress in each partition of one topic
    error     how often clients have got one error code
"""

import asyncio
import time
from dataclasses import dataclass
from enum import IntEnum
from operator import attrgetter

from ottla.cluster.console.history.observed_node import ObservedNode
from ottla.cluster.console.history.series import HOUR_S, UNKNOWN, SampleSeries, SeriesKey, SeriesStore
from ottla.cluster.counters import TopicCounters
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.metrics.reports import coordinated_groups
from ottla.cluster.replication.partition_state import LeaderState
from ottla.common.node_log import get_logger
from ottla.retries.core.partition_work import finished_count

log = get_logger("console")

RECENT_S = 330
"""How long the node's totals are kept for each second. Older ones are kept for every COARSE_STEP_S."""
COARSE_STEP_S = 5
SAMPLE_DELAY_MS = 5
"""A sample is taken this long after the full second, in case the timer fires early."""
FAILURE_PAUSE_S = 60.0
FIRST_BUCKET, LAST_BUCKET = 14, 35
"""The buckets of `Durations` that get a column: 16 microseconds to 34 seconds. These two include all beyond them."""
TRAFFIC = ("records_in", "records_out", "bytes_in", "bytes_out")
"""The first columns of the node's samples and of a topic's."""
GROUP_NAME_MAX = 255
"""A group with a longer name has no history."""
NODE = SeriesKey("node")

read_traffic = attrgetter(*TRAFFIC)


class NodeColumn(IntEnum):
    """The columns of the node's samples after TRAFFIC."""

    TIME_S = 4
    CPU_S = 5
    CONNECTIONS = 6
    DISK_USED = 7
    """A fraction of the disk's size."""
    ACKS = 8
    """The first of the columns for the latency of acknowledgements, one for each bucket."""


class TopicColumn(IntEnum):
    """The columns of a topic's samples after TRAFFIC."""

    SIZE = 4
    """The bytes of the logs that this node leads."""
    HIGH_WATERMARKS = 5
    """The first of the columns for the high watermarks, one for each partition."""


@dataclass(slots=True)
class _TopicSample:
    traffic: tuple[int, ...]
    high_watermarks: list[float]
    size_bytes: int = 0

    def as_row(self) -> list[float]:
        return [*self.traffic, self.size_bytes, *self.high_watermarks]


class NodeSampler:
    """Keeps the last hour of this node, for the console's charts.

    Followers sample their high watermarks, too, so that a partition's history outlives its leader.
    """

    def __init__(self, node: ObservedNode) -> None:
        self._node = node
        self.store = SeriesStore()
        self.started_ms = node.clock.wall_ms()
        node.counters.traffic.clients.advance_time(node.clock.now_s())
        self._recent = SampleSeries(RECENT_S)
        self._coarse = SampleSeries(HOUR_S)
        self._disk_used = UNKNOWN

    async def run_sampler(self) -> None:
        """Sample until cancelled, just after each full second, so that the samples of all nodes can be joined."""
        while True:
            until_full_second_ms = 1000 - self._node.clock.wall_ms() % 1000
            await asyncio.sleep((until_full_second_ms + SAMPLE_DELAY_MS) / 1000)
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
        self._node.counters.traffic.clients.advance_time(self._node.clock.now_s())
        coarse_s = second - second % COARSE_STEP_S
        is_coarse_due = coarse_s != self._coarse.last_s
        if is_coarse_due:
            self._disk_used = self._read_disk_used()
        totals = self._totals(now_s)
        self._recent.add_sample(second, totals)
        if is_coarse_due:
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

    def progress_at(self, topic: str, group: str, at_s: int) -> list[float]:
        """Return a group's earlier progress by partition."""
        return self.sample_at(SeriesKey("offsets", topic, group), at_s)

    def high_watermarks_at(self, topic: str, at_s: int) -> list[float]:
        """Return a topic's earlier high watermarks by partition."""
        return self.sample_at(SeriesKey("topic", topic), at_s)[TopicColumn.HIGH_WATERMARKS :]

    def _read_disk_used(self) -> float:
        try:
            return 1 - self._node.disk.free_bytes() / max(self._node.disk.total_bytes(), 1)
        except OSError:
            # The chart shows a gap. The parts that write to the disk report its failure.
            return UNKNOWN

    def _totals(self, now_s: float) -> list[float]:
        """Return the node's sample."""
        counters = self._node.counters
        topics = (counters.traffic.others, *counters.traffic.topics.values())
        traffic = [sum(map(attrgetter(name), topics)) for name in TRAFFIC]
        acks = counters.requests.writes.buckets
        fastest, slowest = sum(acks[: FIRST_BUCKET + 1]), sum(acks[LAST_BUCKET:])
        buckets = [fastest, *acks[FIRST_BUCKET + 1 : LAST_BUCKET], slowest]
        connections = sum(listener.connections for listener in self._node.listeners)
        return [*traffic, now_s, time.process_time(), connections, self._disk_used, *buckets]

    async def _sample_topics(self) -> None:
        samples: dict[str, _TopicSample] = {}
        # A deleted topic gets no more samples, so all that it has ever counted would look like recent traffic.
        self._node.counters.traffic.retain_topics(self._node.metadata.image.topics_by_name)
        traffic, no_traffic = self._node.counters.traffic.topics, TopicCounters()
        async for partition in in_slices(list(self._node.replicas.partitions.values())):
            topic, number = partition.topic, partition.identity.partition
            if topic not in samples:
                counters = traffic.get(topic, no_traffic)
                samples[topic] = _TopicSample(read_traffic(counters), self._unknown_offsets(topic))
            sample = samples[topic]
            if number < len(sample.high_watermarks):
                sample.high_watermarks[number] = partition.high_watermark
            if isinstance(partition.role, LeaderState):
                sample.size_bytes += partition.log.size_bytes
        # Consume and Pull also deliver topics of which this node has no replica.
        async for topic, counters in in_slices(list(traffic.items())):
            if topic not in samples and (high_watermarks := self._unknown_offsets(topic)):
                samples[topic] = _TopicSample(read_traffic(counters), high_watermarks)
        async for topic, sample in in_slices(samples.items()):
            self.store.add_sample(SeriesKey("topic", topic), sample.as_row())

    async def _sample_groups(self) -> None:
        async for coordinator, group in in_slices(coordinated_groups(self._node.coordinators.shards())):
            if len(group) > GROUP_NAME_MAX:
                continue
            rows: dict[str, list[float]] = {}
            async for (topic, partition), committed in in_slices(list(coordinator.offsets.of(group).items())):
                if topic not in rows:
                    rows[topic] = self._unknown_offsets(topic)
                row = rows[topic]
                if 0 <= partition < len(row):
                    row[partition] = committed.offset + finished_count(committed.offset, committed.metadata)
            async for topic, row in in_slices(rows.items()):
                if row:
                    self.store.add_sample(SeriesKey("offsets", topic, group), row)

    async def _sample_share_groups(self) -> None:
        rows: dict[SeriesKey, list[float]] = {}
        async for group, position in self._node.reporter.share_positions():
            if len(group) <= GROUP_NAME_MAX:
                key = SeriesKey("offsets", position.topic, group)
                if key not in rows:
                    rows[key] = self._unknown_offsets(position.topic)
                row = rows[key]
                if position.partition < len(row):
                    row[position.partition] = position.progress
        async for key, row in in_slices(rows.items()):
            if row:
                self.store.add_sample(key, row)

    def _unknown_offsets(self, topic: str) -> list[float]:
        """Return UNKNOWN for each partition of a topic. The list is empty if the topic does not exist."""
        topic_image = self._node.metadata.image.topic(topic)
        return [] if topic_image is None else [UNKNOWN] * len(topic_image.partitions)
