"""Tells from metadata whether a partition accepts writes, so that checks, metrics and the console agree. Pure."""

from collections.abc import Collection, Container


def is_writable(leader: int, isr: Collection[int], min_isr: int, full_disks: Container[int]) -> bool:
    """Return whether a write with acks=all would succeed.

    A replica with a full disk can stay in the ISR, but it stores no record, so it does not count.

    Args:
        leader: -1 if there is none.
        min_isr: The topic's min.insync.replicas, capped at the number of replicas.
        full_disks: The nodes whose disks are full.
    """
    return leader >= 0 and leader not in full_disks and sum(replica not in full_disks for replica in isr) >= min_isr
