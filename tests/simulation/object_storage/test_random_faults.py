"""Clients, retention, restore points and garbage collection under faults of nodes and of the store, and then restores.

1. Every acknowledged record within retention can be read, exactly as it was written.
2. A restore has every record that was acknowledged before its restore point, and a cause for every effect.
3. A restore has all of a transaction or nothing, and nothing of an aborted one.
"""

import asyncio
from collections import defaultdict
from contextlib import suppress
from itertools import count

import pytest

from ottla.cluster.object_storage.backups import garbage_collection, restore_points
from ottla.cluster.object_storage.keys import RestorePoint
from ottla.cluster.object_storage.leaders.cuts import LeaderCuts
from ottla.cluster.object_storage.messages import CutStep
from ottla.cluster.services.offsets import OffsetQuery
from ottla.concurrency import run_until_first_ends
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.requests import ElectLeaders
from ottla.lab.sim_cluster import until
from ottla.records.stream import decode_batches
from tests.seeds import seeds
from tests.simulation.brokers import TOPIC
from tests.simulation.object_storage.backed_up import (
    COMPACTED,
    LIMIT_S,
    SMALL_SEGMENTS,
    TIERED,
    URL,
    BackedUpCluster,
    backed_up_cluster,
)
from tests.simulation.transactions.clients import RawProducer, retried, simulated

FAULTS = 4
RETENTION, RETAINED_MIN = {"retention.bytes": "3000"}, 3000 // 80
TRIMMED = {"tiered": TIERED | RETENTION, "local": SMALL_SEGMENTS | RETENTION}
RETRY_LOG, DEAD_LETTERS = "g.t.retry-log", "g.dead-letters"
TOPICS = TRIMMED | {"compacted": COMPACTED, "output": {}, RETRY_LOG: {}, DEAD_LETTERS: {}}


class Clients:
    def __init__(self, cluster: BackedUpCluster) -> None:
        self.cluster, self.rng = cluster, cluster.stream("clients")
        self.acknowledged = defaultdict[str, dict[int, tuple[str, int]]](dict)
        """By topic and offset: the value, and the time of the acknowledgement."""
        self.deleted = dict.fromkeys(TOPICS, 0)
        self.commits: dict[str, float] = {}
        """When each commit was acknowledged."""

    async def run(self) -> None:
        await run_until_first_ends(
            *map(self._produce, TRIMMED), self._read_and_delete(), self._update_keys(), self._retry(), self._transact()
        )

    async def _write(self, topic: str, value: object, key: str = "k") -> None:
        offset = await self.cluster.write(value, key=key, topic=topic)
        assert offset not in self.acknowledged[topic]
        self.acknowledged[topic][offset] = str(value), self.cluster.wall_ms()

    async def _pause(self, at_most_s: float) -> None:
        await asyncio.sleep(self.rng.uniform(0, at_most_s))

    async def _produce(self, topic: str) -> None:
        for number in count():
            await self._write(topic, number)
            await self._pause(0.4)

    async def _update_keys(self) -> None:
        for number in count():
            await self._write("compacted", _value(number), _key(number))
            await self._pause(0.6)

    async def _retry(self) -> None:
        """Write in the order of a handler, a dead letter, its redrive, and the commit of an offset."""
        for number in count():
            for topic, value in (("output", 2), (DEAD_LETTERS, 1), (RETRY_LOG, 2), (DEAD_LETTERS, 2)):
                await self._write(topic, 2 * number + value)
            await self.cluster.commit_offset(2 * number + 2)
            await self._pause(1.0)

    async def _transact(self) -> None:
        for number in count():
            producer = await RawProducer(self.cluster, is_v2=True).init()
            for partition in (0, 1):
                await producer.send(str(number), partition)
                await self._pause(0.5)
            if commit := self.rng.random() < 0.7:
                self.commits[str(number)] = float("inf")
            await producer.end(commit=commit)
            if commit:
                self.commits[str(number)] = self.cluster.wall_ms()

    def _start_max(self, topic: str) -> int:
        replicas = (replica for broker in self.cluster.brokers() for replica in broker.replicas.partitions.values())
        ends = [replica.log.log_end_offset for replica in replicas if replica.topic == topic]
        if topic in TRIMMED:
            self.deleted[topic] = max(self.deleted[topic], max(ends, default=0) - RETAINED_MIN)
        return self.deleted[topic]

    async def _read_and_delete(self) -> None:
        while True:
            await self._pause(0.5)
            topic = self.rng.choice(list(TRIMMED))
            if not (acknowledged := self.acknowledged[topic]):
                continue
            offset = self.rng.choice(list(acknowledged))
            if self.rng.random() < 0.05:
                self.deleted[topic] = max(self.deleted[topic], offset)
                with suppress(OttlaError, TimeoutError):
                    await asyncio.wait_for(self.cluster.delete_before(offset, topic), 2)
            try:
                batches = (await self.cluster.fetch_once(offset, topic)).batches
            except OttlaError as error:
                if error.code == ErrorCode.OFFSET_OUT_OF_RANGE and offset >= self._start_max(topic):
                    raise
            else:
                assert not batches or next(decode_batches(batches)).value == acknowledged[offset][0].encode()

    async def check(self, cluster: BackedUpCluster, time_ms: int) -> None:
        """Check a cluster that must have everything from before a time."""
        last = {}
        for topic in sorted(TOPICS.keys() - {"compacted"}):
            values = await cluster.read(topic)
            start = await cluster.offset_of(OffsetQuery.EARLIEST, topic=topic)
            assert start <= self._start_max(topic)
            for offset, (value, acknowledged_ms) in self.acknowledged[topic].items():
                if offset in values or (offset >= start and acknowledged_ms < time_ms):
                    assert values.get(offset) == value, (topic, offset)
            last[topic] = max(map(int, values.values()), default=0)
        assert (await cluster.offset() or 0) <= last[RETRY_LOG] <= last["output"]
        assert last[DEAD_LETTERS] <= last[RETRY_LOG] + 1
        assert (await cluster.offset() or 0) <= last[DEAD_LETTERS]
        assert last[RETRY_LOG] <= last[DEAD_LETTERS] + 1
        first, second = [list((await cluster.read(TOPIC, number)).values()) for number in (0, 1)]
        assert first == second
        assert {value for value, ms in self.commits.items() if ms < time_ms} <= set(first) <= self.commits.keys()
        await self._check_keys(cluster, time_ms)

    async def _check_keys(self, cluster: BackedUpCluster, time_ms: int) -> None:
        end, history = await cluster.offset_of(OffsetQuery.LATEST, topic="compacted"), self.acknowledged["compacted"]
        assert all(offset < end for offset, (_, acknowledged_ms) in history.items() if acknowledged_ms < time_ms)
        latest = {record.key: record.value for record in await cluster.records("compacted")}
        updates = sum(offset < end for offset in history)
        # The log may end with an attempt that was not acknowledged.
        states = ({_key(number): _value(number) for number in range(updates + more)} for more in (0, 1))
        assert {int(value) for value in latest.values() if value} in [set(state.values()) - {None} for state in states]


