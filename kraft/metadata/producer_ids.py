"""Chooses producer ids that no other cluster, and no lost controller of this one, has allocated. Pure.

A producer can outlive its cluster, and keeps its id. If another producer got the same id, each one's batches would
count as repetitions of the other's: they would be acknowledged, but not stored. No cluster knows the ids of its
predecessor, so it counts from a random id.

Ids stay below 2^52 for at least 500 jumps, so JavaScript reads them from JSON exactly. Those of Publish requests begin
at 2^62 (`storage/producers/request_ids.py`).
"""

from random import Random

FIRST_IDS = range(2**40, 2**51)
"""A cluster that counts from 0, as Kafka does, never gets this far."""
JUMPS = range(10**9, 2**42)
"""The shortest jump exceeds what lost controllers can have allocated."""


def next_free_id(next_id: int, rng: Random) -> int:
    """Return the id to continue with: `next_id`, or a random one in a cluster that has not drawn its first id yet."""
    return next_id if next_id >= FIRST_IDS.start else rng.randrange(FIRST_IDS.start, FIRST_IDS.stop)


def id_after_jump(next_id: int, rng: Random) -> int:
    """Return the id to continue with after a recovery or a restore.

    The jump is random, because two clusters can continue from the same metadata.
    """
    return next_free_id(next_id, rng) + rng.randrange(JUMPS.start, JUMPS.stop)
