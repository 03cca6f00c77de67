"""After a power cut with flush.policy=os, the most complete replica leads once all are back (KIP-966)."""

import asyncio
import logging

import pytest
import structlog
from structlog.testing import capture_logs

from ottla.simulator.cluster import until
from tests.simulation.lost_metadata.operator import LIMIT_S, LostMetadata, run_with_cluster, stray

CACHED = {"flush.policy": "os", "min.insync.replicas": "1"}


async def _sync(lab: LostMetadata, node_id: int) -> None:
    """Write a node's page cache to its disk, as the operating system may do at any time."""
    broker = lab.cluster.node(node_id).broker
    assert broker is not None
    for log in list(broker.directory.logs.values()):
        await log.maintenance.checkpoint()


@pytest.mark.parametrize("longest", [1, 2, 3])
def test_the_longest_log_leads_when_all_replicas_are_back(longest: int) -> None:
    async def work(lab: LostMetadata) -> None:
        await lab.make("orders", 1, 2, 3, records=20, configs=CACHED)
        await _sync(lab, longest)
        await lab.stop(1, 2, 3, power_loss=True)
        with capture_logs() as lines:
            for node in lab.cluster.nodes:
                if node.node_id != longest:
                    node.start()
            await asyncio.sleep(8)
            assert not [line for line in lines if line["event"].startswith("no leader")], "it may be an ordinary start"
            await asyncio.sleep(12)
            assert lab.leader("orders") == -1
        assert [line["nodes"] for line in lines if line["event"].startswith("no leader: waiting")][-1] == [longest]
        await lab.join(longest)
        await lab.in_sync("orders")
        for node in lab.cluster.nodes:
            assert lab.values(node, "orders") == [f"orders/{number}" for number in range(20)]
        assert {broker.image.unclean_elections for broker in lab.cluster.brokers()} == {1}

    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING))
    run_with_cluster(work)


def test_a_later_leader_epoch_counts_more_than_a_longer_log() -> None:
    async def work(lab: LostMetadata) -> None:
        first, second, _ = lab.cluster.nodes
        await lab.make("orders", 1, 2, records=1, configs=CACHED)
        await _sync(lab, 2)
        # Node 2 does not receive these before node 1 dies: sending takes time, killing does not.
        for number in range(5):
            lab.append(first, "orders", f"unacknowledged/{number}")
        await lab.stop(1)
        await lab.send("orders", "acknowledged")
        await _sync(lab, 2)
        await lab.stop(2, power_loss=True)
        await lab.join(1, 2)
        await until(lambda: lab.leader("orders") >= 0, LIMIT_S, "a leader")
        await lab.in_sync("orders")
        assert lab.values(first, "orders") == lab.values(second, "orders") == ["orders/0", "acknowledged"]
        assert await stray(first) == {"orders": [f"unacknowledged/{number}" for number in range(5)]}

    run_with_cluster(work)
