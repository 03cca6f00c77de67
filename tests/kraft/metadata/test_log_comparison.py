"""Elections among replicas that have restarted, or that know of a loss."""

import pytest
from msgspec.structs import replace

from ottla.kraft.metadata import replies
from ottla.kraft.metadata.log_comparison import ANSWER_WAIT_MS, Awaited, Logs, Wait, find_wait, leaderless_partitions
from ottla.kraft.metadata.requests import (
    DiscardLogs,
    ElectLeaders,
    FenceBroker,
    LogEnd,
    LostLog,
    RecoverPartitions,
    ReplicaLog,
)
from tests.kraft.metadata.lab import Lab

ELIGIBLE_WAIT_MS = 30_000


def log(*ends: tuple[int, int], is_damaged: bool = False) -> ReplicaLog:
    """Return a log in which these leader epochs end at these offsets."""
    *earlier, last = (LogEnd(*end) for end in ends)
    return ReplicaLog(last, epoch_ends=tuple(earlier), is_damaged=is_damaged)


def wait_of(lab: Lab, logs: Logs, waited_ms: int = 0, running: tuple[int, ...] = ()) -> Wait | None:
    (partition,) = leaderless_partitions(lab.image, {})
    return find_wait(partition, logs, running, waited_ms, ELIGIBLE_WAIT_MS)


def restart(lab: Lab, *node_ids: int) -> Lab:
    for node_id in node_ids:
        lab.start(node_id)
    return lab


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


@pytest.mark.parametrize("min_isr", ["1", "2"])
def test_replicas_that_are_fenced_together_stay_eligible(min_isr: str) -> None:
    lab = Lab(3)
    lab.create("t", (1, 2, 3), configs={"min.insync.replicas": min_isr})
    lab.create("others", (2, 3))
    others = {2: lab.epoch(2), 3: lab.epoch(3)}
    lab.call(FenceBroker(node_id=1, broker_epoch=lab.epoch(1), others=others), replies.LeadersRebalanced)
    assert (lab.partition("t").elr, lab.partition("others").elr) == ((1, 2, 3), (2, 3))


@pytest.mark.parametrize(
    ("first", "second", "third", "leader"),
    [
        (None, log((0, 9)), log((0, 9)), 2),
        (None, log((0, 8)), log((0, 9)), 3),
        (None, log((0, 9)), log((0, 4), (1, 5)), 3),
        (None, log((0, 9), is_damaged=True), log((0, 9)), 3),
        (None, log((0, 9), is_damaged=True), log((0, 8)), 2),
        (None, log((1 << 20, 9)), log((0, 9)), 3),
        # Replica 1 is not eligible.
        (log((0, 10)), log((0, 9)), log((0, 9)), 2),
        (log((0, 9), (1, 10)), log((0, 9)), log((0, 9)), 2),
        (log((1, 3)), log((-1, 0)), log((-1, 0)), 2),
    ],
)
def test_the_best_eligible_log_wins_a_confirmed_election(
    first: ReplicaLog | None, second: ReplicaLog, third: ReplicaLog, leader: int
) -> None:
    lab = restart(after_an_outage(), 1, 2, 3)
    partition = lab.compare_logs("t", {1: first, 2: second, 3: third})
    assert (partition.leader, set(partition.elr)) == (leader, {2, 3} - {leader})
    assert (partition.unclean_epoch, lab.image.unclean_elections) == (0, 0)


@pytest.mark.parametrize(
    ("other", "witness", "wins"),
    [
        (log((0, 9)), log((0, 9)), False),
        (log((0, 10)), log((0, 9)), True),
        (log((0, 10), is_damaged=True), log((0, 9)), False),
        (log((0, 9), (1, 10)), log((0, 9)), True),
        (log((0, 8), (1, 10)), log((0, 9)), False),
        (log((0, 20)), log((0, 8), (1, 9)), False),
        (log((1, 3)), log((-1, 0)), True),
        (replace(log((1, 20)), start_offset=9), log((0, 9)), True),
        # Epoch 1 must begin at the same offset, as far as the logs still show that.
        (log((0, 5), (1, 10)), log((0, 5), (1, 9)), True),
        (log((0, 7), (1, 10)), log((0, 5), (1, 9)), False),
        (log((0, 7), (1, 10)), log((1, 9)), False),
        (log((0, 5), (1, 10)), replace(log((1, 9)), start_offset=6), True),
        (replace(log((1, 10)), start_offset=6), log((0, 5), (1, 9)), True),
    ],
)
def test_a_longer_log_that_contains_the_only_witness_wins(other: ReplicaLog, witness: ReplicaLog, wins: bool) -> None:
    lab = restart(after_an_outage(), 1, 2)
    assert lab.compare_logs("t", {1: other, 2: witness}).leader == (1 if wins else 2)


