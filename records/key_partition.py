"""Chooses the partition of a key, like Kafka's Java client."""

from functools import lru_cache

_M = 0x5BD1E995
_SEED = 0x9747B28C
_MASK = 0xFFFFFFFF


@lru_cache(maxsize=8192)
def murmur2(key: bytes) -> int:
    """Return the unsigned MurmurHash2 (32 bits, Kafka's seed) of a key. The results are cached, up to a limit."""
    length = len(key)
    hashed = (_SEED ^ length) & _MASK
    whole = length & ~3
    for position in range(0, whole, 4):
        mixed = int.from_bytes(key[position : position + 4], "little") * _M & _MASK
        mixed = (mixed ^ (mixed >> 24)) * _M & _MASK
        hashed = (hashed * _M & _MASK) ^ mixed
    rest = key[whole:]
    if rest:
        hashed = (hashed ^ int.from_bytes(rest, "little")) * _M & _MASK
    hashed = (hashed ^ (hashed >> 13)) * _M & _MASK
    return hashed ^ (hashed >> 15)


def partition_for_key(key: bytes, partitions: int) -> int:
    """Return the partition of a key: Java's `Utils.toPositive(murmur2(key)) % partitions`."""
    return (murmur2(key) & 0x7FFFFFFF) % partitions
