"""SDK producers on simulated brokers, under faults: the guarantees of `send`.

No acknowledged record is lost, none is appended twice, the records of a partition are in its log in the order of
`send`, and every future completes.
"""

import asyncio
import random
from collections.abc import Sequence
from typing import NamedTuple

from ottla.client.batches import Delivery
from ottla.client.errors import ClientError
from ottla.client.producer import Producer
from ottla.simulator.channels import CLIENT
from ottla.simulator.cluster import SimCluster
from tests.simulation.brokers import TOPIC, create_topic, equal_logs
from tests.simulation.chaos import ChaosCluster, random_faults

PARTITIONS = 2
PRODUCERS = 3
SLOW_S = (0.0002, 0.12)
SLACK_S = 3.0
"""How long after its delivery timeout a record may fail, because the producer checks only periodically."""


class Sent(NamedTuple):
    """A record that was handed to `send`."""

    partition: int
    value: str
    delivery: Delivery


class SdkProducer:
    """A program that sends records with one producer after the other."""

    def __init__(self, cluster: SimCluster, number: int) -> None:
        self._cluster = cluster
        self._number = number
        self._rng = cluster.stream(f"SDK producer {number}")
        self.acked: list[Sent] = []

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
        for record in sent:
            assert record.delivery.done(), f"the future of {record.value} has not ended"
            error = record.delivery.exception()
            assert error is None or isinstance(error, ClientError), error
            if error is None:
                self.acked.append(record)


async def cut_clients_off(cluster: SimCluster, stop: asyncio.Event) -> None:
    """Cut the links between the clients and single nodes for a while, in one direction or both.

    Meanwhile, any connection may break or be slow.
    """
    rng = cluster.stream("ways of clients")
    network, usual_s = cluster.network, cluster.network.delay_s
    while not stop.is_set():
        await asyncio.sleep(rng.expovariate(0.7))
        network.break_chance, network.delay_s = rng.choice(((0, usual_s), (0.01, usual_s), (0, SLOW_S)))
        node_id = rng.choice(cluster.nodes).node_id
        ways = rng.choice(([(CLIENT, node_id)], [(node_id, CLIENT)], [(CLIENT, node_id), (node_id, CLIENT)]))
        for way in ways:
            cluster.cut(*way)
        await asyncio.sleep(rng.choice((0.1, 1.0, 4.0)) * rng.random())
        for way in ways:
            cluster.heal(*way)
        network.break_chance, network.delay_s = 0, usual_s


async def run_producers(seed: int) -> str:
    """Run producers under random faults. Returns the network's trace. Raises AssertionError."""
    chaos, stop = ChaosCluster(random_faults(seed, 5)), asyncio.Event()
    async with chaos.running() as cluster:
        await create_topic(cluster, cluster.stream("admin"), PARTITIONS, min_isr=2)
        producers = [SdkProducer(cluster, number) for number in range(PRODUCERS)]
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(cut_clients_off(cluster, stop))
            for producer in producers:
                tasks.create_task(producer.run(stop))
            await chaos.inject_faults()
            stop.set()
        _check(await equal_logs(cluster, PARTITIONS), [record for producer in producers for record in producer.acked])
    return cluster.network.trace


def _check(logs: Sequence[dict[int, str]], acked: Sequence[Sent]) -> None:
    """Unlike the checkers of chaos tests, this also requires the order of records whose delivery has timed out."""
    assert acked
    for partition, value, delivery in acked:
        assert logs[partition].get(delivery.result().offset) == value, f"acknowledged {value} is lost"
    for log in logs:
        latest: dict[str, int] = {}
        for value in log.values():
            producer, number = value.split("/")
            assert int(number) > latest.get(producer, -1), f"{value} is duplicated or out of order"
            latest[producer] = int(number)
