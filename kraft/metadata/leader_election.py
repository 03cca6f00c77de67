"""Chooses the leader of a partition among its replicas. Pure.

The leader comes from the ISR. If none of its members is alive, it comes from the eligible leader replicas (KIP-966),
which have everything below the high watermark. That holds only for a process that has run since it was in sync: a disk
can lose records while its node is down. In all other cases the partition has no leader until the logs of its replicas
were compared (log_comparison.py).
"""

from collections.abc import Container
from enum import Enum
from typing import NamedTuple

from msgspec import Struct

from ottla.kraft.metadata.image import PartitionRegistration
from ottla.kraft.metadata.records import NO_LEADER


class Election(Enum):
    """The purpose of an election."""

    ONLINE = "online"
    """Elect any replica that may lead, the present leader if possible."""
    PREFERRED = "preferred"
    """Elect the first replica if it may lead."""


class Outcome(Enum):
    """Whether a new leader has all committed records."""

    CLEAN = "clean"
    """It has, unless two nodes are faulty."""
    UNCONFIRMED = "unconfirmed"
    """It has, unless the only eligible log that was compared is faulty. Followers set aside what they truncate."""
    UNCLEAN = "unclean"
    """An eligible replica was passed over, or there is none. The election is counted (KAFKA-4623)."""


class Winner(NamedTuple):
    """The result of a comparison of logs."""

    leader: int
    outcome: Outcome


class Elected(Struct, frozen=True):
    """A partition's new leader, with the ISR and the ELR under it."""

    leader: int
    isr: tuple[int, ...]
    elr: tuple[int, ...]
    outcome: Outcome = Outcome.CLEAN


def elect(
    old: PartitionRegistration,
    *,
    replicas: tuple[int, ...],
    isr: tuple[int, ...],
    elr: tuple[int, ...],
    eligible: Container[int],
    election: Election,
    spared: Container[int] = (),
    restarted: Container[int] = (),
    winner: Winner | None = None,
) -> Elected:
    """Choose a leader, or NO_LEADER if no replica may lead.

    Args:
        old: The partition before the change.
        replicas: The new assignment, in the order of preference.
        isr: The requested ISR, without dead brokers.
        elr: The ELR that goes with that ISR.
        eligible: The brokers that are unfenced and not shutting down.
        election: The purpose of the election.
        spared: Replicas that become leader only if no other in-sync replica can.
        restarted: The members of `elr` that have restarted since they were in sync.
        winner: The replica with the best log, if the logs were compared.
    """
    alive = [replica for replica in replicas if replica in eligible]
    in_sync = [replica for replica in alive if replica in isr]
    in_sync = [replica for replica in in_sync if replica not in spared] or in_sync
    if in_sync:
        return Elected(_from_isr(old, in_sync, replicas[0], election), isr, elr)
    if trusted := [replica for replica in alive if replica in elr and replica not in restarted]:
        winner = Winner(trusted[0], Outcome.CLEAN)
    if winner is None:
        return Elected(NO_LEADER, isr, elr)
    leader, outcome = winner
    others = () if outcome is Outcome.UNCLEAN else tuple(other for other in elr if other != leader)
    return Elected(leader, (leader,), others, outcome)


def _from_isr(old: PartitionRegistration, in_sync: list[int], preferred: int, election: Election) -> int:
    if election is Election.PREFERRED and preferred in in_sync:
        return preferred
    return old.leader if old.leader in in_sync else in_sync[0]
