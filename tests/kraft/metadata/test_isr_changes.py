"""The controller accepts or rejects ISR proposals of leaders (I2: KIP-841, KIP-903; I8)."""

from uuid import UUID

import pytest

from ottla.errors import ErrorCode
from ottla.kraft.metadata import replies
from ottla.kraft.metadata.errors import StaleBrokerEpochError
from ottla.kraft.metadata.requests import (
    AlterPartition,
    AlterPartitionReassignments,
    DeleteTopics,
    IsrMember,
    IsrProposal,
    Reassignment,
)
from tests.kraft.metadata.lab import Lab


def lab_with_topic(brokers: int = 3) -> Lab:
    lab = Lab(brokers)
    lab.create("t", (1, 2, 3), configs={"min.insync.replicas": "2"})
    return lab


def refusal(altered: replies.AlteredPartition) -> tuple[ErrorCode, str]:
    assert altered.refusal is not None
    return ErrorCode(altered.refusal.code), altered.refusal.message


def test_a_leader_shrinks_and_expands_its_isr() -> None:
    lab = lab_with_topic()
    altered = lab.propose_isr("t", (1, 2))
    assert (altered.refusal, altered.isr, altered.partition_epoch) == (None, (1, 2), 1)
    altered = lab.propose_isr("t", (3, 2, 1))
    assert (altered.refusal, altered.isr, altered.partition_epoch) == (None, (1, 2, 3), 2)
    assert (altered.leader, altered.leader_epoch) == (1, 0)


def test_a_replica_that_leaves_an_isr_below_its_minimum_joins_the_elr() -> None:
    lab = lab_with_topic()
    lab.propose_isr("t", (1, 2))
    lab.propose_isr("t", (1,))
    assert lab.partition("t").elr == (2,)
    lab.propose_isr("t", (1, 3))
    assert lab.partition("t").elr == ()


def test_proposing_the_current_isr_invalidates_earlier_proposals() -> None:
    """In this way a leader withdraws a proposal whose result it does not know."""
    lab = lab_with_topic()
    altered = lab.propose_isr("t", (1, 2, 3))
    assert (altered.refusal, altered.isr, altered.partition_epoch) == (None, (1, 2, 3), 1)
    assert lab.partition("t").leader_epoch == 0
    late = lab.propose_isr("t", (1,), partition_epoch=0)
    assert refusal(late)[0] is ErrorCode.INVALID_UPDATE_VERSION


def test_a_leader_that_has_lost_its_log_is_replaced() -> None:
    lab = lab_with_topic()
    altered = lab.propose_isr("t", (1, 2, 3), log_lost=True)
    assert (altered.refusal, altered.leader, altered.isr) == (None, 2, (2, 3))
    assert lab.partition("t").leader_epoch == 1


def test_an_elr_member_replaces_a_leader_that_has_lost_its_log() -> None:
    lab = lab_with_topic()
    lab.propose_isr("t", (1, 2))
    lab.propose_isr("t", (1,))
    altered = lab.propose_isr("t", (1,), log_lost=True)
    assert (altered.refusal, altered.leader, altered.isr) == (None, 2, (2,))
    assert lab.partition("t").elr == (), "1 has lost its records"


def test_a_leader_that_has_lost_its_log_stays_if_no_other_replica_is_complete() -> None:
    """The operator may have a copy of the log."""
    lab = lab_with_topic()
    for node in (2, 3):
        lab.fence(node)
    before = lab.partition("t")
    code, message = refusal(lab.propose_isr("t", (1,), log_lost=True))
    assert (code, "no other live replica" in message) == (ErrorCode.INELIGIBLE_REPLICA, True)
    assert lab.partition("t") == before


def test_a_fenced_replica_does_not_join() -> None:
    """KIP-841: fenced brokers are in no ISR."""
    lab = lab_with_topic()
    lab.fence(3)
    code, message = refusal(lab.propose_isr("t", (1, 2, 3)))
    assert code is ErrorCode.INELIGIBLE_REPLICA
    assert "replica 3 cannot be in the ISR: it is fenced" in message


def test_a_stopping_replica_does_not_join() -> None:
    lab = lab_with_topic()
    lab.heartbeat(3, wants_shutdown=True)
    code, message = refusal(lab.propose_isr("t", (1, 2, 3)))
    assert (code, "shutting down" in message) == (ErrorCode.INELIGIBLE_REPLICA, True)


