"""Placeholders: records that stand for batches which cannot be decoded.

A node checks a batch's header and checksum, but usually not its records. A reader that must neither stop at such a
batch nor lose it reads a placeholder instead, whose value is the whole batch. A placeholder is an ordinary record, so
it can wait in a retry log and become a dead letter.
"""

from collections.abc import Iterator

from ottla.records.batch import BatchHeader, iter_headers, validate_batch
from ottla.records.buffer import Buffer
from ottla.records.record import UNREADABLE, Record, unpack
from ottla.records.stream import UnreadableBatchError

HEADER = "ottla-undecodable-batch"
"""The header of a placeholder. Its value has the partition and the reason, as text."""


def placeholder(partition_name: str, header: BatchHeader, batch: Buffer, error: Exception) -> Record:
    """Return the placeholder of a batch. `partition_name` names its partition, such as orders-0.

    It has the batch's last offset, so it follows the records that were decoded, wherever in the batch a reader starts.
    """
    reason = (
        f"{partition_name}: the batch with the offsets {header.base_offset} to {header.last_offset} is invalid: {error}"
    )
    return Record(header.last_offset, header.max_timestamp, None, bytes(batch), ((HEADER, reason.encode()),))


def placeholder_reason(partition_name: str, record: Record) -> str | None:
    """Return why a batch cannot be decoded, if the record is a placeholder of this partition.

    The header alone does not decide: it stays when a user edits the dead letter or reads it in another topic.
    """
    name, reason = record.headers[0] if record.headers else ("", None)
    if name != HEADER or reason is None or not reason.startswith(f"{partition_name}: ".encode()):
        return None
    try:
        validate_batch(record.value or b"")
    except UNREADABLE:
        return None
    return reason.decode(errors="replace")


def decode_with_placeholders(batches: Buffer, partition_name: str) -> Iterator[Record]:
    """Decode all records except control records.

    Raises UnreadableBatchError only for a wrong checksum: that is damage, so another fetch may return the batch intact.
    """
    for position, header in iter_headers(batches):
        if header.is_control:
            continue
        try:
            validate_batch(batches, position)
        except UNREADABLE as error:
            raise UnreadableBatchError(str(error), header) from error
        try:
            yield from unpack(header, batches, position)
        except UNREADABLE as error:
            yield placeholder(partition_name, header, batches[position : position + header.size], error)
