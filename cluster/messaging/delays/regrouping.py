"""Splits a stored batch after partitions were added to its topic, so that each key goes to its new partition. Pure."""

from ottla.cluster.messaging.delays.records import DelayKey, DelayTarget, DelayValue
from ottla.records.key_partition import partition_for_key
from ottla.records.record import BatchBuilder
from ottla.records.stream import decode_batches


def regrouped(name: DelayKey, kept: DelayValue, partitions: int) -> list[tuple[DelayKey, DelayValue]]:
    """Return a batch for each partition, or the original one if nothing moves. Records without a key stay."""
    topic, here = name.where
    builders: dict[int, BatchBuilder] = {}
    for record in decode_batches(kept.batch):
        there = here if record.key is None else partition_for_key(record.key, partitions)
        builder = builders.setdefault(there, BatchBuilder())
        builder.append(record.timestamp_ms, record.key, record.value, record.headers)
    if builders.keys() == {here}:
        return [(name, kept)]
    return [
        (
            DelayKey(DelayTarget(topic, there), name.request),
            DelayValue(
                kept.due_ms,
                kept.topic_id,
                partitions,
                builder.build(producer_id=name.request, producer_epoch=0, base_sequence=0),
            ),
        )
        for there, builder in builders.items()
    ]