def _key(number: int) -> str:
    return str(number % 5 + number // 10)


def _value(number: int) -> int | None:
    return number if number % 3 else None


async def inject_fault(cluster: BackedUpCluster) -> None:
    rng, stores = cluster.rng, cluster.stores
    node, kind = rng.choice(cluster.nodes), rng.choice(("power", "disk", "pause", "outage", "election"))
    stores.failure_rate, stores.latency_s = rng.choice((0, 0.01, 0.1)), rng.choice((0.005, 0.05, 0.2))
    if kind in ("power", "disk"):
        await (node.cut_power() if kind == "power" else node.lose_folder())
    elif kind == "pause":
        cluster.pause(node.node_id)
    elif kind == "election":
        await cluster.change(ElectLeaders())
    stores.is_down = kind == "outage"
    await asyncio.sleep(rng.uniform(0.1, 3))
    stores.is_down, stores.failure_rate = False, 0
    cluster.resume(node.node_id)
    await cluster.start(node.node_id)
    await until(lambda: _is_in_sync(cluster), LIMIT_S, "all replicas")


def _is_in_sync(cluster: BackedUpCluster) -> bool:
    return cluster.is_whole() and all(len(state.isr) == 3 for _, _, state in cluster.broker.image.partitions())


async def inject_faults(cluster: BackedUpCluster) -> None:
    for _ in range(FAULTS):
        await asyncio.sleep(cluster.rng.uniform(0.5, 4))
        await inject_fault(cluster)
    await cluster.back_up()


async def check_restore(clients: Clients, point: RestorePoint, nodes: int) -> None:
    source, url = clients.cluster, clients.rng.choice((URL, "gs://other", ""))
    async with backed_up_cluster(nodes, seed=clients.rng.getrandbits(60), stores=source.stores, url=url) as cluster:
        await cluster.restore(cluster_id=point.cluster_id, at_ms=point.time_ms)
        if nodes > 1:
            await asyncio.sleep(clients.rng.uniform(0, 1.5))
            await inject_fault(cluster)
            source.stores.latency_s = 0.005
        if url and clients.rng.random() < 0.5:
            await cluster.until_independent()
        await clients.check(cluster, point.time_ms)


@pytest.mark.parametrize("seed", seeds(10))
@simulated
async def test_records_survive_faults_and_restores(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restore_points, "COLLECTION_INTERVAL_MS", 4000)
    monkeypatch.setattr(garbage_collection, "MIN_AGE_MS", 15_000)
    take_step = LeaderCuts.take_step

    async def take_step_late(cuts: LeaderCuts, step: CutStep) -> None:
        await asyncio.sleep(clients.rng.uniform(0, 0.4))
        await take_step(cuts, step)

    async with backed_up_cluster(3, seed=seed) as cluster:
        clients = Clients(cluster)
        monkeypatch.setattr(LeaderCuts, "take_step", take_step_late)
        await cluster.create(TIERED, partitions=2)
        await asyncio.gather(*(cluster.create(configs, topic) for topic, configs in TOPICS.items()))
        began_ms = cluster.wall_ms()
        await cluster.configure({"backup.interval.ms": "2000", "backup.retention.ms": "20000"}, None)
        await run_until_first_ends(clients.run(), inject_faults(cluster))
        cluster.stores.latency_s = 0.005
        await cluster.configure({"backup.interval.ms": "1000000", "backup.retention.ms": "1000000"}, None)
        await RawProducer(cluster, is_v2=True).init()
        await cluster.until_stable()
        await clients.check(cluster, cluster.wall_ms())
        points = await retried(lambda: cluster.broker.object_storage.runtime.catalog.restore_points(URL))
        points = [point for point in points if point.time_ms > began_ms]
        for point in points:
            assert not await cluster.verify(point)
    for nodes, point in zip((3, 1, 1), clients.rng.sample(points, len(points)), strict=False):
        await check_restore(clients, point, nodes)
