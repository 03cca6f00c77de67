"""Chooses the partition of a key, like Kafka's Java client."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import lru_cache
from struct import pack, unpack

_M = 0x5BD1E995
_SEED = 0x9747B28C
_MASK = 0xFFFFFFFF
_POSITIVE = 0x7FFFFFFF
_CACHED_KEY_BYTES = 512
"""The cache keeps its keys in memory."""


def _murmur2(words: Sequence[int], length: int, ones: int) -> int:
    """Hash several keys of one length at once. Each number has 64 bits for each key, and `ones` has a 1 for each.

    `words` are the keys' bytes in groups of four, the last of which may be padded with zeros.
    """
    mask = _MASK * ones
    hashed = (_SEED ^ length) * ones & mask
    for word in words[: length // 4]:
        mixed = word * _M & mask
        hashed = (hashed * _M ^ (mixed ^ mixed >> 24 & mask) * _M) & mask
    if length % 4:
        hashed = (hashed ^ words[-1]) * _M & mask
    hashed = (hashed ^ hashed >> 13 & mask) * _M & mask
    return hashed ^ hashed >> 15 & mask


def murmur2(key: bytes) -> int:
    """Return the unsigned MurmurHash2 (32 bits, Kafka's seed) of a key."""
    return _murmur2(unpack(f"<{(len(key) + 3) // 4}I", key + bytes(-len(key) % 4)), len(key), 1)


_cached_murmur2 = lru_cache(maxsize=8192)(murmur2)


def partition_for_key(key: bytes, partitions: int) -> int:
    """Return the partition of a key: Java's `Utils.toPositive(murmur2(key)) % partitions`."""
    hashed = _cached_murmur2(key) if len(key) <= _CACHED_KEY_BYTES else murmur2(key)
    return (hashed & _POSITIVE) % partitions


def keys_elsewhere(keys: Iterable[bytes], partition: int, partitions: int) -> set[bytes]:
    """Return the keys for which `partition_for_key` chooses another partition. For many, this is faster."""
    by_length, elsewhere = defaultdict[int, list[bytes]](list), set[bytes]()
    for key in keys:
        by_length[len(key)].append(key)
    for length, group in by_length.items():
        padding, lanes, width = bytes(-length % 4), f"<{len(group)}Q", (length + 3) // 4
        all_words = unpack(f"<{width * len(group)}I", padding.join(group) + padding)
        words = [int.from_bytes(pack(lanes, *all_words[index::width]), "little") for index in range(width)]
        hashed = _murmur2(words, length, int.from_bytes((1).to_bytes(8, "little") * len(group), "little"))
        hashes = zip(group, unpack(lanes, hashed.to_bytes(8 * len(group), "little")), strict=True)
        elsewhere.update(key for key, number in hashes if (number & _POSITIVE) % partitions != partition)
    return elsewhere
