"""Rewrites a stored batch that cannot be delivered as it is. Pure."""

from hashlib import sha256

import msgspec

from ottla.cluster.messaging.delays.records import DelayKey, DelayTarget, DelayValue
from ottla.records.key_partition import partition_for_key
from ottla.records.record import BatchBuilder
from ottla.records.stream import decode_batches
from ottla.storage.producers.request_ids import id_of


def with_new_id(name: DelayKey, value: DelayValue) -> tuple[DelayKey, DelayValue]:
    """Return the batch with an id that no request has: the text that is hashed for those begins with a digit."""
    request = id_of(f"reused {name.request} {sha256(value.batch).hexdigest()}")
    builder = BatchBuilder()
    for record in decode_batches(value.batch):
        builder.append(record.timestamp_ms, record.key, record.value, record.headers)
    batch = builder.build(producer_id=request, producer_epoch=0, base_sequence=0)
    return DelayKey(name.target, request), msgspec.structs.replace(value, batch=batch)


def regrouped(name: DelayKey, value: DelayValue, partitions: int) -> list[tuple[DelayKey, DelayValue]]:
    """Split a batch after partitions were added to its topic, so that each key goes to its new partition.

    Returns the original batch if nothing moves. Records without a key stay.
    """
    topic, old_partition = name.target
    builders: dict[int, BatchBuilder] = {}
    for record in decode_batches(value.batch):
        new_partition = old_partition if record.key is None else partition_for_key(record.key, partitions)
        builder = builders.setdefault(new_partition, BatchBuilder())
        builder.append(record.timestamp_ms, record.key, record.value, record.headers)
    if builders.keys() == {old_partition}:
        return [(name, value)]
    return [
        (
            DelayKey(DelayTarget(topic, new_partition), name.request),
            DelayValue(
                value.due_ms,
                value.topic_id,
                partitions,
                builder.build(producer_id=name.request, producer_epoch=0, base_sequence=0),
                value.version,
            ),
        )
        for new_partition, builder in builders.items()
    ]
