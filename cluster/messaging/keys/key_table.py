"""A map from the digests of keys to numbers, in a quarter of the memory of a dictionary. Pure.

The entries lie side by side in buckets of bytes, which `bytearray.find` searches. The table grows by splitting one
bucket at a time (linear hashing, Litwin 1980), so no insertion takes long, and no second copy ever exists.
"""

from collections.abc import Callable, Iterable, Iterator
from struct import Struct

KEY_BYTES = 32
"""The memory of one key: its entry, the spare room of its bucket, and its part of the bucket's object."""
KEYS_PER_BUCKET = 32

_ENTRY, _RAW_ENTRY = Struct(">16sQ"), Struct("16s8s")
_DIGEST_BYTES, _ENTRY_BYTES = 16, _ENTRY.size


class KeyTable:
    """Keeps the largest number that was given for each digest."""

    __slots__ = ("_buckets", "_mask", "keys")

    def __init__(self) -> None:
        self._buckets = [bytearray()]
        self._mask = 0
        """The fewest low bits that can number all buckets. A digest whose bucket does not exist yet uses one less."""
        self.keys = 0

    def _locate(self, digest: bytes) -> tuple[bytearray, int]:
        """Return a digest's bucket, and the position of its entry, or -1."""
        index = hash(digest) & self._mask
        bucket = self._buckets[index if index < len(self._buckets) else index & self._mask >> 1]
        position = bucket.find(digest)
        while position > 0 and position % _ENTRY_BYTES:
            position = bucket.find(digest, position + 1)
        return bucket, position

    def get(self, digest: bytes) -> int | None:
        """Return the number of a digest."""
        bucket, position = self._locate(digest)
        return None if position < 0 else int.from_bytes(bucket[position + _DIGEST_BYTES : position + _ENTRY_BYTES])

    def raise_to(self, numbers: Iterable[tuple[bytes, int]]) -> None:
        """Set the number of each digest, unless it has a larger one. A few hundred take a millisecond."""
        locate, pack = self._locate, _ENTRY.pack
        for digest, number in numbers:
            bucket, position = locate(digest)
            if position < 0:
                bucket += pack(digest, number)
                self.keys += 1
            elif bucket[position : position + _ENTRY_BYTES] < (entry := pack(digest, number)):
                bucket[position : position + _ENTRY_BYTES] = entry
        while self.keys > KEYS_PER_BUCKET * len(self._buckets):
            self._split_next()

    def _split_next(self) -> None:
        new = len(self._buckets)
        self._mask = mask = (1 << new.bit_length()) - 1
        old = new & mask >> 1
        halves: tuple[list[bytes], list[bytes]] = [], []
        for entry in _RAW_ENTRY.iter_unpack(self._buckets[old]):
            halves[hash(entry[0]) & mask == new].extend(entry)
        self._buckets[old], moved = map(bytearray().join, halves)
        self._buckets.append(moved)

    def portions(self) -> Iterator[list[tuple[bytes, int]]]:
        """Yield all digests with their numbers, some dozens at a time. The table must not grow meanwhile."""
        return (list(_ENTRY.iter_unpack(bucket)) for bucket in self._buckets)

    def keep_only(self, is_kept: Callable[[int], bool]) -> Iterator[None]:
        """Remove the entries with other numbers, in steps. The table must not grow meanwhile."""
        for index, bucket in enumerate(self._buckets):
            kept = bytearray().join([_ENTRY.pack(*entry) for entry in _ENTRY.iter_unpack(bucket) if is_kept(entry[1])])
            self.keys -= (len(bucket) - len(kept)) // _ENTRY_BYTES
            self._buckets[index] = kept
            yield
