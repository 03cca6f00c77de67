"""Invalid batches with a correct checksum, as a faulty client may send them."""

import struct

from crc32c import crc32c

from ottla.records.compression import MAGIC_BYTES, Compression, compress
from ottla.records.record import varint
from tests.storage.batches import NOW_MS, batch


def edited(data: bytes, at: int, form: str, value: int) -> bytes:
    """Return the batch with one field changed and a correct checksum."""
    changed = bytearray(data)
    struct.pack_into(form, changed, at, value)
    return sealed(changed)


def sealed(data: bytes | bytearray) -> bytes:
    """Return the batch with the correct length and checksum."""
    changed = bytearray(data)
    struct.pack_into(">i", changed, 8, len(changed) - 12)
    struct.pack_into(">I", changed, 17, crc32c(bytes(changed[21:])))
    return bytes(changed)


def holding(records: bytes, count: int = 2, codec: int = 0) -> bytes:
    """Return a batch whose header announces `count` records, with any bytes as its records."""
    data = sealed(batch(b"v")[:61] + records)
    last = count - 1
    for at, form, value in ((21, ">h", codec), (23, ">i", last), (35, ">q", NOW_MS + last)):
        data = edited(data, at, form, value)
    return edited(data, 57, ">i", count)


def flipped(codec: Compression) -> bytes:
    """Return a compressed batch with some bytes overwritten."""
    data = bytearray(batch(b"x" * 100, key=b"k", compression=codec))
    data[-10:-4] = bytes(6)
    return sealed(data)


def with_attributes(bits: int) -> bytes:
    """Return a batch with one valid record and these attributes."""
    return edited(batch(b"v", key=b"k"), 21, ">h", bits)


def with_offset_deltas(*deltas: int, codec: Compression) -> bytes:
    """Return a batch with a record for each offset delta."""
    records = b""
    for delta in deltas:
        # Attributes, timestamp delta, offset delta, key, value, no headers.
        record = b"\0\0" + varint(delta) + varint(1) + b"k" + varint(1) + b"v\0"
        records += varint(len(record)) + record
    return holding(bytes(compress(codec, records)), len(deltas), codec)


GOOD = batch(b"first", b"second", key=b"k")
"""Two records."""
THREE = batch(b"first", b"second", b"third", key=b"k")
SAME_OFFSET = holding(batch(b"value", key=b"k")[61:] * 2)
"""Two records with the same offset delta. Readers number them, which works only while the batch is complete."""
KEY_LENGTH_AT = 65

INVALID_HEADERS = {
    "nothing in it": holding(b""),
    "thirteen bytes for two records": holding(b"\x0c" * 13),
    "a million records in forty bytes": holding(bytes(40), 1_000_000),
    "nothing in gzip": holding(b"", codec=1),
    "two million records in forty bytes of gzip": holding(MAGIC_BYTES[Compression.GZIP] + bytes(38), 2_000_000, 1),
    "a control batch": with_attributes(0x20),
    "rubbish": holding(b"\xff" * 40),
    "zeros": holding(bytes(40)),
    "one record, and more": edited(edited(GOOD, 57, ">i", 1), 23, ">i", 0),
    "one record, and less": sealed(batch(b"value")[:-2]),
    "bytes after the only record": sealed(batch(b"value") + b"xx"),
    "a length that never ends": holding(b"\xff" * 7, 1),
    "gzip that is none": edited(GOOD, 21, ">h", 1),
    "lz4 that is none": edited(GOOD, 21, ">h", 3),
    "zstd that is none": edited(GOOD, 21, ">h", 4),
    "no gzip that is some": edited(batch(b"a", b"b", key=b"k", compression=Compression.GZIP), 21, ">h", 0),
}
UNDECODABLE = {
    "a key longer than its record": edited(batch(b"value", key=b"k"), KEY_LENGTH_AT, ">B", 0x7E),
    "a record is missing": edited(edited(GOOD, 57, ">i", 3), 23, ">i", 2),
    "a record too many": edited(edited(THREE, 57, ">i", 2), 23, ">i", 1),
    "bytes after the last record": sealed(GOOD + b"xx"),
    "the last record is cut": sealed(GOOD[:-2]),
    "gzip with flipped bytes": flipped(Compression.GZIP),
    "snappy with flipped bytes": flipped(Compression.SNAPPY),
    "lz4 with flipped bytes": flipped(Compression.LZ4),
    "zstd with flipped bytes": flipped(Compression.ZSTD),
}
