"""MessagingService on whole brokers: published once, delivered until acknowledged, in the order of each key."""

import asyncio
import itertools
import sys
from collections.abc import Sequence
from typing import Any

import pytest

from ottla.cluster.listeners.grpc.consume import GrpcConsume
from ottla.cluster.messaging.consumers import consumer_registry
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.lab.faults import Isolate
from ottla.lab.loop import simulate
from ottla.lab.schedules import ScheduledFault, inject_faults, random_faults
from ottla.lab.sim_cluster import SimCluster, until
from tests.callers import ANYBODY
from tests.seeds import seeds
from tests.simulation.groups import create_offsets_topic
from tests.simulation.messages.clients import Journal, Line, Publisher, Worker, look_on, subscribe
from tests.simulation.scenario import HEAL_S, peace, settled, whole_log
from tests.simulation.workload import create_topic

PARTITIONS = 2
CHUNK = 5
SETTLE_S = 120.0
REPLICATED = {"default.replication.factor": "3", "min.insync.replicas": "2"}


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


async def scenario(seed: int, faults: Sequence[ScheduledFault] | None = None, seconds: float = 8.0) -> Journal:
    """Run publishers and workers under faults, then heal the cluster."""
    cluster = SimCluster(seed)
    cluster.static |= REPLICATED
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), PARTITIONS, min_isr=2)
    await create_offsets_topic(cluster)
    journal, stop, enough = Journal(), asyncio.Event(), asyncio.Event()
    async with asyncio.TaskGroup() as tasks:
        publishers = [
            tasks.create_task(Publisher(cluster, journal, keys).run(enough)) for keys in (("a", "b", "c"), ("d", "e"))
        ]
        workers = [Worker(cluster, journal, name) for name in ("one", "two", "three")]
        for worker in workers:
            tasks.create_task(worker.run(stop))
        schedule = random_faults(cluster, seconds) if faults is None else faults
        await inject_faults(cluster, schedule, seconds)
        await peace(cluster, PARTITIONS)
        for worker in workers:
            worker.calm = True
        enough.set()
        await asyncio.wait(publishers)
        await until(lambda: journal.published <= journal.settled, SETTLE_S, "the end of all records (M4)")
        stop.set()
    await until(lambda: settled(cluster, PARTITIONS), HEAL_S, "equal replicas everywhere")
    logs = [whole_log(cluster, partition) for partition in range(PARTITIONS)]
    values = list(itertools.chain.from_iterable(logs))
    assert len(values) == len(journal.published), "not each request stands in the log once (M1)"
    for node in cluster.nodes:
        node.check_outcome()
    await cluster.stop()
    return journal


@pytest.mark.level("ci")
@pytest.mark.parametrize("first", seeds(40, step=CHUNK))
def test_messages_survive_random_faults(first: int) -> None:
    kept = 0
    for seed in range(first, first + CHUNK):
        try:
            journal = simulate(scenario(seed))
        except BaseException as error:
            error.add_note(f"seed {seed}")
            raise
        assert journal.published
        # A seed with few records may have no confirmed acknowledgment, so only the sum is checked.
        kept += len(journal.kept)
    assert kept


@pytest.mark.level("ci")
@pytest.mark.parametrize("seed", [1058, 2483, 3149])
def test_earlier_failures_do_not_recur(seed: int) -> None:
    """1058: a commit overtook a later one, and the group's offset went back.

    2483: a member never learned its assignment, because its coordinator died before it responded.
    3149: a node delivered records again that other members had received while it had no lease.
    """
    assert simulate(scenario(seed)).kept


async def small_cluster(seed: int) -> SimCluster:
    """Return a cluster with a one-partition topic and the offsets topic."""
    cluster = SimCluster(seed)
    cluster.static |= REPLICATED
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), 1, min_isr=2)
    await create_offsets_topic(cluster)
    return cluster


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


def test_a_killed_node_does_not_wait_for_outstanding_acks() -> None:
    async def run() -> None:
        cluster = await small_cluster(1)
        journal = Journal()
        await Publisher(cluster, journal, "a").publish("a", 1)
        broker = cluster.brokers()[0]
        line: Any = Line(cluster.stream("client"), journal)
        line.say(subscribe(1))
        listener = GrpcConsume(broker.deliveries, broker.admin, broker.authorizer)
        serving = asyncio.get_running_loop().create_task(listener.serve(ANYBODY, line))
        while not (await line.hear()).records:
            pass
        await cluster.node(broker.node_id).kill()
        serving.cancel()
        await asyncio.wait((serving,))
        await cluster.stop()

    simulate(run())


def test_a_half_closed_stream_gets_records_while_its_group_has_no_coordinator() -> None:
    """The stream stays open for longer than the idle time after which a half-closed stream normally ends."""

    async def run() -> list[tuple[str, int]]:
        cluster = await small_cluster(1)
        journal = Journal()
        await Publisher(cluster, journal, "a").publish("a", 1)
        image = cluster.brokers()[0].image
        coordinator = image.partition(OFFSETS_TOPIC, 0)
        assert coordinator is not None
        await Isolate(cluster, coordinator.leader).apply()
        (asked, *_) = (each for each in cluster.brokers() if each.node_id != coordinator.leader)
        found = await look_on(cluster, journal, asked)
        await cluster.stop()
        return found

    assert simulate(run()) == [("a", 1)]
