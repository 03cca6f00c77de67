"""A partition stays available if its next leader's log is unreadable."""

import asyncio

import pytest

from ottla.cluster.replication.damaged_replicas import AGAIN_S
from ottla.cluster.services.produce import ACKS_ALL
from ottla.lab.loop import simulate
from ottla.lab.sim_cluster import SimNode, until
from ottla.storage.errors import LogDamagedError
from tests.seeds import seeds
from tests.simulation.brokers import TOPIC, leader_id
from tests.simulation.one_partition import leading, produce, start
from tests.storage.batches import state_of


def damage(node: SimNode, position: int = 80) -> None:
    """Flip a bit in the first batch of the node's log; the later batches stay intact."""
    (path,) = (each for each in node.disk.files() if each.startswith(f"{TOPIC}-0/") and ".log" in each)
    node.disk.flip_bit(path, position)


@pytest.mark.parametrize("seed", seeds(9))
def test_a_broker_with_an_unreadable_log_gives_up_leadership(seed: int) -> None:
    """All nodes lose power, and the damaged one restarts before those with intact logs."""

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
        await asyncio.sleep(seed % 9)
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


def test_a_leader_that_reads_damaged_records_hands_over_and_keeps_replicating() -> None:
    async def run() -> None:
        cluster = await start(0)
        await produce(await leading(cluster), ACKS_ALL, 5.0)
        broker = await leading(cluster)
        partition = broker.partitions.serve(TOPIC, 0)
        # A node does not check the CRC of bytes again that it has just written, but it checks their offset.
        damage(cluster.node(broker.node_id), position=0)
        with pytest.raises(LogDamagedError):
            partition.read(0, 1000, end_offset=partition.high_watermark)
        await until(lambda: leader_id(cluster) not in (None, broker.node_id), 5.0, "another leader")
        successor = (await leading(cluster)).partitions.serve(TOPIC, 0)
        assert successor.read(0, 1000, end_offset=successor.log.log_end_offset).batches
        await until(lambda: len(successor.leader().isr) == 3, 10.0, "all replicas in sync")
        epoch = successor.leader_epoch
        await asyncio.sleep(3 * AGAIN_S)
        assert successor.leader_epoch == epoch, "the damaged replica got the leadership back"
        await cluster.stop()

    simulate(run())


def test_a_voter_whose_vote_was_deleted_does_not_start() -> None:
    async def run() -> None:
        cluster = await start(0)
        node = cluster.node(1)
        await node.kill()
        await node.disk.remove(next(each for each in node.disk.files() if each.endswith("/quorum-state")))
        node.start()
        await until(lambda: not node.alive, 5.0, "the node to end")
        assert "quorum-state was removed" in node.take_outcome()
        await cluster.stop()

    simulate(run())


def test_a_leader_stays_when_its_damaged_records_were_deleted() -> None:
    async def run() -> None:
        cluster = await start(0)
        await produce(await leading(cluster), ACKS_ALL, 5.0)
        broker = await leading(cluster)
        partition = broker.partitions.serve(TOPIC, 0)
        damage(cluster.node(broker.node_id), position=0)
        with pytest.raises(LogDamagedError):
            partition.read(0, 1000, end_offset=partition.high_watermark)
        state_of(partition.log).advance_local_start(partition.high_watermark)
        epoch = partition.leader_epoch
        await asyncio.sleep(2 * AGAIN_S)
        assert (leader_id(cluster), partition.leader_epoch) == (broker.node_id, epoch)
        await cluster.stop()

    simulate(run())
