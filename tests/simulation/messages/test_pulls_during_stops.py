"""Pull and Acknowledge during controlled shutdowns, and while a group's coordinator moves."""

import asyncio
from typing import Any

import pytest

from ottla.cluster.messaging.log_access.dependencies import NotServingError
from ottla.cluster.node.broker import Broker
from ottla.errors import OttlaError
from ottla.kraft.metadata.requests import AlterPartitionReassignments, ElectLeaders, Reassignment
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.simulator.cluster import SimCluster, until
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.clients import GROUP, Journal, Publisher
from tests.support.callers import ANYBODY
from tests.support.listeners import pull_handler
from tests.support.seeds import seeds
from tests.support.small_cluster import SETTLE_S, small_cluster

pytestmark = pytest.mark.virtual_time

PAUSE_S = 0.05
WORKS_S = 0.3
"""The longest time for which a client holds a record."""
DEADLINE_MS = 300
STOP_S = 5.0
MOVED_S = 2.0
"""A new coordinator delivers within this time, because clients acknowledge the records leased by the old one."""


class Script:
    """A client that pulls from a random node, and acknowledges at a random node a moment later."""

    def __init__(self, cluster: SimCluster, journal: Journal, name: str) -> None:
        self._cluster = cluster
        self._journal = journal
        self._rng = cluster.stream(name)

    async def run(self, stop: asyncio.Event) -> None:
        """Pull and acknowledge until `stop` is set."""
        wanted = pb.PullRequest(group=GROUP, topics=[TOPIC], text=True, max_records=5, max_wait_ms=2000)
        while not stop.is_set():
            found = await self._ask(lambda listener: listener.pull(ANYBODY, wanted, None))
            if not found.records:
                continue
            for each in found.records:
                self._journal.leaves(each)
                self._journal.comes(each)
            await asyncio.sleep(self._rng.uniform(0, WORKS_S))
            done = pb.AcknowledgeRequest(group=GROUP, ack=[each.ack_id for each in found.records])
            which = {(each.record.key_text, int(each.record.value_text)) for each in found.records}
            self._journal.settled |= which
            told = await self._ask(lambda listener, done=done: listener.acknowledge(ANYBODY, done, None))
            assert not told.ack_lost, "an acknowledgement came too late"
            self._journal.kept |= which

    async def _ask(self, work: Any) -> Any:
        """Retry the same request at random nodes until it is answered, as clients do."""
        while True:
            broker = self._rng.choice(self._cluster.brokers() or [None])
            if broker is not None:
                try:
                    return await self._at(broker, work)
                except OttlaError as error:
                    if not error.retriable:
                        raise
            await asyncio.sleep(PAUSE_S)

    async def _at(self, broker: Broker, work: Any) -> Any:
        return await work(pull_handler(broker))


@pytest.mark.parametrize("seed", seeds(5))
async def test_each_node_stops_and_no_acknowledged_record_is_redelivered(seed: int) -> None:
    cluster = await small_cluster(seed)
    journal, stop, enough = Journal(), asyncio.Event(), asyncio.Event()
    loop = asyncio.get_running_loop()
    scripts = [Script(cluster, journal, name) for name in ("one", "two")]
    async with asyncio.TaskGroup() as tasks:
        publishing = tasks.create_task(Publisher(cluster, journal, "abcdef").run(enough))
        for each in scripts:
            tasks.create_task(each.run(stop))
        await until(lambda: journal.delivered > 20, SETTLE_S, "the first records")
        for node_id in (1, 2, 3, 1, 2, 3):
            began_s = loop.time()
            await cluster.node(node_id).leave()
            took_s = loop.time() - began_s
            assert took_s < STOP_S
            cluster.start_all()
            before = journal.delivered
            await until(lambda before=before: journal.delivered > before, SETTLE_S, "more")
        enough.set()
        await asyncio.wait((publishing,))
        await until(lambda: journal.published <= journal.kept, SETTLE_S, "the end of all")
        stop.set()
    await cluster.stop()


