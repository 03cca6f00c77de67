"""Changes of a partition's ISR, ELR, leader and epochs (KIP-455, KIP-841, KIP-966)."""

from uuid import UUID

from ottla.kraft.metadata.delta import merged
from ottla.kraft.metadata.image import PartitionRegistration
from ottla.kraft.metadata.leader_election import Outcome, Winner
from ottla.kraft.metadata.partition_change import (
    NOTHING_REQUESTED,
    Facts,
    RequestedReplicas,
    effective_min_isr,
    partition_change,
)
from ottla.kraft.metadata.records import PartitionChange

TOPIC = UUID(int=1)
HEALTHY = PartitionRegistration(replicas=(1, 2, 3), isr=(1, 2, 3), leader=1, leader_epoch=5, partition_epoch=9)


def change(
    old: PartitionRegistration, eligible: set[int], wanted: RequestedReplicas = NOTHING_REQUESTED, *, min_isr: int = 2
) -> PartitionChange | None:
    return partition_change(TOPIC, 0, old, Facts(eligible, min_isr), wanted)


def after(
    old: PartitionRegistration, eligible: set[int], wanted: RequestedReplicas = NOTHING_REQUESTED, *, min_isr: int = 2
) -> PartitionRegistration:
    record = change(old, eligible, wanted, min_isr=min_isr)
    assert record is not None
    return merged(old, record)


def test_without_a_change_there_is_no_record() -> None:
    assert change(HEALTHY, {1, 2, 3}) is None
    assert change(HEALTHY, {1, 2, 3, 4}, RequestedReplicas(isr=(3, 2, 1))) is None


def test_the_record_contains_only_the_changed_fields() -> None:
    assert change(HEALTHY, {1, 2}) == PartitionChange(topic_id=TOPIC, partition=0, partition_epoch=10, isr=(1, 2))


def test_the_leader_epoch_rises_with_a_new_leader_and_the_partition_epoch_with_every_change() -> None:
    follower_lost = after(HEALTHY, {1, 2})
    assert (follower_lost.leader_epoch, follower_lost.partition_epoch) == (5, 10)
    leader_lost = after(HEALTHY, {2, 3})
    assert (leader_lost.leader, leader_lost.leader_epoch, leader_lost.partition_epoch) == (2, 6, 10)
    all_lost = after(leader_lost, set())
    assert (all_lost.leader, all_lost.leader_epoch, all_lost.partition_epoch) == (-1, 7, 11)


def test_replicas_join_the_elr_only_when_the_isr_falls_below_its_minimum() -> None:
    two = after(HEALTHY, {1, 2})
    assert (two.isr, two.elr) == ((1, 2), ())
    one = after(two, {1})
    assert (one.isr, one.elr) == ((1,), (2,)), "3 left while the high watermark could advance"


def test_the_last_isr_member_joins_the_elr() -> None:
    """I4: replicas that leave the ISR while the high watermark cannot advance also join the ELR."""
    nobody = after(after(after(HEALTHY, {1, 2}), {1}), set())
    assert (nobody.isr, nobody.elr, nobody.leader) == ((), (1, 2), -1)
    back = after(nobody, {2, 3})
    assert (back.isr, back.elr, back.leader) == ((2,), (1,), 2)
    whole = after(back, {1, 2, 3}, RequestedReplicas(isr=(1, 2)))
    assert (whole.isr, whole.elr, whole.leader) == ((1, 2), (), 2)


def test_an_elr_member_that_has_lost_records_needs_an_unclean_election() -> None:
    nobody = after(after(HEALTHY, {1}), set())
    assert nobody.elr == (1, 2, 3)
    lost = after(nobody, set(), RequestedReplicas(lost=frozenset([1])))
    assert (lost.elr, lost.last_known_elr) == ((2, 3), (1,))
    lost = after(lost, set(), RequestedReplicas(lost=frozenset([2, 3])))
    assert (lost.elr, lost.last_known_elr) == ((), (2, 3, 1))
    assert change(lost, {1, 2, 3}) is None, "I5: not without permission"
    forced = after(lost, {1, 2, 3}, RequestedReplicas(winner=Winner(2, Outcome.UNCLEAN)))
    assert (forced.leader, forced.isr, forced.last_known_elr) == (2, (2,), ())


def test_an_unclean_election_is_marked_and_clears_the_elr() -> None:
    nobody, unclean = after(after(HEALTHY, {2}), set()), RequestedReplicas(winner=Winner(3, Outcome.UNCLEAN))
    record = change(nobody, {3}, unclean, min_isr=3)
    assert not record.unclean, "3 is eligible"
    nobody = after(after(after(HEALTHY, {1, 2}), {1}), set())
    record = change(nobody, {3}, unclean)
    assert record.unclean
    new = merged(nobody, record)
    assert (new.leader, new.isr, new.elr) == (3, (3,), ())


def test_the_min_isr_is_at_most_the_number_of_replicas() -> None:
    assert effective_min_isr(3, 2) == 2
    pair = PartitionRegistration(replicas=(1, 2), isr=(1, 2), leader=1)
    one = after(pair, {1}, min_isr=3)
    assert one.elr == (2,)
    both = after(one, {1, 2}, RequestedReplicas(isr=(1, 2)), min_isr=3)
    assert both.elr == ()


def test_fenced_brokers_do_not_join_the_isr() -> None:
    """KIP-841, I2: also when a leader proposes them."""
    one = after(HEALTHY, {1})
    assert change(one, {1}, RequestedReplicas(isr=(1, 2, 3))) is None


MOVING = PartitionRegistration(
    replicas=(4, 5, 1, 2), isr=(1, 2), leader=1, leader_epoch=5, partition_epoch=9, adding=(4, 5), removing=(1, 2)
)


def test_a_reassignment_completes_when_its_last_new_replica_joins_the_isr() -> None:
    one = after(MOVING, {1, 2, 4, 5}, RequestedReplicas(isr=(1, 2, 4)))
    assert (one.replicas, one.leader, one.adding) == ((4, 5, 1, 2), 1, (4, 5))
    done = after(one, {1, 2, 4, 5}, RequestedReplicas(isr=(1, 2, 4, 5)))
    assert (done.replicas, done.isr, done.adding, done.removing) == ((4, 5), (4, 5), (), ())
    assert (done.leader, done.leader_epoch) == (4, 6)


def test_a_reassignment_does_not_complete_with_a_dead_replica() -> None:
    one = after(MOVING, {1, 2, 4}, RequestedReplicas(isr=(1, 2, 4, 5)))
    assert (one.isr, one.adding) == ((4, 1, 2), (4, 5))


def test_replicas_are_removed_only_when_the_remaining_ones_are_in_sync() -> None:
    old = PartitionRegistration(replicas=(1, 2, 3), isr=(3,), elr=(), leader=3, leader_epoch=5)
    begun = after(old, {1, 2, 3}, RequestedReplicas(replicas=(1, 2, 3), removing=(3,)), min_isr=1)
    assert begun.replicas == (1, 2, 3)
    assert begun.leader == 3
    done = after(begun, {1, 2, 3}, RequestedReplicas(isr=(2, 3)), min_isr=1)
    assert (done.replicas, done.isr, done.leader, done.leader_epoch) == ((1, 2), (2,), 2, 6)


def test_removing_a_replica_increases_the_leader_epoch() -> None:
    """The leader must reject the removed replica's subscriptions from then on."""
    done = after(HEALTHY, {1, 2, 3}, RequestedReplicas(replicas=(1, 2, 3), removing=(3,)))
    assert (done.replicas, done.leader, done.leader_epoch) == ((1, 2), 1, 6)
