"""Clients leave a node that a network partition has cut off from its cluster, although they still reach it."""

import pytest

from ottla.chaos.scenario import ChaosScenario, FaultRule, Workload
from ottla.chaos.simulation import simulate_scenario
from ottla.cluster.listeners.kafka.lost_cluster import closes_after_metadata


@pytest.mark.parametrize("node", [1, 2, 3])
def test_a_group_member_finds_its_new_coordinator(node: int) -> None:
    """A member asks the node that has answered last, and some of the three groups have their coordinator there."""
    workload = Workload(partitions=1, rate=2, producers=("grpc",), consumers=(), groups=(("grpc",),) * 3)
    rule = FaultRule(("isolate",), (f"node:{node}",), seconds=5, at=1, until_failover=True)
    verdict = simulate_scenario(ChaosScenario(seconds=2, workload=workload, faults=(rule,))).verdict
    assert verdict.result == "pass", verdict.explanation


@pytest.mark.parametrize(
    ("age_s", "expired_s", "closes"),
    [
        (600, 0, False),
        (600, 1.5, False),
        (600, 2, True),
        (0.1, 3, False),
        (1, 3, True),
        (9, 600, False),
        (10, 600, True),
    ],
)
def test_a_kafka_connection_stays_open_longer_in_a_long_outage(age_s: float, expired_s: float, closes: bool) -> None:
    assert closes_after_metadata(expired_s, age_s) == closes
