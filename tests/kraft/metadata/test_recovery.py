"""The metadata of a survivor after the majority of the voters was lost (`ottla quorum recover`)."""

from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.recovery import LEADER_EPOCHS, PRODUCER_IDS, recovery_records
from tests.kraft.metadata.invariants import check_step
from tests.kraft.metadata.lab import Lab


def test_the_survivor_leads_its_in_sync_partitions_in_unused_leader_epochs() -> None:
    lab = Lab(3)
    lab.create("orders", (1, 2, 3), (2, 3, 1))
    lab.create("elsewhere", (1, 2))
    before = lab.image
    records = recovery_records(before, 3, next_offset=before.offset + 1)
    delta = MetadataDelta(before)
    delta.replay_all(records)
    after = delta.apply(before.offset + 1, before.term + 1)
    check_step(before, after, records)
    assert after.next_producer_id >= before.next_producer_id + PRODUCER_IDS
    for topic, number, new in after.partitions():
        old = before.partition(topic.topic_id, number)
        assert old is not None
        assert new.leader == (3 if 3 in old.isr else -1)
        assert new.leader_epoch >= old.leader_epoch + LEADER_EPOCHS
    assert {node_id for node_id, broker in after.brokers.items() if broker.fenced} == {1, 2}


def test_another_node_of_the_survivors_host_leads_when_it_returns() -> None:
    lab = Lab(4, hosts="aabc")
    lab.create("orders", (2, 3, 4))
    lab.commit(recovery_records(lab.image, 1, next_offset=len(lab.log)))
    lab.start(2)
    assert lab.partition("orders", 0).leader == 2