def test_a_restarted_replica_does_not_join_because_of_its_previous_incarnation() -> None:
    """KIP-903, KAFKA-15221: only the previous incarnation had caught up."""
    lab = lab_with_topic()
    seen = lab.epoch(3)
    lab.fence(3)
    lab.start(3)
    code, message = refusal(lab.propose_isr("t", (1, 2, 3), member_epoch=seen))
    assert code is ErrorCode.INELIGIBLE_REPLICA
    assert f"it is registered with {lab.epoch(1)}" in message
    assert lab.propose_isr("t", (1, 2, 3)).refusal is None


def test_only_current_isr_members_may_lack_a_broker_epoch() -> None:
    lab = lab_with_topic()
    lab.propose_isr("t", (1, 2))
    code, _ = refusal(lab.propose_isr("t", (1, 2, 3), member_epoch=-1))
    assert code is ErrorCode.INELIGIBLE_REPLICA
    assert lab.propose_isr("t", (1,), member_epoch=-1).refusal is None


@pytest.mark.parametrize(
    ("isr", "override", "code"),
    [
        ((1, 2), {"leader_epoch": -1}, ErrorCode.FENCED_LEADER_EPOCH),
        ((1, 2), {"leader_epoch": 1}, ErrorCode.NOT_CONTROLLER),
        ((1, 2), {"partition_epoch": -1}, ErrorCode.INVALID_UPDATE_VERSION),
        ((1, 2), {"partition_epoch": 1}, ErrorCode.NOT_CONTROLLER),
        ((1, 2), {"leader": 2}, ErrorCode.INVALID_REQUEST),
        ((2, 3), {}, ErrorCode.INVALID_REQUEST),
        ((1, 1), {}, ErrorCode.INVALID_REQUEST),
        ((1, 4), {}, ErrorCode.INVALID_REQUEST),
        ((), {}, ErrorCode.INVALID_REQUEST),
    ],
)
def test_proposals_that_do_not_match_the_current_state_are_rejected(
    isr: tuple[int, ...], override: dict[str, int], code: ErrorCode
) -> None:
    """I9: the error is retriable if the leader may learn the current state from the metadata log."""
    lab = lab_with_topic(4)
    entries = len(lab.log)
    found, message = refusal(lab.propose_isr("t", isr, **override))
    assert (found, len(lab.log)) == (code, entries)
    assert "partition 0 of topic" in message


def test_an_unregistered_replica_does_not_join() -> None:
    lab = lab_with_topic()
    lab.unregister(3)
    code, message = refusal(lab.propose_isr("t", (1, 2, 3)))
    assert (code, "not registered" in message) == (ErrorCode.INELIGIBLE_REPLICA, True)


def test_a_leader_of_a_deleted_topic_cannot_change_the_recreated_one() -> None:
    """I8, KAFKA-12257: the topic id distinguishes them."""
    lab = lab_with_topic()
    old = lab.image.topics_by_name["t"].topic_id
    lab.call(DeleteTopics(names=("t",)), replies.TopicsDeleted)
    lab.create("t", (1, 2, 3))
    proposal = IsrProposal(
        topic_id=old, partition=0, leader_epoch=0, partition_epoch=0, isr=(IsrMember(1, lab.epoch(1)),)
    )
    gone = IsrProposal(
        topic_id=lab.image.topics_by_name["t"].topic_id,
        partition=7,
        leader_epoch=0,
        partition_epoch=0,
        isr=(IsrMember(1, lab.epoch(1)),),
    )
    request = AlterPartition(node_id=1, broker_epoch=lab.epoch(1), proposals=(proposal, gone))
    altered = lab.call(request, replies.PartitionsAltered).partitions
    assert refusal(altered[0])[0] is ErrorCode.UNKNOWN_TOPIC_ID
    assert refusal(altered[1])[0] is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert lab.partition("t").isr == (1, 2, 3)
    assert UUID(int=0) != old


def test_the_previous_incarnation_of_a_leader_is_rejected() -> None:
    lab = lab_with_topic()
    old = lab.epoch(1)
    lab.fence(1)
    lab.start(1)
    with pytest.raises(StaleBrokerEpochError):
        lab.call(AlterPartition(node_id=1, broker_epoch=old, proposals=()), replies.PartitionsAltered)


def test_a_leader_whose_proposal_completes_its_replacement_gets_new_leader_elected() -> None:
    lab = lab_with_topic(4)
    wanted = Reassignment(topic="t", partition=0, replicas=(4, 2))
    lab.call(AlterPartitionReassignments(reassignments=(wanted,)), replies.ReassignmentsAltered)
    altered = lab.propose_isr("t", (1, 2, 3, 4))
    assert refusal(altered)[0] is ErrorCode.NEW_LEADER_ELECTED
    assert (altered.leader, altered.isr) == (4, (4, 2))
    assert lab.partition("t").replicas == (4, 2)
