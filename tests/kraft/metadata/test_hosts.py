"""The controller keeps the replicas of a partition on different hosts, and lets the nodes of a host stop together."""

from collections import Counter
from collections.abc import Collection

import pytest

from ottla.kraft.metadata import replies, requests
from ottla.kraft.metadata.errors import InvalidReplicaAssignmentError
from ottla.kraft.metadata.image import snapshot_records
from ottla.kraft.metadata.records import RegisterBroker
from tests.kraft.metadata.lab import Lab

MIN_ISR = {"min.insync.replicas": "2"}


def create(lab: Lab, factor: int, partitions: int = 1, voters: Collection[int] = ()) -> replies.CreatedTopic:
    topic = requests.NewTopic(name="t", partitions=partitions, replication_factor=factor)
    return lab.call(requests.CreateTopics(topics=(topic,)), replies.TopicsCreated, voters=voters).topics[0]


def reassign(lab: Lab, *replicas: int) -> str:
    move = requests.Reassignment(topic="t", partition=0, replicas=replicas)
    reply = lab.call(requests.AlterPartitionReassignments(reassignments=(move,)), replies.ReassignmentsAltered)
    return refusal.message if (refusal := reply.partitions[0].refusal) else ""


def obstacle(lab: Lab, node_id: int, voters: Collection[int] = ()) -> str:
    return lab.call(requests.CheckSafeToStop(node_id=node_id), replies.StopChecked, voters=voters).obstacle


def with_shared_host() -> Lab:
    """Return a cluster in which all three replicas of a partition have come to be on host a."""
    lab = Lab(5, hosts="axyab")
    lab.create("t", (1, 2, 3), configs=MIN_ISR)
    for node_id in (2, 3):
        lab.hosts[node_id] = "a"
        lab.register(node_id, incarnation=lab.image.brokers[node_id].incarnation)
    return lab


@pytest.mark.parametrize("seed", range(5))
def test_first_and_added_partitions_are_spread_over_hosts_and_nodes(seed: int) -> None:
    lab = Lab(9, hosts="aaabbbccc", seed=seed)
    create(lab, 3, partitions=3)
    assert {lab.hosts[lab.partition("t", number).leader] for number in range(3)} == set("abc")
    lab.call(requests.CreatePartitions(topic="t", total_count=18), replies.Done)
    partitions = [partition for _, _, partition in lab.image.partitions()]
    assert all({lab.hosts[replica] for replica in partition.replicas} == set("abc") for partition in partitions)
    assert set(Counter(partition.leader for partition in partitions).values()) == {2}


def test_a_dead_host_gets_a_replica_rather_than_a_live_host_a_second_one() -> None:
    lab = Lab(3, hosts="aab")
    lab.fence(3)
    create(lab, 2)
    assert lab.partition("t").replicas[1] == 3


def test_more_replicas_than_hosts_are_refused() -> None:
    refusal = create(Lab(4, hosts="aabb"), 3, voters=(1, 2, 3)).refusal
    assert "the 4 brokers run on 2 hosts" in refusal.message


@pytest.mark.parametrize(("voters", "factor"), [((1, 2, 3), 2), ((1, 3, 5), 0), ((1,), 0)])
def test_only_voters_that_share_a_host_lower_the_default(voters: tuple[int, ...], factor: int) -> None:
    lab = Lab(4, hosts="aabb", static={"default.replication.factor": "3"})
    assert create(lab, -1, voters=voters).replication_factor == factor


def test_assignments_must_not_share_a_host_but_a_replica_may_move_within_one() -> None:
    lab = Lab(3, hosts="aab")
    lab.create("t", (1, 3))
    with pytest.raises(InvalidReplicaAssignmentError, match=r"on host 'a' \(brokers 1, 2\)"):
        lab.call(requests.CreatePartitions(topic="t", total_count=2, assignments=((1, 2),)), replies.Done)
    assert reassign(lab, 2, 3) == ""
    assert "on host 'a'" in reassign(lab, 1, 2, 3)


def test_replicas_that_share_a_host_can_be_reordered_and_separated_in_steps() -> None:
    lab = with_shared_host()
    assert "on host 'a'" in reassign(lab, 1, 2, 3, 4)
    assert reassign(lab, 3, 2, 1) == reassign(lab, 1, 2, 5) == ""


def test_a_snapshot_has_the_hosts() -> None:
    records = snapshot_records(Lab(2, hosts="ab").image)
    assert [record.host for record in records if isinstance(record, RegisterBroker)] == ["a", "b"]


def test_only_other_hosts_wait_for_a_node_that_is_stopping() -> None:
    lab = Lab(6, hosts="abcabc")
    lab.heartbeat(1, wants_shutdown=True)
    assert (obstacle(lab, 4), obstacle(lab, 5)) == ("", "node 1 is stopping")


def test_a_node_waits_while_another_node_of_its_host_is_needed() -> None:
    lab = Lab(6, hosts="abcabc")
    lab.create("t", (1, 2, 3), configs=MIN_ISR)
    lab.fence(3)
    assert "t-0 would fall below" in obstacle(lab, 4)
    assert "lose its majority" in obstacle(lab, 4, voters=(1, 2, 3))
    assert obstacle(lab, 6, voters=(1, 2, 3)) == ""


def test_replicas_that_share_a_host_stop_in_turn() -> None:
    lab = with_shared_host()
    assert obstacle(lab, 1) == ""
    lab.heartbeat(1, wants_shutdown=True)
    assert "t-0 would fall below" in obstacle(lab, 2)
