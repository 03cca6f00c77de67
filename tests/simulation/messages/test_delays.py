"""Delayed records on whole brokers: each acknowledged one arrives once and never early, even if nodes die."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest

from ottla.cluster.messaging.delays import delay_leader
from ottla.cluster.messaging.delays.delay_leader import DelayLeader
from ottla.cluster.messaging.delays.partition_delivery import PartitionDelivery
from ottla.cluster.messaging.publishing.publish_leader import PublishLeader
from ottla.cluster.messaging.publishing.publish_service import PublishService
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.requests import CreatePartitions, DeleteTopics
from ottla.records.key_partition import partition_for_key
from ottla.simulator.cluster import SimCluster, until
from ottla.simulator.loop import simulate
from ottla.storage.producers.request_ids import KEPT_MS
from tests.simulation.brokers import TOPIC, call, create_topic, settled, until_in_sync
from tests.simulation.chaos import ChaosCluster, random_faults
from tests.simulation.messages.delays import (
    Promise,
    at,
    check,
    committed,
    create_delays_topic,
    keep_sending,
    publish_once,
    publish_with_retries,
    request,
    until_all_came,
)
from tests.support.callers import ANYBODY
from tests.support.refusals import raises_code
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time

PARTITIONS = 2
SEVEN = 7
HOUR_MS = 3_600_000
LATE_S = 30.0


async def create_topics(cluster: SimCluster) -> None:
    stamped = {"message.timestamp.type": "LogAppendTime"}
    await create_topic(cluster, cluster.stream("admin"), PARTITIONS, min_isr=2, **stamped)
    await create_delays_topic(cluster)


async def begin(seed: int) -> SimCluster:
    cluster = SimCluster(seed)
    cluster.start_all()
    await create_topics(cluster)
    return cluster


async def scenario(seed: int) -> None:
    """Run clients under random faults."""
    chaos, stop, promises = ChaosCluster(random_faults(seed, 6)), asyncio.Event(), list[Promise]()
    async with chaos.running() as cluster:
        await create_topics(cluster)
        async with asyncio.TaskGroup() as tasks:
            for name in "abcd":
                tasks.create_task(keep_sending(cluster, name, promises, stop))
            await chaos.inject_faults()
            stop.set()
        assert promises
        await until_all_came(cluster, promises, LATE_S)
        check(promises, committed(cluster))


@pytest.mark.level("ci")
@pytest.mark.parametrize("seed", seeds(20, first=5000))
def test_acknowledged_records_arrive_once_and_on_time_under_random_faults(seed: int) -> None:
    simulate(scenario(seed))


class Death:
    """Halts a node between two steps, so that it can be killed there. The first node to get there is the victim."""

    def __init__(self) -> None:
        self.reached = asyncio.Event()
        self.victim = -1

    def marks(self, node_id: int) -> bool:
        """Make this node the victim unless there already is one. Returns whether it became the victim."""
        if self.reached.is_set():
            return False
        self.victim = node_id
        self.reached.set()
        return True

    async def here(self, node_id: int) -> None:
        """Block forever if this node becomes the victim."""
        if self.marks(node_id):
            await asyncio.Event().wait()


def hold_back(death: Death, until: asyncio.Event, patch: pytest.MonkeyPatch) -> None:
    """Once there is a victim, no node sends due records until `until` is set."""
    send = PartitionDelivery._send

    async def sent(self: PartitionDelivery) -> bool:
        if death.reached.is_set():
            await until.wait()
        return await send(self)

    patch.setattr(PartitionDelivery, "_send", sent)


def when_kept(death: Death, patch: pytest.MonkeyPatch) -> None:
    """Crash point: the records are in the delay log, and the client has no response yet."""
    keep = DelayLeader.handle_rpc

    async def kept(self: DelayLeader, sent: Any) -> Any:
        found = await keep(self, sent)
        await death.here(self.runtime._served._node_id)
        return found

    patch.setattr(DelayLeader, "handle_rpc", kept)


def when_due(death: Death, patch: pytest.MonkeyPatch) -> None:
    """Crash point: the coordinator has read the due records, but has not sent them."""
    publish = PublishService.publish

    async def due(self: PublishService, *sent: Any) -> Any:
        await death.here(self._metadata_view._node_id)
        return await publish(self, *sent)

    patch.setattr(PublishService, "publish", due)


def when_appended(death: Death, patch: pytest.MonkeyPatch) -> None:
    """Crash point: the records are in their topic, and its leader has not responded."""
    append = PublishLeader.handle_rpc

    async def appended(self: PublishLeader, sent: Any) -> Any:
        found = await append(self, sent)
        await death.here(self._produce._partitions._node_id)
        return found

    patch.setattr(PublishLeader, "handle_rpc", appended)


def when_answered(death: Death, patch: pytest.MonkeyPatch) -> None:
    """Crash point: the records are in their topic, and the coordinator knows that but has not logged it."""
    publish = PublishService.publish

    async def answered(self: PublishService, *sent: Any) -> Any:
        found = await publish(self, *sent)
        await death.here(self._metadata_view._node_id)
        return found

    patch.setattr(PublishService, "publish", answered)


def when_said(death: Death, patch: pytest.MonkeyPatch) -> None:
    """Crash point: the delivery was appended to the delay log, but is not on any disk yet."""
    done = PartitionDelivery._mark_finished

    def said(self: PartitionDelivery, *sent: Any) -> None:
        done(self, *sent)
        death.marks(self._context.metadata_view._node_id)

    patch.setattr(PartitionDelivery, "_mark_finished", said)


@pytest.mark.level("ci")
@pytest.mark.parametrize("power_loss", [False, True])
@pytest.mark.parametrize("act", [when_kept, when_due, when_appended, when_answered, when_said])
def test_a_crash_at_any_step_neither_loses_nor_duplicates(
    act: Callable[[Death, pytest.MonkeyPatch], None], power_loss: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run(seed: int) -> None:
        cluster = await begin(seed)
        promises: list[Promise] = []
        death = Death()
        with monkeypatch.context() as patch:
            act(death, patch)
            due_ms = cluster.wall_ms() + 3000
            async with asyncio.TaskGroup() as tasks:
                for name in "abc":
                    value = f"{name}/0"
                    sent = request(value, f"{seed} {name}", deliver_at=at(due_ms))
                    tasks.create_task(publish_with_retries(cluster, name, sent))
                    promises.append(Promise(value, due_ms))
                await death.reached.wait()
                await (cluster.node(death.victim).cut_power() if power_loss else cluster.node(death.victim).kill())
            await until_all_came(cluster, promises, LATE_S)
            cluster.start_all()
            await until_in_sync(cluster, PARTITIONS)
            await until(lambda: waiting(cluster) == 0, LATE_S, "a log of delays that says so")
        check(promises, committed(cluster))
        await cluster.stop()

    for seed in range(3):
        simulate(run(seed))


def waiting(cluster: SimCluster) -> int:
    """Return the number of undelivered records in the coordinator's log, or -1 if no coordinator is loaded."""
    for broker in cluster.brokers():
        for shard in broker.messaging.delay_leader.runtime.served():
            if shard._loaded:
                return len(shard.machine.waiting)
    return -1


