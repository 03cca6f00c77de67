"""Rewrites a stored batch that cannot be delivered as it is. Pure."""

from collections.abc import Callable, Iterable, Sequence
from hashlib import sha256

from msgspec.structs import replace

from ottla.cluster.messaging.delays.records import DelayKey, DelayTarget, DelayValue, key_bits_of
from ottla.records.batch import parse_header
from ottla.records.key_partition import partition_for_key
from ottla.records.record import BatchBuilder, Record
from ottla.records.stream import decode_batches
from ottla.storage.producers.request_ids import id_of

Part = tuple[DelayKey, DelayValue]


def waiting_records(value: DelayValue) -> dict[int, Record]:
    """Return the records that are not cancelled, by their indexes."""
    cancelled = set(value.cancelled)
    return {index: record for index, record in enumerate(decode_batches(value.batch)) if index not in cancelled}


def keys_of(value: DelayValue) -> list[bytes | None]:
    """Return the key of each record."""
    return [record.key for record in decode_batches(value.batch)]


def with_records(value: DelayValue, records: Iterable[Record], request: int) -> DelayValue:
    """Return the value with another batch."""
    builder, keys = BatchBuilder(), []
    for record in records:
        builder.append(record.timestamp_ms, record.key, record.value, record.headers)
        keys.append(record.key)
    batch = builder.build(producer_id=request, producer_epoch=0, base_sequence=0)
    return replace(value, batch=batch, key_bits=key_bits_of(keys), cancelled=())


def without_cancelled(value: DelayValue) -> DelayValue:
    """Return the value with the batch that its topic gets."""
    return with_records(value, waiting_records(value).values(), parse_header(value.batch).producer_id)


def with_new_id(name: DelayKey, value: DelayValue) -> list[Part]:
    """Return the batch with an id that no request has: the text that is hashed for those begins with a digit."""
    request = id_of(f"reused {name.request} {sha256(value.batch).hexdigest()}")
    return [(DelayKey(name.target, request), with_records(value, decode_batches(value.batch), request))]


def halves(name: DelayKey, value: DelayValue) -> list[Part]:
    """Split a batch that its topic refuses, so that the records which it accepts are not held back."""
    records = list(decode_batches(value.batch))
    middle = len(records) // 2
    return _split(name, value, [(0, records[:middle]), (middle, records[middle:])])


def by_blocked_keys(is_blocked: Callable[[bytes | None], bool], name: DelayKey, value: DelayValue) -> list[Part]:
    """Split a batch into the records whose keys must wait, and the others."""
    groups: dict[bool, list[Record]] = {}
    for record in decode_batches(value.batch):
        groups.setdefault(is_blocked(record.key), []).append(record)
    return _split(name, value, [(0, records) for records in groups.values()])


def _split(name: DelayKey, value: DelayValue, groups: Sequence[tuple[int, list[Record]]]) -> list[Part]:
    """Return a batch with a new id for each group, which comes with its distance from the place of the whole."""
    assert value.place is not None
    parts = []
    for number, (distance, records) in enumerate(groups):
        if records:
            request = id_of(f"part {name.request} {number}")
            part = with_records(replace(value, place=value.place + distance), records, request)
            parts.append((DelayKey(name.target, request), part))
    return parts


def regrouped(name: DelayKey, value: DelayValue, partitions: int) -> list[Part]:
    """Split a batch after partitions were added to its topic, so that each key goes to its new partition.

    Returns nothing if no record moves. Records without a key stay.
    """
    topic, old_partition = name.target
    groups: dict[int, list[Record]] = {}
    for record in decode_batches(value.batch):
        new_partition = old_partition if record.key is None else partition_for_key(record.key, partitions)
        groups.setdefault(new_partition, []).append(record)
    if groups.keys() == {old_partition}:
        return []
    value = replace(value, partitions=partitions)
    return [
        (DelayKey(DelayTarget(topic, new_partition), name.request), with_records(value, records, name.request))
        for new_partition, records in groups.items()
    ]
