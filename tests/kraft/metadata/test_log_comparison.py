"""Elections among replicas that have restarted, or that know of a loss."""

import pytest

from ottla.kraft.metadata import replies
from ottla.kraft.metadata.log_comparison import Comparison, leaderless_partitions
from ottla.kraft.metadata.requests import DiscardLogs, ElectLeaders, LogEnd, LostLog
from tests.kraft.metadata.lab import Lab


def after_an_outage(**configs: str) -> Lab:
    """Return a cluster whose brokers are all fenced. Replicas 2 and 3 of its topic are eligible."""
    lab = Lab(3)
    lab.create("t", (1, 2, 3), configs={"min.insync.replicas": "2", **configs})
    lab.fence(1, 2, 3)
    assert lab.partition("t").elr == (2, 3)
    return lab


def report_loss(lab: Lab, node_id: int, *, is_empty: bool = False) -> None:
    lab.register(node_id, lost_logs=(LostLog(lab.image.topics_by_name["t"].topic_id, 0, is_empty),))
    lab.heartbeat(node_id)


def test_an_eligible_replica_that_has_not_restarted_leads_at_once() -> None:
    lab = after_an_outage()
    lab.start(2)
    assert lab.partition("t").leader == -1
    lab.heartbeat(3)
    assert (lab.partition("t").leader, lab.partition("t").elr) == (3, (2,))
    lab.fence(3)
    assert lab.partition("t").leader == -1, "2 has still not been in sync since its restart"


@pytest.mark.parametrize(
    ("second", "third", "damaged", "leader"),
    [
        (LogEnd(0, 9), LogEnd(0, 9), (), 2),
        (LogEnd(0, 8), LogEnd(0, 9), (), 3),
        (LogEnd(0, 9), LogEnd(1, 5), (), 3),
        (LogEnd(0, 9), LogEnd(0, 9), (2,), 3),
        (LogEnd(0, 9), LogEnd(0, 8), (2,), 2),
        (LogEnd(1 << 20, 9), LogEnd(0, 9), (), 3),
    ],
)
def test_the_best_log_wins(second: LogEnd, third: LogEnd, damaged: tuple[int, ...], leader: int) -> None:
    lab = after_an_outage()
    lab.start(2)
    lab.start(3)
    partition = lab.compare_logs("t", {2: second, 3: third}, damaged)
    assert (partition.leader, partition.elr, lab.image.unclean_elections) == (leader, (5 - leader,), 0)


def test_an_election_without_a_second_log_is_unclean() -> None:
    lab = after_an_outage()
    lab.start(2)
    partition = lab.compare_logs("t", {2: LogEnd(0, 9)})
    assert (partition.leader, partition.unclean_epoch, lab.image.unclean_elections) == (2, partition.leader_epoch, 1)


def test_an_operator_ends_the_wait_and_gets_an_eligible_replica() -> None:
    lab = after_an_outage()
    lab.start(1)
    lab.start(3)
    lab.call(ElectLeaders(unclean=True), replies.LeadersElected)
    assert (lab.partition("t").leader, lab.image.unclean_elections) == (3, 1)


def test_a_replica_that_reports_a_loss_is_not_eligible_and_nobody_waits_for_it() -> None:
    lab = after_an_outage()
    report_loss(lab, 2)
    assert (lab.partition("t").leader, lab.partition("t").elr) == (-1, (3,))
    lab.start(3)
    assert (lab.partition("t").leader, lab.image.unclean_elections) == (3, 0)


@pytest.mark.parametrize(("replicas", "comparison"), [((1,), Comparison.ALL), ((2, 1), Comparison.NONE)])
def test_only_the_only_replica_recovers_from_a_loss_without_an_operator(
    replicas: tuple[int, ...], comparison: Comparison
) -> None:
    lab = Lab(2)
    lab.create("t", replicas, configs={"min.insync.replicas": "1"})
    lab.fence(2, 1)
    report_loss(lab, 1, is_empty=True)
    assert [partition.comparison for partition in leaderless_partitions(lab.image, {})] == [comparison]


@pytest.mark.parametrize(("node_id", "isr"), [(1, (1, 2)), (2, (1,))])
def test_only_a_follower_may_discard_its_log(node_id: int, isr: tuple[int, ...]) -> None:
    lab = Lab(2)
    partitions = ((lab.create("t", (1, 2), configs={"min.insync.replicas": "2"}), 0),)
    request = DiscardLogs(node_id=node_id, broker_epoch=lab.epoch(node_id), partitions=partitions)
    is_discarded = lab.call(request, replies.LogsDiscarded).partitions == partitions
    partition = lab.partition("t")
    assert (is_discarded, partition.isr, partition.elr) == (node_id == 2, isr, ())
    assert partition.leader_epoch == is_discarded, "the leader must forget the progress of the old log"
