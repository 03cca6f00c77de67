"""Chooses the partition of a key, like Kafka's Java client."""

from functools import lru_cache
from struct import iter_unpack

_M = 0x5BD1E995
_SEED = 0x9747B28C
_MASK = 0xFFFFFFFF


@lru_cache(maxsize=8192)
def murmur2(key: bytes) -> int:
    """Return the unsigned MurmurHash2 (32 bits, Kafka's seed) of a key. The results are cached, up to a limit."""
    length = len(key)
    hashed = (_SEED ^ length) & _MASK
    whole = length & ~3
    for (word,) in iter_unpack("<I", key[:whole]):
        mixed = word * _M & _MASK
        hashed = (hashed * _M ^ (mixed ^ (mixed >> 24)) * _M) & _MASK
    if rest := key[whole:]:
        hashed = (hashed ^ int.from_bytes(rest, "little")) * _M & _MASK
    hashed = (hashed ^ (hashed >> 13)) * _M & _MASK
    return hashed ^ (hashed >> 15)


def partition_for_key(key: bytes, partitions: int) -> int:
    """Return the partition of a key: Java's `Utils.toPositive(murmur2(key)) % partitions`."""
    return (murmur2(key) & 0x7FFFFFFF) % partitions