def test_a_replica_that_is_not_eligible_is_no_second_witness() -> None:
    lab, logs = restart(after_an_outage(), 1, 2), {1: log((0, 9)), 2: log((0, 9))}
    assert wait_of(lab, logs, ELIGIBLE_WAIT_MS - 1) == Wait(Awaited.SECOND_WITNESS, (3,))
    assert wait_of(lab, logs, ELIGIBLE_WAIT_MS) is None
    partition = lab.compare_logs("t", logs)
    assert (partition.leader, partition.unclean_epoch, lab.image.unclean_elections) == (2, partition.leader_epoch, 1)


def test_two_witnesses_wait_only_for_eligible_replicas_that_run() -> None:
    lab, logs = restart(after_an_outage(), 2, 3), {2: log((0, 9)), 3: log((0, 9))}
    assert wait_of(lab, logs, running=(1,)) is None
    lab = Lab(3)
    lab.create("t", (1, 2, 3), configs={"min.insync.replicas": "3"})
    lab.fence(1, 2, 3)
    assert wait_of(restart(lab, 2, 3), logs) is None
    assert wait_of(lab, logs, running=(1,)) == Wait(Awaited.ANSWERS, (1,))
    assert wait_of(lab, logs, ANSWER_WAIT_MS, running=(1,)) is None


@pytest.mark.parametrize(
    ("process", "is_damaged", "is_enough"),
    [("in sync", False, True), ("in sync", True, False), ("later", False, False)],
)
def test_the_clean_stop_of_the_process_that_was_in_sync_replaces_a_second_witness(
    process: str, is_damaged: bool, is_enough: bool
) -> None:
    lab = after_an_outage()
    epochs = {"in sync": lab.epoch(2), "later": lab.register(2)}
    logs = {2: replace(log((0, 9), is_damaged=is_damaged), clean_stop_epoch=epochs[process])}
    assert (wait_of(restart(lab, 2), logs) is None) == is_enough
    assert (lab.compare_logs("t", logs).unclean_epoch == 0) == is_enough


def test_the_only_eligible_replica_waits_briefly_for_the_others_and_is_not_confirmed() -> None:
    lab = after_an_outage()
    report_loss(lab, 2)
    assert (lab.partition("t").leader, lab.partition("t").elr) == (-1, (3,))
    logs = {2: log((0, 5)), 3: log((0, 9))}
    assert wait_of(restart(lab, 3), logs) == Wait(Awaited.ANSWERS, (1,))
    assert wait_of(lab, logs, ANSWER_WAIT_MS) is None
    partition = lab.compare_logs("t", logs)
    assert (partition.leader, partition.unclean_epoch, lab.image.unclean_elections) == (3, partition.leader_epoch, 0)


def test_a_single_replica_never_waits() -> None:
    lab = Lab(1)
    lab.create("t", (1,))
    lab.fence(1)
    assert wait_of(restart(lab, 1), {1: log((0, 9))}) is None
    assert lab.compare_equal_logs("t").unclean_epoch == 0


def test_a_log_that_cannot_be_opened_stays_eligible_but_is_no_witness() -> None:
    lab = after_an_outage()
    lost = LostLog(lab.image.topics_by_name["t"].topic_id, 0, is_empty=True)
    lab.register(2, lost_logs=(lost,), unreadable_logs=("t-0",))
    lab.heartbeat(2)
    assert wait_of(lab, {2: None}, ELIGIBLE_WAIT_MS) == Wait(Awaited.ELIGIBLE, (2, 3))
    partition = restart(lab, 3).compare_logs("t", {2: None, 3: log((0, 9))})
    assert (partition.leader, partition.elr, partition.unclean_epoch) == (3, (2,), partition.leader_epoch)


def test_the_setting_for_unclean_elections_waits_only_for_running_replicas() -> None:
    lab = restart(after_an_outage(**{"unclean.leader.election.enable": "true"}), 1)
    assert lab.partition("t").leader == -1, "the logs are compared first"
    assert wait_of(lab, {1: log((0, 9))}) is None
    assert wait_of(lab, {1: log((0, 9))}, running=(2,)) == Wait(Awaited.ANSWERS, (2,))


