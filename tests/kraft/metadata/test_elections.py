"""Elections on request (I5: unclean elections need permission and are counted)."""

import pytest

from ottla.errors import ErrorCode
from ottla.kraft.metadata import replies
from ottla.kraft.metadata.effective_config import topic_resource
from ottla.kraft.metadata.records import CLUSTER
from ottla.kraft.metadata.requests import (
    AlterPartition,
    ElectLeaders,
    IsrMember,
    IsrProposal,
    LogEnd,
    RebalanceLeaders,
    RecoverPartitions,
    ReplicaLog,
)
from tests.kraft.metadata.lab import EVERYBODY, Lab

UNCLEAN_KEY = "unclean.leader.election.enable"


def elect(lab: Lab, *partitions: tuple[str, int], unclean: bool = False) -> list[tuple[str, int, int, ErrorCode]]:
    request = ElectLeaders(unclean=unclean, partitions=partitions)
    return [
        (one.topic, one.partition, one.leader, ErrorCode(one.refusal.code if one.refusal else 0))
        for one in lab.call(request, replies.LeadersElected).partitions
    ]


def moved_leader() -> Lab:
    """Return a lab with a topic whose preferred leader has rejoined the ISR."""
    lab = Lab(3)
    lab.create("t", (1, 2, 3))
    lab.fence(1)
    lab.heartbeat(1)
    lab.propose_isr("t", (1, 2, 3))
    assert lab.partition("t").leader == 2
    return lab


def dead_isr() -> Lab:
    """Return a lab with a topic whose only live replica is in neither the ISR nor the ELR."""
    lab = Lab(2)
    lab.create("t", (1, 2))
    lab.fence(2, 1)
    lab.heartbeat(2)
    assert (lab.partition("t").leader, lab.partition("t").elr) == (-1, (1,))
    return lab


def test_the_preferred_leader_is_elected() -> None:
    lab = moved_leader()
    assert elect(lab, ("t", 0)) == [("t", 0, 1, ErrorCode.NONE)]
    assert (lab.partition("t").leader, lab.partition("t").leader_epoch) == (1, 2)
    assert elect(lab, ("t", 0)) == [("t", 0, -1, ErrorCode.ELECTION_NOT_NEEDED)]
    assert elect(lab) == []


def test_a_preferred_leader_that_is_not_in_sync_is_not_elected() -> None:
    lab = Lab(2)
    lab.create("t", (1, 2))
    lab.fence(1)
    lab.heartbeat(1)
    expected = [("t", 0, -1, ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE)]
    assert elect(lab, ("t", 0)) == expected
    assert elect(lab) == expected
    assert lab.partition("t").leader == 2


def test_elections_of_unknown_partitions_are_rejected() -> None:
    lab = moved_leader()
    unknown = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert elect(lab, ("u", 0), ("t", 1)) == [("u", 0, -1, unknown), ("t", 1, -1, unknown)]


def test_without_permission_only_isr_and_elr_members_become_leader() -> None:
    """I5, KAFKA-4623: no later request causes an unclean election either."""
    lab = dead_isr()
    lab.heartbeat(2)
    lab.call(RebalanceLeaders(brokers=EVERYBODY), replies.LeadersRebalanced)
    elect(lab)
    lab.configure(topic_resource("t"), {"retention.ms": "5"})
    assert lab.partition("t").leader == -1
    assert lab.image.unclean_elections == 0


def test_an_operator_can_request_an_unclean_election_and_it_is_counted() -> None:
    lab = dead_isr()
    assert elect(lab, ("t", 0), unclean=True) == [("t", 0, 2, ErrorCode.NONE)]
    assert lab.image.unclean_elections == 1
    assert (lab.partition("t").isr, lab.partition("t").elr) == ((2,), ())
    assert elect(lab, ("t", 0), unclean=True)[0][3] is ErrorCode.ELECTION_NOT_NEEDED
    assert elect(lab, unclean=True) == []


def test_a_returning_elr_member_becomes_leader_without_an_unclean_election() -> None:
    lab = dead_isr()
    lab.heartbeat(1)
    assert lab.partition("t").leader == 1
    assert lab.image.unclean_elections == 0


def test_an_unclean_election_needs_a_live_replica() -> None:
    lab = dead_isr()
    lab.fence(2)
    assert elect(lab, unclean=True) == [("t", 0, -1, ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE)]


