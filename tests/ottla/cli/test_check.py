"""`ottla cluster check` for scripts."""

import asyncio

import pytest

from ottla.client import cluster_check
from ottla.client.cluster_check import NO_CONTROLLER, TOO_FEW_IN_SYNC, Finding, missing
from ottla.local.cluster import LocalCluster
from ottla.simulator.loop import simulate
from ottla.v1 import admin_pb2 as pb
from tests.ottla.cli.conftest import Ottla

pytestmark = pytest.mark.level("nightly")


def test_check_covers_healthy_degraded_and_recovering_clusters(ottla: Ottla, cluster: LocalCluster) -> None:
    ottla("topics create checked --partitions 4")
    well = ottla("cluster check --wait 150s")
    assert (well.code, well.err) == (0, "")
    assert "healthy: 4 nodes are up" in well.out
    few = ottla("cluster check --nodes 5")
    assert (few.code, few.out) == (1, "")
    assert few.err == "ottla: not healthy: 4 of 5 nodes have joined\n"
    cluster.kill(3)
    # The cluster may take a moment to notice. From then on the check reports the failure.
    while (broken := ottla("cluster check --json")).code == 0:
        pass
    assert broken.code == 1
    assert broken.facts["ok"] is False
    # Until the controller has fenced the node, the check only knows that it does not respond.
    reports = "node 3 is unavailable", "node 3 did not respond"
    assert any(problem.startswith(reports) for problem in broken.facts["problems"]), broken.out
    waited = ottla("cluster check --wait 2s")
    assert waited.code == 1
    assert "node 3 is unavailable" in waited.err
    cluster.start(3)
    again = ottla("cluster check --wait 150s --json")
    assert (again.code, again.facts["ok"], again.facts["problems"]) == (0, True, [])
    assert again.facts["round_trip_s"] > 0


def test_a_duration_is_validated(ottla: Ottla) -> None:
    assert ottla("cluster check --wait soon").code == 2


def test_the_users_topics_are_named_first() -> None:
    cluster = pb.DescribeClusterResponse(controller_id=1, brokers=[pb.Broker(node_id=1, disk_full=True)])
    partitions = [pb.Partition(leader_id=1, replicas=[1], isr=[1])]
    topics = [
        pb.Topic(name=name, partitions=partitions, min_insync_replicas=1) for name in ("__a", "g.dead-letters", "t")
    ]
    assert "fail in t-0, g.dead-letters-0" in missing(cluster, topics)[0]


def test_all_problems_are_listed_by_severity() -> None:
    brokers = [pb.Broker(node_id=1, clock_off_ms=-90_000), pb.Broker(node_id=2, fenced=True, disk_full=True)]
    partitions = [
        pb.Partition(partition=0, leader_id=1, replicas=[1, 2], isr=[1]),
        pb.Partition(partition=1, leader_id=-1, replicas=[2], elr=[2]),
        pb.Partition(partition=2, leader_id=1, replicas=[1], isr=[1]),
        pb.Partition(partition=3, leader_id=-1, replicas=[1, 2]),
        pb.Partition(partition=4, leader_id=-1, replicas=[1]),
    ]
    topic = pb.Topic(name="t", partitions=partitions, min_insync_replicas=2)
    whole = pb.DescribeClusterResponse(controller_id=1, brokers=[pb.Broker(node_id=1)])
    assert missing(whole, []) == []
    assert missing(pb.DescribeClusterResponse(controller_id=-1, brokers=brokers), [topic]) == [
        NO_CONTROLLER,
        "node 2 is unavailable",
        "the disk is full on node 2 (too little space or too few inodes: see df -h and df -i)",
        "the clock differs from the others' on node 1",
        (
            "only one host is up, so no majority confirms the time: until another host returns, nothing expires by "
            "age on a node that has restarted or whose clock was set"
        ),
        "there is no leader for t-1 (waiting for node 2, which has all records)",
        "there is no leader for t-3 (every replica may lack records: waiting for node 2, which may have the most)",
        "there is no leader for t-4 (every replica may lack records: it needs `ottla topics elect --unclean`)",
        "a replica is out of sync in t-0, t-1, t-3 and 1 more",
    ]
    assert missing(whole, [topic])[0] == f"writes with acks=all fail in t-0 ({TOO_FEW_IN_SYNC})"
    restarted = pb.Topic(name="t", partitions=[pb.Partition(leader_id=-1, replicas=[1, 2], elr=[1, 2])])
    assert (
        "there is no leader for t-0 (node 1 has restarted: waiting up to eligible.leader.wait.ms for node 2, "
        "to compare logs)"
    ) in missing(pb.DescribeClusterResponse(brokers=brokers), [restarted])


def test_the_cause_is_reported_although_the_last_check_was_cut_short(monkeypatch: pytest.MonkeyPatch) -> None:
    async def slow_check(_: object) -> Finding:
        await asyncio.sleep(3)
        return Finding(["node 3 is unavailable"])

    monkeypatch.setattr("ottla.client.cluster_check._CheckAttempt.run_check", slow_check)
    assert simulate(cluster_check.check_cluster("node1:9090", wait_s=5)).problems == ["node 3 is unavailable"]
