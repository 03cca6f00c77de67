"""Generates every field of a batch, as a faulty or hostile producer may set it."""

import struct
from collections.abc import Sequence
from ctypes import c_int64
from typing import NamedTuple

from hypothesis import strategies as st

from ottla.records.batch import BatchHeader, parse_header, seal
from ottla.records.compression import Compression, compress
from ottla.records.record import UNREADABLE, Record, decode_batch, varint
from tests.storage.batches import NOW_MS

MIN, MAX = -(2**63), 2**63 - 1
RawHeader = tuple[bytes | None, bytes | None]

CLAIM_CHECK = b'{"claim_check":"t/%s","size":1,"sha256":""}' % (b"0" * 32)
FORGED_NAMES = [
    *(f"ottla-{name}" for name in ("claim-check", "outbox-id", "expires-at", "schedule", "undecodable-batch")),
    *(f"ottla-retry-{name}" for name in ("kind", "offset", "version", "timestamp")),
    *(f"ottla-dead-letters-{name}" for name in ("decision", "about", "version", "timestamp", "read-from")),
    *(f"kafka_{kind}original-{name}" for kind in ("", "dlt-") for name in ("topic", "partition", "timestamp")),
    *(f"retry_topic-{name}" for name in ("attempts", "backoff-timestamp")),
    *("ottla-escaped-ottla-retry-kind", "kafka_replyTopic", "kafka_replyPartition", "traceparent"),
]
FORGED_VALUES = [b"0", b"1", b"99", b"-1", b"9" * 19, b"9" * 5000, b"claim", b"discarded", struct.pack(">q", MIN)]


class RawRecord(NamedTuple):
    """The fields of a record. offset_delta: None for its position."""

    timestamp_delta: int = 0
    key: bytes | None = b"key"
    value: bytes | None = b"value"
    headers: Sequence[RawHeader] = ()
    offset_delta: int | None = None
    attributes: int = 0


class RawBatch(NamedTuple):
    """The fields of a batch. miscount: added to the number of records. edit: a position in the records, and the bytes
    that replace the one there.
    """

    records: Sequence[RawRecord] = (RawRecord(),)
    base_timestamp: int = NOW_MS
    max_timestamp: int = NOW_MS
    compression: Compression = Compression.NONE
    attributes: int = 0
    producer: tuple[int, int, int] = (-1, -1, -1)
    base_offset: int = 0
    leader_epoch: int = -1
    miscount: int = 0
    edit: tuple[int, bytes] | None = None

    def encode(self) -> bytes:
        """Return the batch with a correct checksum."""
        data = bytearray(b"".join(_encode(position, record) for position, record in enumerate(self.records)))
        if self.edit is not None:
            position = self.edit[0] % (len(data) + 1)
            data[position : position + 1] = self.edit[1]
        count, attributes = len(self.records) + self.miscount, self.attributes | self.compression
        header = BatchHeader(
            *(self.base_offset, 0, self.leader_epoch, 2, 0, attributes, count - 1),
            *(self.base_timestamp, self.max_timestamp, *self.producer, count),
        )
        return seal(header, compress(self.compression, data))

    def expected(self, stored: bytes) -> tuple[list[Record], bool]:
        """Return the records that readers get, and whether these are all. stored: the batch as a leader has it."""
        records: list[Record] = []
        if self.miscount or self.edit:
            try:
                records.extend(decode_batch(stored))
            except UNREADABLE:
                return records, False
            return records, True
        for offset, (delta, key, value, headers, *_) in enumerate(self.records, parse_header(stored).base_offset):
            names = tuple(((name or b"").decode(errors="backslashreplace"), data) for name, data in headers)
            records.append(Record(offset, c_int64(self.base_timestamp + delta).value, key, value, names))
        return records, True


def _field(data: bytes | None) -> bytes:
    return varint(-1) if data is None else varint(len(data)) + data