async def test_a_node_with_consumers_stops_soon_after_it_has_lost_its_cluster() -> None:
    cluster = await small_cluster(1)
    await Publisher(cluster, Journal(), "a").publish("a", 1)
    broker, loop = cluster.brokers()[0], asyncio.get_running_loop()
    wanted = pb.PullRequest(group=GROUP, topics=[TOPIC])
    assert (await pull_handler(broker).pull(ANYBODY, wanted, None)).records
    (host,) = (each.node_id for each in cluster.brokers() if each.coordinators.has(GROUP))
    await cluster.kill(*(each for each in cluster.ids if each != host))
    began_s = loop.time()
    await cluster.node(host).leave()
    assert loop.time() - began_s < 4
    await cluster.stop()


async def test_a_stopping_node_redirects_waiting_pulls_at_once() -> None:
    """An empty answer would mean that no record is left."""

    cluster = await small_cluster(1)
    wanted = pb.PullRequest(group=GROUP, topics=[TOPIC], max_wait_ms=50_000)
    for broker in cluster.brokers():
        listener = pull_handler(broker)
        waiting = asyncio.get_running_loop().create_task(listener.pull(ANYBODY, wanted, None))
        await asyncio.sleep(1)
        assert not waiting.done()
        await cluster.node(broker.node_id).leave()
        with pytest.raises(NotServingError) as error:
            await waiting
        assert error.value.retriable
        cluster.start_all()
        await until(cluster.is_whole, SETTLE_S, "a whole cluster")
    await cluster.stop()


async def test_a_record_is_redelivered_after_its_ack_deadline() -> None:
    cluster = await small_cluster(1)
    await Publisher(cluster, Journal(), "a").publish("a", 1)
    listeners = [pull_handler(each) for each in cluster.brokers()]
    wanted = pb.PullRequest(group=GROUP, topics=[TOPIC], ack_deadline_ms=DEADLINE_MS)
    (first,) = (await listeners[0].pull(ANYBODY, wanted, None)).records
    began_s = asyncio.get_running_loop().time()
    (again,) = (await listeners[1].pull(ANYBODY, pb.PullRequest(group=GROUP), None)).records
    assert asyncio.get_running_loop().time() - began_s >= 0.9 * DEADLINE_MS / 1000
    assert (first.delivery, again.delivery) == (1, 2)
    late = pb.AcknowledgeRequest(group=GROUP, ack=[first.ack_id])
    assert (await listeners[2].acknowledge(ANYBODY, late, None)).ack_lost == []
    in_time = pb.AcknowledgeRequest(group=GROUP, ack=[again.ack_id])
    assert not (await listeners[2].acknowledge(ANYBODY, in_time, None)).ack_lost
    await cluster.stop()


async def move_coordinator(cluster: SimCluster, node_id: int) -> None:
    """Make a node the coordinator of all groups; the current one becomes a follower."""
    replicas = (node_id, *(each for each in (1, 2, 3) if each != node_id))
    wanted = Reassignment(topic=OFFSETS_TOPIC, partition=0, replicas=replicas)
    broker = cluster.node(node_id).broker
    assert broker is not None
    for change in (
        AlterPartitionReassignments(reassignments=(wanted,)),
        ElectLeaders(partitions=((OFFSETS_TOPIC, 0),)),
    ):
        await broker.admin.change(ANYBODY, change, SETTLE_S)


@pytest.mark.parametrize("seed", seeds(5))
async def test_a_new_coordinator_delivers_at_once_and_no_acknowledgement_is_lost(seed: int) -> None:
    """The coordinator moves like this after each restart of a node, when the node leads its partitions again."""

    cluster = await small_cluster(seed)
    journal, stop, enough = Journal(), asyncio.Event(), asyncio.Event()
    scripts = [Script(cluster, journal, name) for name in ("one", "two")]
    async with asyncio.TaskGroup() as tasks:
        publishing = tasks.create_task(Publisher(cluster, journal, "abcdef").run(enough))
        for each in scripts:
            tasks.create_task(each.run(stop))
        await until(lambda: journal.delivered > 20, SETTLE_S, "the first records")
        for node_id in (1, 2, 3, 1, 2, 3):
            await move_coordinator(cluster, node_id)
            before = journal.delivered
            await until(lambda before=before: journal.delivered > before + 5, MOVED_S, "more records")
        enough.set()
        await asyncio.wait((publishing,))
        await until(lambda: journal.published <= journal.kept, SETTLE_S, "the end of all")
        stop.set()
    await cluster.stop()
