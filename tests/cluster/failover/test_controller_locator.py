"""The errors that operators see when the quorum has no leader."""

import asyncio

import pytest

from ottla.cluster.failover.controller_client import ControllerUnavailableError
from ottla.cluster.failover.controller_locator import no_leader
from ottla.cluster.peers.network import PeerGoneError
from ottla.kraft.metadata.requests import DeleteTopics
from ottla.simulator.cluster import SimCluster, until
from tests.support.callers import ANYBODY


@pytest.mark.parametrize(
    ("voters", "gone", "said"),
    [
        ({1, 2, 3}, {2, 3}, "(1, 2 and 3), 2 must be up, but nodes 2 and 3 do not answer. Start them"),
        ({1, 2}, {2, 9}, "(1 and 2), 2 must be up, but node 2 does not answer. Start it"),
        ({1, 2, 3}, {3}, "2 must be up (no answer from 3) and reach each other"),
        ({1, 2, 3}, set(), "2 must be up and reach each other"),
        ({7}, {7}, "voters (7), 1 must be up, but node 7 does not answer"),
    ],
)
def test_the_error_names_the_voters_and_the_remedy(voters: set[int], gone: set[int], said: str) -> None:
    text = no_leader(1, voters, gone)
    assert text.startswith("there is no controller: node 1 does not know of a leader")
    assert said in text


def test_a_voter_that_lost_its_log_does_not_count() -> None:
    text = no_leader(3, {1, 2, 3}, set(), {1, 2, 9})
    assert "2 must be up with their metadata logs, but 1 and 2 lost theirs" in text
    assert "stop node 3 and recover from its metadata: `ottla quorum recover`" in text
    assert "recover" not in no_leader(3, {1, 2, 3}, {1}, {2})


@pytest.mark.virtual_time
async def test_a_change_without_a_majority_says_what_is_missing() -> None:
    cluster = SimCluster(1, 3)
    await cluster.found()
    await until(lambda: any(broker.controller.active for broker in cluster.brokers()), 10, "a controller")
    for node in cluster.nodes[1:]:
        await node.kill()
    left = cluster.node(1).broker
    assert left is not None
    await asyncio.sleep(5)
    with pytest.raises(ControllerUnavailableError, match="nodes 2 and 3 do not answer"):
        await left.admin.change(ANYBODY, DeleteTopics(names=("t",)), 1.0)
    with pytest.raises(PeerGoneError, match="nodes 2 and 3 do not answer"):
        await left.quorum.remove(2)
    await cluster.stop()
