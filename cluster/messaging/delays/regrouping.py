"""Rewrites a stored batch that cannot be delivered as it is. Pure.

Each part gets an id that no request has, because the text that is hashed for those begins with a digit. Its records
remember where they were first stored, so they keep their order, and their ids in the list.
"""

from collections.abc import Callable, Hashable, Mapping

from msgspec.structs import replace

from ottla.cluster.messaging.delays.records import PLACE_BITS, DelayKey, DelayTarget, DelayValue, Origin, key_bits_of
from ottla.records.key_partition import partition_for_key
from ottla.records.record import BatchBuilder, Record
from ottla.records.stream import decode_batches
from ottla.storage.producers.request_ids import id_of

Part = tuple[DelayKey, DelayValue]


def waiting_records(value: DelayValue) -> dict[int, Record]:
    """Return the records that are not cancelled, by their indexes in the batch that was first stored."""
    cancelled, records = set(value.cancelled), zip(value.indexes, decode_batches(value.batch), strict=True)
    return {index: record for index, record in records if index not in cancelled}


def keys_of(value: DelayValue) -> list[bytes | None]:
    """Return the key of each record."""
    return [record.key for record in waiting_records(value).values()]


def with_records(name: DelayKey, value: DelayValue, records: Mapping[int, Record], request: int) -> DelayValue:
    """Return the value of the batch `name` with some of its `waiting_records`."""
    builder = BatchBuilder()
    for record in records.values():
        builder.append(record.timestamp_ms, record.key, record.value, record.headers)
    origin = Origin(str(name) if value.origin is None else value.origin.name, tuple(records))
    return replace(
        value,
        batch=builder.build(producer_id=request, producer_epoch=0, base_sequence=0),
        key_bits=key_bits_of(record.key for record in records.values()),
        cancelled=(),
        origin=origin if value.named is None else None,
    )


def without_cancelled(name: DelayKey, value: DelayValue) -> DelayValue:
    """Return the value with the batch that its topic gets."""
    return with_records(name, value, waiting_records(value), name.request)


def with_new_id(name: DelayKey, value: DelayValue) -> list[Part]:
    """Return the batch with another id, because a later request has taken its own."""
    return [_part(name, value, name.target, waiting_records(value))]


def halves(name: DelayKey, value: DelayValue) -> list[Part]:
    """Split a batch that its topic refuses, so that the records which it accepts are not held back."""
    indexes = list(waiting_records(value))
    groups = _groups(value, lambda index, _: index < indexes[len(indexes) // 2])
    return [_part(name, value, name.target, records) for records in groups.values()]


def by_blocked_keys(is_blocked: Callable[[bytes | None], bool], name: DelayKey, value: DelayValue) -> list[Part]:
    """Split a batch into the records whose keys must wait, and the others."""
    groups = _groups(value, lambda _, record: is_blocked(record.key))
    return [_part(name, value, name.target, records) for records in groups.values()]


def has_moved_keys(partitions: int, name: DelayKey, value: DelayValue) -> bool:
    """Return whether a key belongs in another partition, now that the topic has this many."""
    return any(
        key is not None and partition_for_key(key, partitions) != name.target.partition for key in keys_of(value)
    )


def regrouped(partitions: int, name: DelayKey, value: DelayValue) -> list[Part]:
    """Split a batch so that each key goes to its new partition. Records without a key stay."""
    topic, old = name.target
    groups = _groups(value, lambda _, record: old if record.key is None else partition_for_key(record.key, partitions))
    value = replace(value, partitions=partitions)
    return [_part(name, value, DelayTarget(topic, new), records) for new, records in groups.items()]


def _groups[T: Hashable](value: DelayValue, group_of: Callable[[int, Record], T]) -> dict[T, dict[int, Record]]:
    groups: dict[T, dict[int, Record]] = {}
    for index, record in waiting_records(value).items():
        groups.setdefault(group_of(index, record), {})[index] = record
    return groups


def _part(name: DelayKey, value: DelayValue, target: DelayTarget, records: Mapping[int, Record]) -> Part:
    # The batches of one request have the same id in all partitions, and their parts may meet in one.
    first, offset = min(records), (value.place or 0) >> PLACE_BITS
    request = id_of(f"part {name} {offset} {first}")
    value = replace(value, place=offset << PLACE_BITS | first)
    return DelayKey(target, request), with_records(name, value, records, request)