async def grow(cluster: SimCluster) -> None:
    """Grow the topic to SEVEN partitions, and wait until all brokers know."""
    wanted = CreatePartitions(topic=TOPIC, total_count=SEVEN)
    while not all(len(each.image.topics_by_name[TOPIC].partitions) == SEVEN for each in cluster.brokers()):
        for broker in cluster.brokers():
            with suppress(OttlaError, TimeoutError):
                await call(cluster, cluster.rng, broker, broker.admin.change(ANYBODY, wanted, 1.0))
        await asyncio.sleep(0.05)


async def kept_for(cluster: SimCluster, due_ms: int) -> list[Promise]:
    """Publish a delayed record for each of six keys. Some keys map to another partition once the topic has grown."""
    promises = []
    for name in "abcdef":
        sent = request(f"{name}/0", f"growth {name}", deliver_at=at(due_ms))
        await publish_with_retries(cluster, name, sent)
        promises.append(Promise(f"{name}/0", due_ms))
    return promises


async def test_a_key_is_partitioned_when_it_is_due() -> None:
    cluster = await begin(1)
    promises = await kept_for(cluster, cluster.wall_ms() + 5000)
    await grow(cluster)
    await until_all_came(cluster, promises, LATE_S)
    found = committed(cluster)
    check(promises, found)
    for value, _, partition in found:
        assert partition == partition_for_key(value[0].encode(), SEVEN)
    await cluster.stop()


async def test_a_record_sent_to_one_partition_is_not_sent_to_another(monkeypatch: pytest.MonkeyPatch) -> None:
    """The coordinator dies after the records reach their topic, which grows before its successor resends them."""

    cluster = await begin(2)
    death, grown = Death(), asyncio.Event()
    hold_back(death, grown, monkeypatch)
    when_answered(death, monkeypatch)
    promises = await kept_for(cluster, cluster.wall_ms() + 1000)
    await death.reached.wait()
    await cluster.node(death.victim).kill()
    await grow(cluster)
    grown.set()
    await until(lambda: waiting(cluster) == 0, LATE_S, "a log of delays that says so")
    check(promises, committed(cluster))
    await cluster.stop()


