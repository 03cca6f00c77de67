"""Which brokers can be unregistered, and what remains of them."""

import pytest

from ottla.kraft.metadata import replies
from ottla.kraft.metadata.effective_config import topic_resource
from ottla.kraft.metadata.errors import BrokerNotRegisteredError, InvalidRequestError
from ottla.kraft.metadata.requests import (
    AlterPartitionReassignments,
    ElectLeaders,
    Reassignment,
    UnregisterBrokerRequest,
)
from tests.kraft.metadata.lab import Lab


def test_an_unregistered_broker_remains_only_in_replica_lists() -> None:
    lab = Lab(3)
    lab.create("t", (1, 2, 3), configs={"min.insync.replicas": "3", "retention.ms": "5"})
    lab.fence(1)
    assert lab.partition("t").elr == (1,)
    lab.unregister(1)
    assert 1 not in lab.image.brokers
    now = lab.partition("t")
    assert (now.leader, now.isr, now.elr, now.replicas) == (2, (2, 3), (), (1, 2, 3))
    assert lab.image.config(topic_resource("t"))["retention.ms"] == "5"


def test_an_unknown_broker_cannot_be_unregistered() -> None:
    with pytest.raises(BrokerNotRegisteredError):
        Lab(1).call(UnregisterBrokerRequest(node_id=7), replies.Done)


def test_a_live_broker_cannot_be_unregistered() -> None:
    lab = Lab(3)
    with pytest.raises(InvalidRequestError, match="broker 3 is alive: stop it first"):
        lab.call(UnregisterBrokerRequest(node_id=3), replies.Done)
    lab.heartbeat(3, wants_shutdown=True)
    with pytest.raises(InvalidRequestError, match="is alive"):
        lab.call(UnregisterBrokerRequest(node_id=3), replies.Done)


def test_a_voter_cannot_be_unregistered() -> None:
    lab = Lab(3)
    lab.fence(3)
    with pytest.raises(InvalidRequestError, match="`ottla quorum remove 3`"):
        lab.call(UnregisterBrokerRequest(node_id=3), replies.Done, voters=(1, 2, 3))
    lab.call(UnregisterBrokerRequest(node_id=3), replies.Done, voters=(1, 2))


def test_the_last_complete_replica_cannot_be_unregistered_before_an_unclean_election() -> None:
    lab = Lab(3)
    lab.create("t", (2, 3))
    lab.fence(2, 3)
    assert (lab.partition("t").isr, lab.partition("t").elr) == ((), (3,))
    lab.start(2)
    way_out = r"of 1 partition \(t\): start it; .* its data: `ottla topics elect t --unclean`"
    with pytest.raises(InvalidRequestError, match=way_out):
        lab.call(UnregisterBrokerRequest(node_id=3), replies.Done)
    lab.call(ElectLeaders(unclean=True, partitions=(("t", 0),)), replies.LeadersElected)
    lab.unregister(3)
    assert lab.partition("t").leader == 2


def test_the_error_for_the_only_replica_recommends_commands_that_work() -> None:
    lab = Lab(3)
    lab.create("t", *[(3,)] * 5)
    lab.fence(3)
    with pytest.raises(InvalidRequestError, match=r"of 5 partitions \(t\).* reassign t --move-off 3`, `o"):
        lab.call(UnregisterBrokerRequest(node_id=3), replies.Done)
    moves = tuple(Reassignment(topic="t", partition=each, replicas=(1,)) for each in range(5))
    lab.call(AlterPartitionReassignments(reassignments=moves), replies.ReassignmentsAltered)
    lab.call(ElectLeaders(unclean=True), replies.LeadersElected)
    lab.unregister(3)
    for number in range(5):
        now = lab.partition("t", number)
        assert (now.leader, now.replicas, now.reassigning) == (1, (1,), False)


def test_the_recommended_commands_do_not_rely_on_unregistered_brokers() -> None:
    """An unclean election was recommended although no replica could be elected."""
    lab = Lab(3)
    lab.create("t", (2, 3))
    lab.fence(2, 3)
    lab.unregister(2)
    with pytest.raises(InvalidRequestError, match=r"reassign t --move-off 3`, `.* elect t --unclean"):
        lab.call(UnregisterBrokerRequest(node_id=3), replies.Done)
    move = Reassignment(topic="t", partition=0, replicas=(1,))
    lab.call(AlterPartitionReassignments(reassignments=(move,)), replies.ReassignmentsAltered)
    lab.call(ElectLeaders(unclean=True), replies.LeadersElected)
    lab.unregister(3)
    assert lab.partition("t").leader == 1
