"""Finds the batches that may have one of some keys, without decoding their records. Pure.

A key follows its length, so a search for these bytes finds every record that has it. It also finds them in values and
in headers, so the caller decodes what is found. It may decode too much, but it never misses a key.
"""

from collections.abc import Collection
from struct import Struct
from typing import NamedTuple

from crc32c import crc32c

from ottla.records.batch import COMPRESSION_MASK, CONTROL_BIT, CRC_FROM, HEADER_BYTES, LENGTH_OVERHEAD, MAGIC
from ottla.records.buffer import Buffer
from ottla.records.record import varint

KEYS_MAX = 10
"""Each key costs two passes over the bytes. With more keys, every batch is decoded instead."""

_FIELDS = Struct(">qi4xbIhi16xq6xi")
_NOT_PLAIN = COMPRESSION_MASK | CONTROL_BIT


class Skipped(NamedTuple):
    """Consecutive batches that have none of the keys."""

    end: int
    """The position of the batch after them."""
    next_offset: int
    records: int
    """A batch without records counts as one."""
    has_gaps: bool


class KeySearch:
    """Searches one buffer of batches, from its start to its end."""

    def __init__(self, batches: Buffer, keys: Collection[bytes]) -> None:
        self.batches = bytes(batches)
        self._hits = dict.fromkeys(_patterns(keys), -1)
        """Where each pattern occurs next, so that no byte is searched twice for it."""

    def may_have_key(self, data: bytes) -> bool:
        """Return False if none of the uncompressed records in `data` has one of the keys."""
        return any(pattern in data for pattern in self._hits)

    def skip_batches(self, position: int, max_bytes: int, offset: int = 0, producer_id: int | None = None) -> Skipped:
        """Pass at most `max_bytes` of batches from `position` on, where a log without gaps has `offset`.

        It stops at each batch that the caller must look at: one that may have a key, or is compressed, damaged, a
        control batch, or from `producer_id`. This runs for every batch of a partition, so it creates no header objects.
        """
        batches, fields, checksum = self.batches, _FIELDS.unpack_from, crc32c
        limit, records, has_gaps = min(position + max_bytes, self._next_hit(position)), 0, False
        while position + HEADER_BYTES <= limit:
            base, length, magic, crc, attributes, last_delta, producer, count = fields(batches, position)
            end = position + length + LENGTH_OVERHEAD
            if (
                not position + HEADER_BYTES <= end <= limit
                or attributes & _NOT_PLAIN
                or producer == producer_id
                or magic != MAGIC
                or count < 0
                or last_delta < 0
                or checksum(batches[position + CRC_FROM : end]) != crc
            ):
                break
            if base > offset or count <= last_delta:
                has_gaps = True
            records += count or 1
            position, offset = end, base + last_delta + 1
        return Skipped(position, offset, records, has_gaps)

    def _next_hit(self, position: int) -> int:
        """Return where the first pattern begins from `position` on, or the buffer's end."""
        size = len(self.batches)
        for pattern, hit in self._hits.items():
            if hit < position:
                found = self.batches.find(pattern, position)
                self._hits[pattern] = size if found < 0 else found
        return min(self._hits.values(), default=size)


def _patterns(keys: Collection[bytes]) -> list[bytes]:
    if len(keys) > KEYS_MAX:
        return [b""]
    # If a producer has padded the varint of the length, its last byte is zero.
    return [last_byte + key for key in keys for last_byte in (varint(len(key))[-1:], b"\0")]
