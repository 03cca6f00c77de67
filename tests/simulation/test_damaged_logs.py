"""A partition goes on though the log of who is to lead it cannot be read."""

import asyncio

import pytest

from ottla.cluster.services.produce import ACKS_ALL
from ottla.lab.loop import simulate
from ottla.lab.schedules import TOPIC, leader_id
from ottla.lab.sim_cluster import SimNode, until
from ottla.storage.errors import LogDamagedError
from tests.simulation.one_partition import leading, produce, start
from tests.soak import histories


def damage(node: SimNode) -> None:
    """Its first batch is not what was written; those behind it are."""
    (path,) = (each for each in node.disk.files() if each.startswith(f"{TOPIC}-0/") and ".log" in each)
    node.disk.flip_bit(path, 80)


@pytest.mark.parametrize("seed", range(histories(9)))
def test_a_broker_with_an_unreadable_log_gives_up_leadership(seed: int) -> None:
    """All were without power, and it is back before those that have everything."""

    async def run() -> None:
        cluster = await start(seed)
        for _ in range(9):
            await produce(await leading(cluster), ACKS_ALL, 5.0)
        end = (await leading(cluster)).partitions.serve(TOPIC, 0).log.log_end_offset
        damaged = cluster.node(leader_id(cluster) or 0)
        others = [each for each in cluster.nodes if each is not damaged]
        for node in cluster.nodes:
            await node.cut_power()
        damage(damaged)
        damaged.start()
        others[0].start()
        await asyncio.sleep(seed)
        others[1].start()
        readers = {each.node_id for each in others}

        def serves() -> bool:
            led = (each for broker in cluster.brokers() for each in broker.replicas.led())
            return any(set(each.leader().isr) == readers for each in led)

        await until(serves, 30.0, "a leader, and a follower, that can read")
        await produce(await leading(cluster), ACKS_ALL, 5.0)
        assert damaged.broker is not None
        (error,) = damaged.broker.directory.failed.values()
        assert isinstance(error, LogDamagedError)
        log = (await leading(cluster)).partitions.serve(TOPIC, 0).log
        assert log.log_end_offset == end + 1, "nothing that was acknowledged is lost"
        await cluster.stop()

    simulate(run())
