"""The last offset of every key in a part of a log, in a small, bounded amount of memory. Pure.

Instead of each key, 128 bits of hashes are stored, as in Kafka: the SipHash of the key, and that of a zero byte and the
key. Both use a secret of this process, so that nobody can construct two keys that collide.
"""

from array import array
from struct import Struct

from ottla.records.batch import HEADER_BYTES, BatchHeader
from ottla.records.compression import codec, decompress
from ottla.records.record import keyed_records
from ottla.storage.work_steps import Steps

KEYS_MAX = (3 << 18) - 1
"""The maximum number of keys in one run, which take 25 MB; a log with more keys is compacted in several runs."""
RECORDS_PER_STEP = 64
"""The number of records processed in one step, which takes a fraction of a millisecond."""
_DIGEST = Struct("=qq")


def _hashes_of(key: bytes) -> tuple[int, int]:
    return hash(key), hash(b"\0" + key)


def digest_of(key: bytes) -> bytes:
    """Return what compaction tells keys apart by."""
    return _DIGEST.pack(*_hashes_of(key))


def _zeros(count: int) -> memoryview[int]:
    """Return 64-bit zeros. The system allocates each page only when it is written, so a few keys take little memory."""
    return memoryview(bytearray(8 * count)).cast("q")


class LatestOffsets:
    """Records the last offset of each key from `start` on, in a table for the keys of at most `offsets` records."""

    __slots__ = ("_capacity", "_first_hashes", "_keys", "_mask", "_offsets", "_second_hashes", "end_offset")

    def __init__(self, start: int, offsets: int) -> None:
        self._capacity = max(1, min(offsets, KEYS_MAX))
        slots = 1 << (self._capacity * 4 // 3).bit_length()
        self._mask = slots - 1
        self._keys = 0  # The slots in use; at most `_capacity`.
        self._first_hashes, self._second_hashes = _zeros(slots), _zeros(slots)
        self._offsets = _zeros(slots)  # Stored plus one: 0 is an empty slot.
        self.end_offset = start
        """Everything before this offset was processed."""

    def note(self, header: BatchHeader, batch: bytes) -> Steps[bool]:
        """Add all keys of the next batch of the log. Returns False, and adds none, if there is no space for them.

        Raises the errors of decoding.
        """
        entries = array("q")  # Three numbers for each key: its two hashes, and its offset plus one.
        if not header.is_control:
            data = decompress(codec(header.compression), memoryview(batch)[HEADER_BYTES:])
            records = keyed_records(header, data, check_offsets=True)
            for count, (offset, key, _, _, _) in enumerate(records, 1):
                if key is not None:
                    entries.extend(_hashes_of(key))
                    entries.append(offset + 1)
                if not count % RECORDS_PER_STEP:
                    yield
        if self._keys + len(entries) // 3 > self._capacity:
            if self._keys:
                return False
            # The batch can never fit, so its keys are ignored: it supersedes nothing.
            entries = array("q")
        yield from self._put(entries)
        self.end_offset = header.next_offset
        return True

    def skip(self, header: BatchHeader) -> None:
        """Skip an unreadable or aborted batch: it supersedes nothing."""
        self.end_offset = header.next_offset

    def _put(self, entries: array[int]) -> Steps[None]:
        numbers = iter(entries)
        triples = zip(numbers, numbers, numbers, strict=True)
        for count, (first, second, offset) in enumerate(triples, 1):
            slot = self._slot(first, second)
            if not self._offsets[slot]:
                self._first_hashes[slot], self._second_hashes[slot] = first, second
                self._keys += 1
            self._offsets[slot] = offset
            if not count % RECORDS_PER_STEP:
                yield

    def _slot(self, first: int, second: int) -> int:
        """Return the slot of a key, or the empty slot for it; at least a quarter of the slots is always empty."""
        offsets, mask = self._offsets, self._mask
        slot, stride = first & mask, second | 1
        while offsets[slot] and (self._first_hashes[slot] != first or self._second_hashes[slot] != second):
            slot = (slot + stride) & mask
        return slot

    def is_superseded(self, offset: int, key: bytes | None) -> bool:
        """Return whether a later record has the same key. A record without a key always counts as superseded."""
        if key is None:
            return offset < self.end_offset
        return self._offsets[self._slot(*_hashes_of(key))] > offset + 1