@pytest.mark.parametrize(
    ("first", "second", "leader"),
    [(log((0, 9)), log((0, 8)), 1), (log((0, 9)), log((0, 4), (1, 5)), 2), (None, log((-1, 0)), 2)],
)
def test_without_an_eligible_replica_the_highest_epoch_and_then_the_longest_log_wins(
    first: ReplicaLog | None, second: ReplicaLog, leader: int
) -> None:
    lab = restart(after_an_outage(), 1)
    report_loss(lab, 2)
    assert wait_of(lab, {1: first, 2: second}, ELIGIBLE_WAIT_MS) == Wait(Awaited.ELIGIBLE, (3,))
    assert lab.elect_uncleanly("t", {1: first, 2: second}).leader == leader
    assert (lab.partition("t").elr, lab.image.unclean_elections) == ((), 1)


def test_an_operator_ends_the_wait_and_gets_an_eligible_replica() -> None:
    lab = restart(after_an_outage(), 1, 3)
    assert lab.elect_uncleanly("t", {1: log((0, 4), (1, 20)), 3: log((0, 9))}).leader == 3
    assert lab.image.unclean_elections == 1


@pytest.mark.parametrize(
    ("fault", "advice"), [("silent", "stop node 1 to let"), ("not asked", "try again"), ("restarted", "try again")]
)
def test_an_operators_election_is_refused_unless_all_running_replicas_were_compared(fault: str, advice: str) -> None:
    lab = restart(after_an_outage(), 1, 3)
    logs = lab.equal_logs("t") if fault == "restarted" else {3: log((0, 9))}
    compared = replace(lab.compared_logs("t", logs), silent=(1,) if fault == "silent" else ())
    if fault == "restarted":
        lab.fence(1)
        lab.start(1)
    (result,) = lab.call(ElectLeaders(unclean=True, compared=(compared,)), replies.LeadersElected).partitions
    assert (result.refusal.retriable, advice in result.refusal.message, lab.partition("t").leader) == (True, True, -1)


@pytest.mark.parametrize("change", ["fenced", "restarted", "lost"])
def test_an_outdated_comparison_elects_nobody(change: str) -> None:
    lab = restart(after_an_outage(), 2, 3)
    compared = lab.compared_logs("t", {3: log((0, 9))} if change == "lost" else lab.equal_logs("t"))
    lab.fence(2)
    if change == "restarted":
        lab.start(2)
    elif change == "lost":
        report_loss(lab, 2)
    assert lab.call(RecoverPartitions(partitions=(compared,)), replies.LeadersElected).partitions == ()


@pytest.mark.parametrize(("replicas", "wait"), [((1,), None), ((2, 1), Wait(Awaited.OPERATOR, ()))])
def test_only_the_only_replica_recovers_from_a_loss_without_an_operator(
    replicas: tuple[int, ...], wait: Wait | None
) -> None:
    lab = Lab(2)
    lab.create("t", replicas, configs={"min.insync.replicas": "1"})
    lab.fence(2, 1)
    report_loss(lab, 1, is_empty=True)
    assert wait_of(lab, {1: log((-1, 0))}) == wait


@pytest.mark.parametrize(("node_id", "isr"), [(1, (1, 2)), (2, (1,))])
def test_only_a_follower_may_discard_its_log(node_id: int, isr: tuple[int, ...]) -> None:
    lab = Lab(2)
    topic_id = lab.create("t", (1, 2), configs={"min.insync.replicas": "2"})
    request = DiscardLogs(node_id=node_id, broker_epoch=lab.epoch(node_id), partitions=((topic_id, 0, 0),))
    is_discarded = lab.call(request, replies.LogsDiscarded).partitions == ((topic_id, 0),)
    partition = lab.partition("t")
    assert (is_discarded, partition.isr, partition.elr) == (node_id == 2, isr, ())
    assert partition.leader_epoch == is_discarded, "the leader must forget the progress of the old log"


def test_one_follower_discards_its_log_in_a_partition_epoch_and_may_repeat_its_request() -> None:
    lab = Lab(3)
    partitions = ((lab.create("t", (1, 2, 3)), 0, 0),)
    requests = [DiscardLogs(node_id=node, broker_epoch=lab.epoch(node), partitions=partitions) for node in (2, 3, 2)]
    assert [len(lab.call(request, replies.LogsDiscarded).partitions) for request in requests] == [1, 0, 1]
    assert lab.partition("t").isr == (1, 3)