def test_a_cluster_that_is_down_for_long_doubles_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    """The records reached their topic before the outage, and its log has since forgotten their request ids."""

    async def run(seed: int) -> None:
        cluster = await begin(seed)
        death, forgotten = Death(), asyncio.Event()
        with monkeypatch.context() as patch:
            hold_back(death, forgotten, patch)
            when_answered(death, patch)
            promises = await kept_for(cluster, cluster.wall_ms() + 1000)
            await death.reached.wait()
            for node in cluster.nodes:
                await node.cut_power()
            await asyncio.sleep(2 * KEPT_MS / 1000)
            cluster.start_all()
            await until_in_sync(cluster, PARTITIONS)
            await until(lambda: settled(cluster, PARTITIONS), LATE_S, "equal replicas")
            for broker in cluster.brokers():
                for partition in broker.replicas.partitions.values():
                    # Like periodic housekeeping; a newly opened log counts the expiry time from its opening.
                    partition.log.expire_producers(cluster.wall_ms() + 2 * KEPT_MS)
            forgotten.set()
            await until_all_came(cluster, promises, LATE_S)
        await until(lambda: waiting(cluster) == 0, LATE_S, "a log of delays that says so")
        check(promises, committed(cluster))
        await cluster.stop()

    for seed in range(5):
        simulate(run(seed))


async def test_a_clock_change_delivers_the_records_due_by_then() -> None:
    """The clocks jump an hour ahead, and the nodes do not wait for the original delay to pass."""

    cluster = await begin(3)
    promises = await kept_for(cluster, cluster.wall_ms() + HOUR_MS // 2)
    await asyncio.sleep(5)
    assert committed(cluster) == []
    for node in cluster.nodes:
        node.clock_off_ms = HOUR_MS
    await until_all_came(cluster, promises, LATE_S)
    check(promises, committed(cluster))
    await cluster.stop()


async def test_delayed_records_of_a_deleted_topic_are_dropped() -> None:
    """A topic that is recreated under the same name is a different topic."""

    cluster = await begin(4)
    await kept_for(cluster, cluster.wall_ms() + 5000)
    rng = cluster.stream("admin")
    for broker in cluster.brokers()[:1]:
        await broker.admin.change(ANYBODY, DeleteTopics(names=(TOPIC,)), 5.0)
    await create_topic(cluster, rng, PARTITIONS, min_isr=2)
    assert waiting(cluster) == len("abcdef")
    await until(lambda: waiting(cluster) == 0, LATE_S, "a log of delays without them")
    assert committed(cluster) == []
    await cluster.stop()


def test_a_node_at_its_limit_rejects_delayed_records(monkeypatch: pytest.MonkeyPatch) -> None:
    """The client gets an error at once, because there will be no room for a while."""
    monkeypatch.setattr(delay_leader, "WAITING_MAX", 6)

    async def run() -> None:
        cluster = await begin(5)
        due_ms = cluster.wall_ms() + 5000
        promises = await kept_for(cluster, due_ms)
        one_more = request("g/0", "one more", deliver_at=at(due_ms))
        with raises_code(ErrorCode.RECORD_LIST_TOO_LARGE):
            await publish_once(cluster.brokers()[0], one_more)
        await until_all_came(cluster, promises, LATE_S)
        await until(lambda: waiting(cluster) == 0, LATE_S, "a log of delays that says so")
        await publish_once(cluster.brokers()[0], request("g/0", "again", delay_ms=1))
        await cluster.stop()

    simulate(run())


@pytest.mark.parametrize("first_delay_ms", [0, 100, 5000])
@pytest.mark.parametrize("second_delay_ms", [0, 100])
@pytest.mark.parametrize("second_records", [1, 2])
async def test_other_records_with_a_used_id_are_refused_or_delivered(
    first_delay_ms: int, second_delay_ms: int, second_records: int
) -> None:
    """Only a plain request after one that still waits is accepted, because its leader does not know that one."""

    cluster = await begin(6)
    broker = cluster.brokers()[0]
    first = request("a/first", "id", delay_ms=first_delay_ms)
    second = request("a/second", "id", delay_ms=second_delay_ms)
    second.records.extend(list(second.records) * (second_records - 1))
    await publish_once(broker, first)
    await asyncio.sleep(1)
    expected = ["a/first"]
    if first_delay_ms > 1000 and not second_delay_ms:
        await publish_once(broker, second)
        expected[:0] = ["a/second"] * second_records
    else:
        with raises_code(ErrorCode.INVALID_RECORD):
            await publish_once(broker, second)
        await publish_once(broker, first)
    await until(lambda: waiting(cluster) == 0, LATE_S, "an empty log of delays")
    assert [record.value for record in committed(cluster)] == expected
    await cluster.stop()


@pytest.mark.parametrize("second_node", [0, 1])
async def test_of_concurrent_requests_with_one_id_and_other_records_only_one_is_accepted(second_node: int) -> None:
    cluster = await begin(6)
    brokers = cluster.brokers()
    values = ("a/first", "a/second")
    calls = [
        publish_once(brokers[node], request(value, "id", delay_ms=500))
        for node, value in zip((0, second_node), values, strict=True)
    ]
    outcomes = await asyncio.gather(*calls, return_exceptions=True)
    accepted = [value for value, outcome in zip(values, outcomes, strict=True) if not isinstance(outcome, OttlaError)]
    await until(lambda: waiting(cluster) == 0, LATE_S, "an empty log of delays")
    assert len(accepted) == 1
    assert [record.value for record in committed(cluster)] == accepted
    await cluster.stop()