def _encode(position: int, record: RawRecord) -> bytes:
    deltas = varint(record.timestamp_delta) + varint(position if record.offset_delta is None else record.offset_delta)
    headers = varint(len(record.headers)) + b"".join(_field(name) + _field(value) for name, value in record.headers)
    return _field(bytes([record.attributes]) + deltas + _field(record.key) + _field(record.value) + headers)


def _mostly(usual: object, others: st.SearchStrategy[object]) -> st.SearchStrategy[object]:
    """A node refuses most batches in which many fields are unusual."""
    return st.integers(0, 5).flatmap(lambda choice: others if choice == 3 else st.just(usual))


_BYTES = st.none() | st.binary(max_size=12)
_LONGS = st.sampled_from([0, -1, -2, MIN, MAX, MAX - NOW_MS, MIN + NOW_MS, 10**15, -(10**15)]) | st.integers(MIN, MAX)
_HEADERS = st.tuples(_BYTES | st.sampled_from(FORGED_NAMES).map(str.encode), _BYTES | st.sampled_from(FORGED_VALUES))
_RECORDS = st.builds(
    RawRecord,
    timestamp_delta=st.integers(-100, 100) | _LONGS,
    key=_BYTES | st.sampled_from([b"a", b"b"]),
    value=_BYTES | st.sampled_from([CLAIM_CHECK, b'{"claim_check":1}', b"[" * 5000, b'"\\ud800"', b"1e999"]),
    headers=st.lists(_HEADERS, max_size=4).flatmap(lambda headers: st.sampled_from([headers, headers * 2])),
    offset_delta=_mostly(None, _LONGS),
    attributes=_mostly(0, st.integers(0, 255)),
)
BATCHES = st.builds(
    RawBatch,
    records=st.lists(_RECORDS, min_size=1, max_size=3),
    base_timestamp=_mostly(NOW_MS, _LONGS),
    max_timestamp=_mostly(NOW_MS, _LONGS),
    compression=st.sampled_from(Compression),
    attributes=_mostly(0, st.sampled_from([0x08, 0x10, 0x20, 0x40, 0x80, -0x8000])),
    producer=_mostly((-1, -1, -1), st.tuples(_LONGS, st.integers(-2, 2**15 - 1), st.sampled_from([0, -1, 2**31 - 1]))),
    base_offset=_mostly(0, _LONGS),
    leader_epoch=_mostly(-1, st.integers(-(2**31), 2**31 - 1)),
    miscount=_mostly(0, st.sampled_from([-1, 1, 1000])),
    edit=_mostly(None, st.tuples(st.integers(0, 200), st.binary(max_size=11))),
)

KNOWN_CASES = [
    RawBatch([RawRecord(delta) for delta in (0, MAX - NOW_MS, MAX, MIN, MIN + NOW_MS, -NOW_MS - 2)]),
    RawBatch([RawRecord(MIN, value=None), RawRecord(MIN, key=b"tombstone", value=None)]),
    RawBatch([RawRecord(headers=[("größe".encode("latin-1"), b"1"), (None, None)])]),
    RawBatch([RawRecord(headers=[(b"\0a", b"1"), (b"\0b", b"2")])]),
    RawBatch([RawRecord(value=CLAIM_CHECK, headers=[(b"ottla-claim-check", b"1")])]),
    RawBatch([RawRecord(headers=[(b"ottla-retry-version", b"99"), (b"ottla-dead-letters-version", b"99")])]),
    RawBatch([RawRecord(headers=[(b"ottla-expires-at", b"1")]), RawRecord(value=b"[" * 5000)]),
    RawBatch([RawRecord(key=b"", value=b""), RawRecord(key=None, value=None)]),
    RawBatch([RawRecord()] * 3, miscount=-1),
    RawBatch([RawRecord()] * 3, compression=Compression.GZIP, miscount=1),
    RawBatch(compression=Compression.ZSTD, edit=(0, b"\xff")),
]
"""Batches that a topic with the default settings accepts."""
