"""The lab's load: a producer at a fixed rate, which measures what a client notices of a fault."""

import asyncio
import statistics
from collections.abc import AsyncGenerator, Sequence
from contextlib import suppress
from functools import partial

from ottla.client.admin import Admin
from ottla.client.batches import Delivery
from ottla.client.errors import suppress_codes
from ottla.client.maintenance.shared_hosts import hosts_of
from ottla.client.producer import Producer
from ottla.cluster.console.lab.load_messages import LOAD_TOPIC, LoadRequest, LoadSample
from ottla.cluster.console.routes import route
from ottla.cluster.security.caller import Caller
from ottla.common.clock import wall_ms
from ottla.errors import ErrorCode
from ottla.kraft.metadata.errors import PolicyViolationError

SAMPLE_S = 0.25
TICK_S = 0.01
LOADS_MAX = 2
WAITING_MAX = 50_000
"""While this many records wait for their acknowledgements, the load skips records."""
PARTITIONS_PER_NODE = 2
VALUE = b'{"source": "the load of the Ottla lab"}'
TOPIC_CONFIGS = {"retention.ms": "600000", "segment.ms": "60000"}


class LoadMeter:
    """Counts the records of a load, and measures latencies and gaps. Times are monotonic seconds."""

    def __init__(self, partitions: int, now_s: float) -> None:
        self._waiting = [0] * partitions
        self._progress_s = [now_s] * partitions
        self._latencies_s: list[float] = []
        self._acknowledged = self._failed = 0
        self._longest_gap_s = 0.0
        self.sampled_s = now_s

    @property
    def waiting(self) -> int:
        """The number of records without an outcome."""
        return sum(self._waiting)

    def count_sent(self, partition: int, now_s: float) -> None:
        """Count a record that was passed to the producer."""
        if not self._waiting[partition]:
            self._progress_s[partition] = now_s
        self._waiting[partition] += 1

    def count_outcome(self, partition: int, sent_s: float, now_s: float, *, is_acknowledged: bool) -> None:
        """Count a record that was acknowledged or has failed."""
        self._waiting[partition] -= 1
        self._longest_gap_s = max(self._longest_gap_s, now_s - self._progress_s[partition])
        if is_acknowledged:
            self._acknowledged += 1
            self._latencies_s.append(now_s - sent_s)
            self._progress_s[partition] = now_s
        else:
            self._failed += 1

    def take_sample(self, now_s: float, time_ms: int) -> LoadSample:
        """Return the sample since the previous one. Its longest gap includes one that still lasts."""
        latencies, self._latencies_s = self._latencies_s, []
        interval_s, self.sampled_s = now_s - self.sampled_s, now_s
        open_gaps = [now_s - since_s for since_s, count in zip(self._progress_s, self._waiting, strict=True) if count]
        return LoadSample(
            time_ms=time_ms,
            acks_per_s=round(len(latencies) / interval_s, 1),
            latency_median_ms=round(1000 * statistics.median(latencies), 1) if latencies else None,
            latency_max_ms=round(1000 * max(latencies), 1) if latencies else None,
            acknowledged=self._acknowledged,
            waiting=self.waiting,
            failed=self._failed,
            longest_gap_ms=round(1000 * max([self._longest_gap_s, *open_gaps]), 1),
        )


class LabLoads:
    """Runs loads. The node has a route with the same path, which checks `lab.enable` and the rights first."""

    def __init__(self, bootstrap: Sequence[str]) -> None:
        self._bootstrap = bootstrap
        self._running = 0

    @route("POST", "/lab/load")
    async def run_load(self, _caller: Caller, request: LoadRequest) -> AsyncGenerator[LoadSample]:
        """Produce to the topic `ottla-lab` and report four times a second, until the time is over or the request ends.

        The caller also needs the rights to create and write that topic.
        """
        if self._running >= LOADS_MAX:
            raise PolicyViolationError(f"this node already runs {LOADS_MAX} loads: stop one in its browser tab")
        self._running += 1
        try:
            await self._create_topic()
            producer = await Producer(self._bootstrap, linger_ms=0, delivery_timeout_s=60).start()
            try:
                load = _PacedLoad(producer, await producer.partitions_for(LOAD_TOPIC), request.rate)
                while load.elapsed_s < request.duration_s:
                    yield await load.send_until_sample()
            finally:
                producer.unreported.end()
                # Waiting records are given up: the cluster may be down.
                with suppress(TimeoutError):
                    async with asyncio.timeout(SAMPLE_S):
                        await producer.stop()
        finally:
            self._running -= 1

    async def _create_topic(self) -> None:
        async with Admin(self._bootstrap) as admin:
            if any(topic.name == LOAD_TOPIC for topic in await admin.topics()):
                return
            nodes = len(self._bootstrap)
            brokers = (await admin.describe_cluster()).brokers
            hosts = hosts_of(brokers).count(broker.node_id for broker in brokers)
            with suppress_codes(ErrorCode.TOPIC_ALREADY_EXISTS):
                await admin.create_topic(
                    LOAD_TOPIC,
                    partitions=PARTITIONS_PER_NODE * nodes,
                    replication_factor=min(nodes, hosts, 3),
                    configs=TOPIC_CONFIGS,
                )


class _PacedLoad:
    """Sends records to all partitions in turn, whether or not the earlier ones are acknowledged."""

    def __init__(self, producer: Producer, partitions: int, rate: int) -> None:
        self._producer = producer
        self._partitions = partitions
        self._rate = rate
        self._now_s = asyncio.get_running_loop().time
        self._began_s = self._now_s()
        self._meter = LoadMeter(partitions, self._began_s)
        self._count = 0

    @property
    def elapsed_s(self) -> float:
        return self._now_s() - self._began_s

    async def send_until_sample(self) -> LoadSample:
        while self._now_s() - self._meter.sampled_s < SAMPLE_S:
            due = int(self.elapsed_s * self._rate)
            # A worker that was held up does not send more than a second's records at once.
            for number in range(max(self._count, due - self._rate), due):
                if self._meter.waiting < WAITING_MAX:
                    await self._send_record(number % self._partitions)
            self._count = due
            await asyncio.sleep(TICK_S)
        return self._meter.take_sample(self._now_s(), wall_ms())

    async def _send_record(self, partition: int) -> None:
        sent_s = self._now_s()
        delivery = await self._producer.send(LOAD_TOPIC, VALUE, partition=partition)
        self._meter.count_sent(partition, sent_s)
        delivery.batch.done.add_done_callback(partial(self._note_outcome, partition, sent_s, delivery))

    def _note_outcome(self, partition: int, sent_s: float, delivery: Delivery, _done: object) -> None:
        self._meter.count_outcome(partition, sent_s, self._now_s(), is_acknowledged=delivery.exception() is None)
