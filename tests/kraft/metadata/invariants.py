"""Invariants of each step from one metadata image to the next, for any test."""

from collections.abc import Collection, Iterable

from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage, PartitionRegistration, snapshot_records
from ottla.kraft.metadata.records import NO_LEADER, PartitionChange, Record
from ottla.simulator.invariants.metadata import check_image


def check_step(
    old: MetadataImage, new: MetadataImage, records: Iterable[Record], unsettled: Collection[int] = ()
) -> None:
    """Check the invariants of the step from `old` to `new` that `records` cause."""
    check_image(new, unsettled)
    changes = [record for record in records if isinstance(record, PartitionChange)]
    assert new.unclean_elections == old.unclean_elections + sum(c.unclean for c in changes)
    unclean = {(c.topic_id, c.partition) for c in changes if c.unclean}
    assert new.next_producer_id >= old.next_producer_id
    assert new.metadata_level >= old.metadata_level
    assert old.cluster_id in ("", new.cluster_id)
    for node_id, broker in new.brokers.items():
        before = old.brokers.get(node_id)
        assert before is None or broker.broker_epoch >= before.broker_epoch
    for topic, number, partition in new.partitions():
        past = old.partition(topic.topic_id, number)
        if past is not None:
            clean = (topic.topic_id, number) not in unclean
            _check_partition_step(past, partition, clean=clean)


def _check_partition_step(old: PartitionRegistration, new: PartitionRegistration, *, clean: bool) -> None:
    where = (old, new)
    if old == new:
        return
    assert new.partition_epoch > old.partition_epoch, where
    assert new.leader_epoch >= old.leader_epoch, where
    if new.leader != old.leader:
        assert new.leader_epoch > old.leader_epoch, where
        if clean and new.leader != NO_LEADER:
            completed = old.reassigning and not new.reassigning
            joined = old.target_replicas if completed else ()
            heirs = old.isr + old.elr + joined
            # Any replica may win a comparison with an eligible one's log.
            was_compared = old.leader == NO_LEADER and bool(old.elr)
            assert was_compared or new.leader in heirs, ("I5: an unclean election that was not counted", where)
    grown = set(new.elr) - set(old.elr)
    assert grown <= set(old.isr), ("KIP-966: only ISR members become eligible", where)
    if set(old.replicas) - set(new.replicas):
        assert new.leader_epoch > old.leader_epoch, where


def check_snapshot(image: MetadataImage) -> None:
    """R10: check that the image can be restored from its snapshot."""
    delta = MetadataDelta(EMPTY_IMAGE)
    delta.replay_all(snapshot_records(image))
    assert delta.apply(image.offset, image.term) == image