def test_a_setting_can_allow_unclean_elections_and_they_are_counted() -> None:
    for resource in (topic_resource("t"), CLUSTER):
        lab = dead_isr()
        lab.configure(resource, {UNCLEAN_KEY: "true"})
        assert (lab.compare_equal_logs("t").leader, lab.image.unclean_elections) == (2, 1)
        lab.configure(resource, {UNCLEAN_KEY: "false"})
        lab.fence(2)
        lab.heartbeat(1)
        assert (lab.compare_equal_logs("t").leader, lab.image.unclean_elections) == (-1, 1)


def test_leadership_returns_to_a_limited_number_of_preferred_leaders_at_a_time() -> None:
    lab = Lab(2)
    lab.create("t", *[(1, 2)] * 5)
    lab.create("lagging", (1, 2))
    lab.fence(1)
    lab.heartbeat(1)
    for number in range(5):
        topic = lab.image.topics_by_name["t"]
        partition = topic.partitions[number]
        proposal = IsrProposal(
            topic_id=topic.topic_id,
            partition=number,
            leader_epoch=partition.leader_epoch,
            partition_epoch=partition.partition_epoch,
            isr=(IsrMember(1, lab.epoch(1)), IsrMember(2, lab.epoch(2))),
        )
        lab.call(AlterPartition(node_id=2, broker_epoch=lab.epoch(2), proposals=(proposal,)), replies.PartitionsAltered)
    first = lab.call(RebalanceLeaders(brokers=EVERYBODY, max_changes=3), replies.LeadersRebalanced)
    assert (first.moved, first.more) == (3, True)
    second = lab.call(RebalanceLeaders(brokers=EVERYBODY, max_changes=3), replies.LeadersRebalanced)
    assert (second.moved, second.more) == (2, False)
    assert lab.partition("lagging").leader == 2


def test_leadership_returns_only_to_the_listed_brokers() -> None:
    lab = Lab(2)
    lab.create("t", (1, 2))
    lab.fence(1)
    lab.heartbeat(1)
    lab.propose_isr("t", (1, 2))
    assert lab.call(RebalanceLeaders(brokers=(2,)), replies.LeadersRebalanced).moved == 0
    assert lab.call(RebalanceLeaders(brokers=(1, 2)), replies.LeadersRebalanced).moved == 1


def test_leadership_does_not_return_when_rebalancing_is_disabled() -> None:
    lab = Lab(2)
    lab.create("t", (1, 2))
    lab.fence(1)
    lab.heartbeat(1)
    lab.propose_isr("t", (1, 2))
    lab.configure(CLUSTER, {"auto.leader.rebalance.enable": "false"})
    assert lab.call(RebalanceLeaders(brokers=EVERYBODY), replies.LeadersRebalanced).moved == 0
    lab.configure(CLUSTER, unset=("auto.leader.rebalance.enable",))
    assert lab.call(RebalanceLeaders(brokers=EVERYBODY), replies.LeadersRebalanced).moved == 1


def test_the_clusters_rebalance_interval_overrides_a_nodes_file() -> None:
    key = "leader.imbalance.check.interval.seconds"
    lab = Lab(1, static={key: "7"})
    assert lab.controller.rebalance_interval_s(lab.image) == 7
    lab.configure(CLUSTER, {key: "60"})
    assert lab.controller.rebalance_interval_s(lab.image) == 60


@pytest.mark.parametrize("since", ["nothing", "restart", "election"])
def test_an_unclean_recovery_uses_only_logs_that_cannot_have_changed(since: str) -> None:
    lab = Lab(2)
    lab.create("t", (1, 2), configs={"flush.policy": "os"})
    for node_id in (1, 2):
        lab.fence(node_id)
    for node_id in (1, 2):
        lab.register(node_id, clean_shutdown=False)
        lab.heartbeat(node_id)
    logs = {1: ReplicaLog(LogEnd(epoch=0, offset=10)), 2: ReplicaLog(LogEnd(epoch=0, offset=50))}
    request = RecoverPartitions(partitions=(lab.compared_logs("t", logs),))
    if since == "restart":
        lab.fence(1)
        lab.register(1, clean_shutdown=False)
        lab.heartbeat(1)
    elif since == "election":
        lab.call(ElectLeaders(unclean=True), replies.LeadersElected)
    elected = lab.call(request, replies.LeadersElected).partitions
    assert (len(elected), lab.partition("t").leader) == {"nothing": (1, 2), "restart": (0, -1), "election": (0, 1)}[
        since
    ]
