"""Chooses the leader of a partition among its replicas. Pure.

The leader comes from the ISR; if none of its members is alive, from the eligible leader replicas (KIP-966), which
have everything below the high watermark; and only if the operator allows it or in an unclean recovery, from any live
replica. Such unclean elections are counted (KAFKA-4623).

An eligible replica that has restarted may have lost records without knowing. Unless it is the only one, it is elected
only after the logs were compared (log_comparison.py).
"""

from collections.abc import Container
from enum import Enum

from msgspec import Struct

from ottla.kraft.metadata.image import PartitionRegistration
from ottla.kraft.metadata.records import NO_LEADER


class Election(Enum):
    """The purpose of an election."""

    ONLINE = "online"
    """Elect any replica that may lead, the present leader if possible."""
    PREFERRED = "preferred"
    """Elect the first replica if it may lead."""
    UNCLEAN = "unclean"
    """Like ONLINE, but elect any live replica rather than none."""


class Elected(Struct, frozen=True):
    """A partition's new leader, with the ISR and the ELR under it."""

    leader: int
    isr: tuple[int, ...]
    elr: tuple[int, ...]
    unclean: bool = False


def elect(
    old: PartitionRegistration,
    *,
    replicas: tuple[int, ...],
    isr: tuple[int, ...],
    elr: tuple[int, ...],
    eligible: Container[int],
    election: Election,
    unclean_allowed: bool,
    spared: Container[int] = (),
    restarted: Container[int] = (),
    most_complete: int | None = None,
) -> Elected:
    """Choose a leader, or NO_LEADER if no replica may lead.

    Args:
        old: The partition before the change.
        replicas: The new assignment, in the order of preference.
        isr: The requested ISR, without dead brokers.
        elr: The ELR that goes with that ISR.
        eligible: The brokers that are unfenced and not shutting down.
        election: The purpose of the election.
        unclean_allowed: The topic's `unclean.leader.election.enable`.
        spared: Replicas that become leader only if no other in-sync replica can.
        restarted: The members of `elr` that have restarted since they were in sync.
        most_complete: The replica with the best log, if the logs were compared.
    """
    alive = [replica for replica in replicas if replica in eligible]
    in_sync = [replica for replica in alive if replica in isr]
    in_sync = [replica for replica in in_sync if replica not in spared] or in_sync
    if in_sync:
        return Elected(_from_isr(old, in_sync, replicas[0], election), isr, elr)
    candidates = [replica for replica in alive if replica in elr]
    trusted = [replica for replica in candidates if replica not in restarted or len(elr) == 1]
    if most_complete in candidates and election is not Election.UNCLEAN:
        trusted.append(most_complete)
    if trusted:
        return Elected(trusted[0], (trusted[0],), tuple(other for other in elr if other != trusted[0]))
    # The logs of two candidates are about to be compared, which needs no unclean election.
    if alive and (election is Election.UNCLEAN or (unclean_allowed and len(candidates) < 2)):
        best = _most_complete(old, candidates or alive) if most_complete is None else most_complete
        return Elected(best, (best,), (), unclean=True)
    return Elected(NO_LEADER, isr, elr)


def _most_complete(old: PartitionRegistration, alive: list[int]) -> int:
    """Return the replica that probably has the most records when all lack some. One that is being added has few."""
    settled = [replica for replica in alive if replica not in old.adding] or alive
    return next((replica for replica in old.last_known_elr if replica in alive), settled[0])


def _from_isr(old: PartitionRegistration, in_sync: list[int], preferred: int, election: Election) -> int:
    if election is Election.PREFERRED and preferred in in_sync:
        return preferred
    return old.leader if old.leader in in_sync else in_sync[0]
