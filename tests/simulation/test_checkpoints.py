"""Checkpoints hold up no acknowledgement, and a start that has to read much is not repeated."""

import asyncio
import logging
from collections.abc import Callable

import pytest
import structlog
from structlog.testing import capture_logs

from ottla.cluster.node.opened_storage import PROGRESS_EVERY_S
from ottla.errors import OttlaError
from ottla.records.record import BatchBuilder
from ottla.simulator.cluster import SimCluster, until
from ottla.storage import log_checkpoint
from tests.simulation.brokers import TOPIC, create_topic, leader_of, produce_once, until_in_sync
from tests.support.seeds import seeds

PARTITIONS = 4
RECORDS = 60


def _is_led(cluster: SimCluster, partition: int) -> bool:
    leader = leader_of(cluster, partition, cluster.stream("leaders"))
    try:
        return leader is not None and leader.partitions.serve(TOPIC, partition).leader() is not None
    except OttlaError:
        return False


async def _run_housekeeping(cluster: SimCluster) -> None:
    rng = cluster.stream("checkpoints")
    while True:
        for broker in cluster.brokers():
            for partition in broker.replicas.partitions.values():
                await partition.log.maintenance.checkpoint()
        await asyncio.sleep(rng.uniform(0, 0.002))


async def _produce(cluster: SimCluster, partition: int) -> None:
    """Produce one record at a time, so that no later append triggers another sync."""
    rng = cluster.stream(f"producer {partition}")
    for number in range(RECORDS):
        builder = BatchBuilder()
        builder.append(cluster.wall_ms(), None, b"%d" % number)
        leader = leader_of(cluster, partition, rng)
        assert leader is not None
        # `produce_once` gives up after a second.
        assert await produce_once(leader, partition, builder.build()) == number
        await asyncio.sleep(rng.uniform(0, 0.01))


@pytest.mark.parametrize("seed", seeds(4))
@pytest.mark.virtual_time
async def test_a_checkpoint_that_syncs_first_holds_up_no_acknowledgement(seed: int) -> None:
    cluster = SimCluster(seed)
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), PARTITIONS, min_isr=2)
    await until_in_sync(cluster, PARTITIONS)
    for partition in range(PARTITIONS):
        await until(lambda at=partition: _is_led(cluster, at), 10, "a leader that serves")
    housekeeping = asyncio.create_task(_run_housekeeping(cluster))
    async with asyncio.TaskGroup() as tasks:
        for partition in range(PARTITIONS):
            tasks.create_task(_produce(cluster, partition))
    housekeeping.cancel()
    await cluster.stop()


@pytest.mark.virtual_time
async def test_a_long_start_logs_its_progress_and_then_takes_a_checkpoint(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = SimCluster(0, 1)
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), 1, min_isr=1)
    await until(lambda: _is_led(cluster, 0), 10, "a leader that serves")
    await _produce(cluster, 0)
    node, folder = cluster.node(1), f"{TOPIC}-0"
    await node.kill()
    assert log_checkpoint.load(node.disk, folder) is None

    async def slow_work[T](job: Callable[[], T]) -> T:
        result = job()
        await asyncio.sleep(1.5 * PROGRESS_EVERY_S)
        return result

    monkeypatch.setattr(node.disk, "work", slow_work)
    cluster.recovery_cost_max = RECORDS - 1
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.INFO))
    with capture_logs() as lines:
        node.start()
        await until(lambda: log_checkpoint.load(node.disk, folder) is not None, 15, "a checkpoint")
    (line,) = [line for line in lines if line["event"] == "recovering logs"]
    assert (line["segment"].partition("/")[0], line["scanned_percent"], line["remaining_logs"]) == (folder, 100, 0)
    await cluster.stop()
