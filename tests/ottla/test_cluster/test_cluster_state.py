"""Only the newest metadata shows that a fault is over, not that of a node that was just paused."""

import asyncio
from types import SimpleNamespace
from typing import Any

from ottla.client.kafka.client import KafkaClient
from ottla.client.records import TopicPartition
from ottla.embedded.process_nodes import newest_state
from ottla.kraft.metadata.degradation import HEALTHY
from ottla.test_cluster.faults import in_sync
from ottla.test_cluster.known_state import state_of
from ottla.test_cluster.nodes import ClusterState, PartitionInfo
from ottla.test_cluster.outside.nodes import OutsideNodes
from ottla.v1 import admin_pb2 as pb

WHERE = TopicPartition("t", 0)
ALL = (1, 2, 3)


def answer(offset: int, controller: int, *isr: int, stale: bool = False) -> pb.GetMetadataResponse:
    """A node's response; the first in-sync replica leads."""
    partition = pb.Partition(partition=0, leader_id=isr[0], isr=isr, replicas=ALL)
    return pb.GetMetadataResponse(
        controller_id=controller,
        topics=[pb.Topic(name="t", partitions=[partition])],
        metadata_offset=offset,
        stale=stale,
    )


def test_a_resumed_node_does_not_hide_what_happened_while_it_was_paused() -> None:
    state = newest_state({1: answer(7, 1, 1, 2, 3, stale=True), 2: answer(9, 2, 2, 3), 3: answer(8, 2, 2, 1, 3)})
    assert state == ClusterState(2, {WHERE: PartitionInfo(2, (2, 3), ALL)}, frozenset({1}))


def test_a_stale_controller_is_ignored_at_equal_offsets() -> None:
    state = newest_state({1: answer(7, 1, 2, 1, 3, stale=True), 2: answer(7, 2, 2, 1, 3)})
    assert state.controller == 2


def test_an_unresponsive_controller_does_not_count() -> None:
    assert newest_state({2: answer(7, 1, 2, 3)}).controller == -1
    assert newest_state({}) == ClusterState(-1, {})


def test_a_candidate_with_a_full_disk_does_not_hide_the_controller() -> None:
    def broker(node_id: int, term: int, leader: int) -> Any:
        return SimpleNamespace(
            node_id=node_id,
            image=SimpleNamespace(term=1, offset=1, partitions=list),
            driver=SimpleNamespace(status=lambda: SimpleNamespace(term=term)),
            quorum=SimpleNamespace(leader_id=lambda: leader),
            advertised_metadata=SimpleNamespace(stale=False),
            lease=SimpleNamespace(health=HEALTHY),
            health_watch=SimpleNamespace(suspects=lambda _: frozenset()),
        )

    brokers = [broker(1, 6, -1), broker(2, 5, 3), broker(3, 5, 3)]
    assert state_of(brokers).controller == -1
    assert state_of(brokers, full_disks={1}).controller == 3


class ScriptedNodes(OutsideNodes):
    """Nodes that return the next scripted state on each query."""

    def __init__(self, *states: ClusterState) -> None:
        super().__init__(KafkaClient(""), ALL)
        self.left = list(states)

    async def state(self) -> ClusterState:
        """Return the next state."""
        return self.left.pop(0)


def test_a_node_is_in_sync_again_only_after_the_controller_has_confirmed_it() -> None:
    """Until then the controller may still be about to remove the node from the ISR."""
    before = {WHERE: PartitionInfo(2, ALL, ALL)}
    without = {WHERE: PartitionInfo(2, (2, 3), ALL)}
    nodes = ScriptedNodes(ClusterState(2, before, frozenset({1})), ClusterState(2, without), ClusterState(2, before))
    asyncio.run(in_sync(nodes, [1]))
    assert nodes.left == []
