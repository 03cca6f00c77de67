"""SDK producers on simulated brokers, under faults: the guarantees of `send`.

No acknowledged record is lost, none is appended twice, the records of a partition are in its log in the order of
`send`, and every future completes.
"""

import asyncio
import random
from collections.abc import Sequence
from typing import NamedTuple

from ottla.client.batches import Delivery
from ottla.client.channels import CHANNELS
from ottla.client.errors import ClientError
from ottla.client.producer import Producer
from ottla.lab.schedules import TOPIC, ScheduledFault, inject_faults, random_faults
from ottla.lab.sim_channels import CLIENT, SimChannels
from ottla.lab.sim_cluster import SimCluster
from tests.simulation.scenario import check_end, peace
from tests.simulation.workload import History, create_topic

PARTITIONS = 2
PRODUCERS = 3
SLACK_S = 3.0
"""How long after its delivery timeout a record may fail, because the producer checks only periodically."""


class Sent(NamedTuple):
    """A record that was handed to `send`."""

    partition: int
    value: str
    delivery: Delivery


class SdkProducer:
    """A program that sends records with one producer after the other."""

    def __init__(self, cluster: SimCluster, history: History, number: int) -> None:
        self._cluster = cluster
        self._history = history
        self._number = number
        self._rng = cluster.stream(f"SDK producer {number}")
        self.acked = 0
        self.failed = 0

    async def run(self, stop: asyncio.Event) -> None:
        """Send until `stop` is set. Raises AssertionError for a future that never completes."""
        lives = 0
        while not stop.is_set():
            lives += 1
            await self._live(f"{self._number}.{lives}", stop)

    async def _live(self, name: str, stop: asyncio.Event) -> None:
        rng = self._rng
        delivery_timeout_s = rng.choice((0.5, 3.0, 120.0))
        producer = Producer(
            [node.address for node in self._cluster.nodes],
            linger_ms=rng.choice((0, 2, 20)),
            batch_size=rng.choice((100, 1000, 100_000)),
            delivery_timeout_s=delivery_timeout_s,
            request_timeout_s=rng.choice((0.3, 2.0, 30.0)),
            rng=random.Random(rng.random()),
        )
        await producer.start()
        sent = await self._send(producer, name, rng.randint(20, 500), stop)
        try:
            async with asyncio.timeout(delivery_timeout_s + SLACK_S):
                await producer.stop()
        except TimeoutError:
            raise AssertionError(
                f"producer {name}: some of {len(sent)} futures have not ended {SLACK_S:g} s after the delivery timeout"
            ) from None
        self._judge(sent)

    async def _send(self, producer: Producer, name: str, count: int, stop: asyncio.Event) -> Sequence[Sent]:
        sent: list[Sent] = []
        pause_s = self._rng.choice((0.01, 0.03, 0.1))
        for number in range(count):
            if stop.is_set():
                break
            partition, value = self._rng.randrange(PARTITIONS), f"{name}/{number}"
            delivery = await producer.send(
                TOPIC, value.encode(), partition=partition, timestamp_ms=self._cluster.wall_ms()
            )
            sent.append(Sent(partition, value, delivery))
            if self._rng.random() < 0.5:
                await asyncio.sleep(self._rng.uniform(0, pause_s))
        return sent

    def _judge(self, sent: Sequence[Sent]) -> None:
        for partition, value, delivery in sent:
            assert delivery.done(), f"the future of {value} has not ended"
            error = delivery.exception()
            if error is None:
                self._history.note_ack(partition, value, delivery.result().offset)
                self.acked += 1
            else:
                assert isinstance(error, ClientError), error
                self.failed += 1


async def cut_clients_off(cluster: SimCluster, stop: asyncio.Event) -> None:
    """Cut the links between the clients and single nodes for a while, in one direction or both."""
    rng = cluster.stream("ways of clients")
    while not stop.is_set():
        await asyncio.sleep(rng.expovariate(0.7))
        node_id = rng.choice(cluster.nodes).node_id
        ways = rng.choice(([(CLIENT, node_id)], [(node_id, CLIENT)], [(CLIENT, node_id), (node_id, CLIENT)]))
        for way in ways:
            cluster.cut(*way)
        await asyncio.sleep(rng.choice((0.1, 1.0, 4.0)) * rng.random())
        for way in ways:
            cluster.heal(*way)


async def run_producers(
    seed: int, faults: Sequence[ScheduledFault] | None = None, *, seconds: float = 6.0
) -> tuple[int, int]:
    """Run the scenario. By default, `faults` are drawn from the seed. Returns how many records were acknowledged, and
    how many failed. Raises AssertionError for a broken guarantee.
    """
    cluster = SimCluster(seed, 3)
    history = History()
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), PARTITIONS, min_isr=2)
    CHANNELS.set(SimChannels(cluster))
    stop = asyncio.Event()
    schedule = random_faults(cluster, seconds) if faults is None else faults
    producers = [SdkProducer(cluster, history, number) for number in range(PRODUCERS)]
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(cut_clients_off(cluster, stop))
        for each in producers:
            tasks.create_task(each.run(stop))
        await inject_faults(cluster, schedule, seconds)
        await peace(cluster, PARTITIONS)
        stop.set()
    await check_end(cluster, history, PARTITIONS)
    await cluster.stop()
    return sum(each.acked for each in producers), sum(each.failed for each in producers)
