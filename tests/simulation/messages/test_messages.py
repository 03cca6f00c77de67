"""MessagingService on whole brokers: published once, delivered until acknowledged, in the order of each key."""

import asyncio
import sys
from typing import Any

import pytest

from ottla.cluster.messaging.consumers import consumer_registry
from ottla.cluster.settings import memory_shares
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.simulator.cluster import until
from ottla.simulator.loop import simulate
from ottla.test_cluster.faults import CutLinks, both_ways
from tests.simulation.brokers import create_topic, equal_logs
from tests.simulation.chaos import ChaosCluster, random_faults
from tests.simulation.groups import create_offsets_topic
from tests.simulation.messages.clients import Journal, Line, Publisher, Worker, look_on, subscribe
from tests.support.callers import ANYBODY
from tests.support.listeners import consume_handler
from tests.support.seeds import seeds
from tests.support.small_cluster import SETTLE_S, small_cluster

PARTITIONS = 2
CHUNK = 5


class Bugs:
    """Replaces the logger and raises logged exceptions, so that a consumer that dies of a bug is noticed."""

    def __getattr__(self, name: str) -> object:
        return self._exception if name == "exception" else self._nothing

    def _nothing(self, *_: object, **__: object) -> None:
        pass

    def _exception(self, event: str, **_: object) -> None:
        raise AssertionError(event) from sys.exc_info()[1]


@pytest.fixture(autouse=True)
def _loud_bugs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(consumer_registry, "log", Bugs())


async def scenario(seed: int) -> Journal:
    """Run publishers and workers under random faults."""
    chaos = ChaosCluster(random_faults(seed, 6))
    journal, stop, enough = Journal(), asyncio.Event(), asyncio.Event()
    async with chaos.running() as cluster:
        await create_topic(cluster, cluster.stream("admin"), PARTITIONS, min_isr=2)
        await create_offsets_topic(cluster)
        async with asyncio.TaskGroup() as tasks:
            publishers = [tasks.create_task(Publisher(cluster, journal, keys).run(enough)) for keys in ("abc", "de")]
            workers = [Worker(cluster, journal, name) for name in ("one", "two", "three")]
            for worker in workers:
                tasks.create_task(worker.run(stop))
            await chaos.inject_faults()
            for worker in workers:
                worker.calm = True
            enough.set()
            await asyncio.wait(publishers)
            await until(lambda: journal.published <= journal.settled, SETTLE_S, "the end of all records (M4)")
            stop.set()
        logs = await equal_logs(cluster, PARTITIONS)
        assert sum(map(len, logs)) == len(journal.published) > 0, "not each request stands in the log once (M1)"
    return journal


@pytest.mark.level("ci")
@pytest.mark.parametrize("first", seeds(40, step=CHUNK))
def test_messages_survive_random_faults(first: int, monkeypatch: pytest.MonkeyPatch) -> None:
    if first // CHUNK % 2 == 0:
        # A few records use up this budget.
        monkeypatch.setattr(memory_shares, "DEFAULT_CONSUMER_BYTES", 8000)
    # A seed with few records may have no confirmed acknowledgment, so only the sum is checked.
    assert sum(len(simulate(scenario(seed)).kept) for seed in range(first, first + CHUNK))


@pytest.mark.level("ci")
def test_when_the_asked_node_dies_its_worker_goes_on_in_a_third_of_a_second() -> None:
    """In virtual time, including the worker's own pause of up to 0.1 s. The group does not wait for the old member."""

    async def run(seed: int) -> float:
        cluster = await small_cluster(seed)
        journal, stop = Journal(), asyncio.Event()
        loop = asyncio.get_running_loop()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(Publisher(cluster, journal, "abcdef").run(stop))
            worker = Worker(cluster, journal, "one")
            worker.calm = True
            tasks.create_task(worker.run(stop))
            await until(lambda: journal.delivered > 20, SETTLE_S, "the first records")
            before, died_s = journal.delivered, loop.time()
            await cluster.node(worker.at).kill()
            await until(lambda: journal.delivered > before, SETTLE_S, "the next record")
            took_s = loop.time() - died_s
            stop.set()
        await cluster.stop()
        return took_s

    took = [simulate(run(seed)) for seed in range(9)]
    assert sorted(took)[4] < 0.35, took


@pytest.mark.virtual_time
async def test_a_killed_node_does_not_wait_for_outstanding_acks() -> None:
    cluster = await small_cluster(1)
    journal = Journal()
    await Publisher(cluster, journal, "a").publish("a", 1)
    broker = cluster.brokers()[0]
    line: Any = Line(cluster.stream("client"), journal)
    line.say(subscribe(1))
    listener = consume_handler(broker)
    serving = asyncio.get_running_loop().create_task(listener.serve(ANYBODY, line))
    while not (await line.hear()).records:
        pass
    await cluster.node(broker.node_id).kill()
    serving.cancel()
    await asyncio.wait((serving,))
    await cluster.stop()


def test_a_half_closed_stream_gets_records_while_its_group_has_no_coordinator() -> None:
    """The stream stays open for longer than the idle time after which a half-closed stream normally ends."""

    async def run() -> list[tuple[str, int]]:
        cluster = await small_cluster(1)
        journal = Journal()
        await Publisher(cluster, journal, "a").publish("a", 1)
        image = cluster.brokers()[0].image
        coordinator = image.partition(OFFSETS_TOPIC, 0)
        await CutLinks(cluster, both_ways(coordinator.leader, cluster.ids)).inject()
        (asked, *_) = (each for each in cluster.brokers() if each.node_id != coordinator.leader)
        found = await look_on(cluster, journal, asked)
        await cluster.stop()
        return found

    assert simulate(run()) == [("a", 1)]
