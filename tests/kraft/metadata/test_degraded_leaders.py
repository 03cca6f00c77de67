"""Which replica leads while brokers or links are degraded."""

import pytest

from ottla.kraft.metadata.degradation import Degradation, Health, Reason
from ottla.kraft.metadata.replies import LeadersRebalanced
from ottla.kraft.metadata.requests import MoveLeadersOff
from tests.kraft.metadata.lab import Lab


def degraded(reason: Reason, *node_ids: int) -> Health:
    return Health(degradations=tuple(Degradation(node_id, reason) for node_id in node_ids))


def broken(*links: tuple[int, int]) -> Health:
    return Health(degradations=tuple(Degradation(one, Reason.BROKEN_LINK, other) for one, other in links))


def move(lab: Lab, health: Health, max_changes: int = 500) -> int:
    lab.health = health
    return lab.call(MoveLeadersOff(max_changes=max_changes), LeadersRebalanced).moved


@pytest.mark.parametrize("reason", [Reason.DISK_FULL, Reason.SLOW_DISK, Reason.NO_FILE_DESCRIPTORS])
def test_a_degraded_broker_leads_only_partitions_without_a_healthy_in_sync_replica(reason: Reason) -> None:
    lab = Lab(3)
    lab.create("t", (1, 2, 3))
    lab.create("alone", (1,))
    lab.create("behind", (1, 3))
    lab.propose_isr("behind", (1,))
    assert move(lab, degraded(reason, 1, 2)) == 1
    assert (lab.partition("t").leader, lab.partition("t").isr) == (3, (1, 2, 3))
    assert move(lab, degraded(reason, 1, 2)) == 0
    assert move(lab, degraded(reason, 1, 2, 3)) == 0


def test_leaderships_move_in_steps() -> None:
    lab = Lab(2)
    for name in "abc":
        lab.create(name, (1, 2))
    assert [move(lab, degraded(Reason.SLOW_DISK, 1), max_changes=2) for _ in range(3)] == [2, 1, 0]


def test_failovers_and_new_partitions_prefer_healthy_brokers() -> None:
    lab = Lab(3)
    lab.create("t", (1, 2, 3))
    lab.health = degraded(Reason.SLOW_DISK, 2)
    lab.create("new", (2, 3, 1))
    lab.fence(1)
    assert (lab.partition("t").leader, lab.partition("new").leader) == (3, 3)
    lab.fence(3)
    assert lab.partition("t").leader == 2


def test_a_leader_stays_if_it_reaches_enough_replicas_or_no_other_does() -> None:
    lab = Lab(3)
    lab.create("t", (1, 2, 3))
    assert move(lab, broken((1, 2))) == 0
    assert move(lab, broken((1, 2), (1, 3), (2, 3))) == 0
    assert move(lab, broken((1, 2), (1, 3))) == 1


@pytest.mark.parametrize("has_restarted", [False, True])
def test_an_eligible_replica_replaces_a_leader_that_reaches_too_few(has_restarted: bool) -> None:
    """The old leader stays eligible. A replica that has restarted may have lost records."""
    lab = Lab(3)
    lab.create("t", (1, 2, 3), configs={"min.insync.replicas": "2", "unclean.leader.election.enable": "true"})
    lab.propose_isr("t", (1, 3))
    lab.propose_isr("t", (1,))
    if has_restarted:
        lab.fence(3)
        lab.start(3)
    move(lab, broken((1, 2), (1, 3)))
    partition = lab.partition("t")
    assert (partition.leader, partition.isr, partition.elr) == ((1, (1,), (3,)) if has_restarted else (3, (3,), (1,)))
    assert not lab.image.unclean_elections


@pytest.mark.parametrize("isr", [(1, 3), (1,)])
@pytest.mark.parametrize(
    ("reason", "leader"),
    [(Reason.SLOW_DISK, 3), (Reason.SLOW_RESPONSES, 3), (Reason.DISK_FULL, 1), (Reason.NO_FILE_DESCRIPTORS, 1)],
)
def test_a_slow_replica_replaces_a_leader_that_reaches_too_few_until_a_healthy_one_has_caught_up(
    isr: tuple[int, ...], reason: Reason, leader: int
) -> None:
    lab = Lab(3)
    lab.create("t", (1, 3, 2), configs={"min.insync.replicas": "2"})
    lab.propose_isr("t", (1, 3))
    lab.propose_isr("t", isr)
    health = Health(degradations=(*broken((1, 2), (1, 3)).degradations, Degradation(3, reason)))
    move(lab, health)
    assert lab.partition("t").leader == leader
    assert move(lab, health) == 0
    lab.propose_isr("t", (1, 2, 3))
    move(lab, health)
    assert lab.partition("t").leader == 2
