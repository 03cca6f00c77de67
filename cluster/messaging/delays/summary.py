"""What a coordinator keeps of a batch's records, so that it need not read them."""

from typing import NamedTuple
from zlib import crc32

import msgspec

from ottla.cluster.messaging.delays.records import ANY_KEY, key_bits_of
from ottla.cluster.messaging.publishing.repeated_requests import content_of
from ottla.records.stream import decode_batches


class BatchSummary(NamedTuple):
    """See the fields of `DelayValue`."""

    key_bits: int = ANY_KEY
    fingerprint: bytes = b""


UNKNOWN_RECORDS = BatchSummary()


def summary_of(batch: bytes) -> BatchSummary:
    """Decode a batch. The node that accepts it does that, in a thread if it is large."""
    records = list(decode_batches(batch))
    fingerprint = crc32(msgspec.msgpack.encode([content_of(record) for record in records])).to_bytes(4)
    return BatchSummary(key_bits_of(record.key for record in records), fingerprint)
