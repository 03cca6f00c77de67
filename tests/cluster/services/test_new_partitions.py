"""Produce waits for the log of a new partition, so that a producer's second batch cannot overtake its first."""

import asyncio
from typing import Any

import pytest

from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.node.broker import Broker
from ottla.cluster.security.authorization.authorizer import AuthorizationError
from ottla.cluster.security.caller import THIS_BROKER, Caller
from ottla.cluster.services.produce import ACKS_LEADER, PENDING_LOGS_WAIT_S, PartitionBatches, Produced
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.simulator.cluster import SimCluster, until
from ottla.simulator.loop import simulate
from ottla.storage.errors import DiskFullError
from ottla.storage.log_directory import LogDirectory
from tests.simulation.one_partition import batch
from tests.support.callers import ANYBODY

REQUEST = [PartitionBatches("new", 0, batch(b"first"))]


def delay_log_creation(monkeypatch: pytest.MonkeyPatch, delay_s: float, *, fails: bool = False) -> None:
    create_logs = LogDirectory.create_logs

    async def delayed(directory: LogDirectory, wanted: Any, *, now_ms: int) -> Any:
        await asyncio.sleep(delay_s)
        if fails:
            return [DiskFullError("no space") for _ in wanted]
        return await create_logs(directory, wanted, now_ms=now_ms)

    monkeypatch.setattr(LogDirectory, "create_logs", delayed)


async def _produce(broker: Broker, caller: Caller) -> Produced:
    """Append as the listeners do."""
    if broker.produce.needs_steps(caller, REQUEST):
        return (await broker.produce.append_records_in_steps(caller, REQUEST, ACKS_LEADER))[0]
    return broker.produce.append_records(caller, REQUEST, ACKS_LEADER)[0]


def produce_to_new_topic(caller: Caller = THIS_BROKER) -> tuple[Produced, float]:
    """Produce as soon as the leader's metadata has the topic. Returns the result and the seconds until then."""

    async def run() -> tuple[Produced, float]:
        cluster = SimCluster(1, 1, authorizer_class_name="standard")
        await cluster.found()
        await until(lambda: cluster.node(1).serves, 10, "a broker")
        (broker,) = cluster.brokers()
        await until(lambda: broker.follower.is_following, 10, "a broker that applies the metadata")
        topic = NewTopic(name="new", partitions=1, replication_factor=1)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(broker.admin.change(THIS_BROKER, CreateTopics(topics=(topic,)), 60))
            await until(lambda: "new" in broker.image.topics_by_name, 10, "the topic")
            began_s = asyncio.get_running_loop().time()
            produced = await _produce(broker, caller)
            waited_s = asyncio.get_running_loop().time() - began_s
        await cluster.stop()
        return produced, waited_s

    return simulate(run())


def test_the_first_batch_waits_for_the_log(monkeypatch: pytest.MonkeyPatch) -> None:
    """Found by librdkafka's 0005_order."""
    delay_log_creation(monkeypatch, 0.5)
    produced, waited_s = produce_to_new_topic()
    assert (produced.error, produced.base_offset) == (None, 0)
    assert 0.1 < waited_s < PENDING_LOGS_WAIT_S


def test_the_wait_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    delay_log_creation(monkeypatch, 3 * PENDING_LOGS_WAIT_S)
    produced, waited_s = produce_to_new_topic()
    assert isinstance(produced.error, NotLeaderOrFollowerError)
    assert waited_s == pytest.approx(PENDING_LOGS_WAIT_S, abs=0.1)


def test_the_wait_ends_when_the_log_cannot_be_created(monkeypatch: pytest.MonkeyPatch) -> None:
    delay_log_creation(monkeypatch, 0.5, fails=True)
    produced, waited_s = produce_to_new_topic()
    assert isinstance(produced.error, NotLeaderOrFollowerError)
    assert 0.1 < waited_s < PENDING_LOGS_WAIT_S


def test_a_client_without_the_right_does_not_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    """A wait would reveal that the topic exists."""
    delay_log_creation(monkeypatch, 0.5)
    produced, waited_s = produce_to_new_topic(ANYBODY)
    assert isinstance(produced.error, AuthorizationError)
    assert waited_s == 0
