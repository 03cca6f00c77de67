"""Computes a partition's next state from its present state, the facts and the requested change.

Every change of ISR, leader or assignment is made here, so that the rules hold whatever the cause (based on Kafka's
PartitionChangeBuilder; KIP-455, KIP-841, KIP-966):

- The ISR contains eligible brokers only. It may become empty; there is no leader then.
- While the ISR is smaller than the min ISR, the high watermark does not advance, so the members of the ISR at that
  moment keep everything below it: these are the ELR. They include all that leave in the change which takes the ISR
  below the minimum. When the ISR is large enough again, the ELR is cleared.
- The leader epoch grows when the leader changes or a replica is dropped from the assignment (which fences its
  fetches); the partition epoch grows with each change.
"""

from collections.abc import Container, Mapping
from typing import Any
from uuid import UUID

from msgspec import Struct

from ottla.kraft.metadata.image import PartitionRegistration
from ottla.kraft.metadata.leader_election import Election, Outcome, Winner, elect
from ottla.kraft.metadata.records import PartitionChange

NOBODY: frozenset[int] = frozenset()


class Facts(Struct, frozen=True):
    """Facts that apply to all partitions of a topic."""

    eligible: Container[int]
    """The brokers that may lead and be in an ISR."""
    min_isr: int = 1
    """The topic's `min.insync.replicas`."""
    broker_epochs: Mapping[int, int] = {}
    """The epoch of each registered broker, by node id."""
    degraded: frozenset[int] = NOBODY
    """These brokers become leader only if no other in-sync replica can. One that leads already stays."""


class RequestedReplicas(Struct, frozen=True, kw_only=True):
    """The requested change; None keeps a field as it is."""

    isr: tuple[int, ...] | None = None
    replicas: tuple[int, ...] | None = None
    adding: tuple[int, ...] | None = None
    removing: tuple[int, ...] | None = None
    lost: frozenset[int] = NOBODY
    """Replicas whose disk has lost some acknowledged records."""
    emptied: frozenset[int] = NOBODY
    """Replicas that have lost all of them."""
    spared: frozenset[int] = NOBODY
    """Replicas that become leader only if no other in-sync replica can."""
    election: Election = Election.ONLINE
    winner: Winner | None = None
    """The replica with the best log, if the logs were compared."""
    ends_epoch: bool = False
    """Begin a new leader epoch even with the same leader, which then forgets how far its followers are."""

    @property
    def untrusted(self) -> frozenset[int]:
        """Replicas that may lack acknowledged records, even if they are in the ISR or the ELR."""
        return self.lost | self.emptied


NOTHING_REQUESTED = RequestedReplicas()


def effective_min_isr(min_insync_replicas: int, replicas: int) -> int:
    """Return the ISR size below which the high watermark must not advance: at most the number of replicas."""
    return min(min_insync_replicas, replicas)


def partition_change(
    topic_id: UUID,
    number: int,
    old: PartitionRegistration,
    facts: Facts,
    requested: RequestedReplicas = NOTHING_REQUESTED,
) -> PartitionChange | None:
    """Return the record that changes a partition from `old` to the requested state, as far as allowed; None if nothing
    changes.
    """
    replicas = old.replicas if requested.replicas is None else requested.replicas
    adding = old.adding if requested.adding is None else requested.adding
    removing = old.removing if requested.removing is None else requested.removing
    isr = _eligible_isr(old.isr if requested.isr is None else requested.isr, replicas, facts, requested)
    if _is_reassignment_complete(isr, replicas, adding, removing, facts.min_isr):
        replicas = tuple(replica for replica in replicas if replica not in removing)
        isr = tuple(member for member in isr if member in replicas)
        adding = removing = ()
    elr_epochs = _elr_epochs(old, facts)
    elected = elect(
        old,
        replicas=replicas,
        isr=isr,
        elr=_elr(old, isr, replicas, facts.min_isr, requested.untrusted),
        eligible=facts.eligible,
        election=requested.election,
        spared=requested.spared or facts.degraded - {old.leader},
        restarted=[member for member in old.elr if elr_epochs.get(member) != facts.broker_epochs.get(member)],
        winner=requested.winner,
    )
    is_unclean = elected.outcome is Outcome.UNCLEAN
    enough = len(elected.isr) >= effective_min_isr(facts.min_isr, len(replicas))
    elr = () if enough else elected.elr
    new: dict[str, Any] = {
        "replicas": replicas,
        "isr": elected.isr,
        "elr": elr,
        "elr_epochs": tuple((member, elr_epochs[member]) for member in elr if member in elr_epochs),
        "last_known_elr": ()
        if enough or is_unclean
        else _last_known_elr(old, {*elected.isr, *elr}, replicas, requested.emptied),
        "leader": elected.leader,
        "adding": adding,
        "removing": removing,
    }
    dropped = any(replica not in replicas for replica in old.replicas)
    if elected.leader != old.leader or dropped or requested.ends_epoch:
        new["leader_epoch"] = old.leader_epoch + 1
    if elected.outcome is not Outcome.CLEAN:
        new["unclean_epoch"] = old.leader_epoch + 1
    return _record(topic_id, number, old, new, unclean=is_unclean)


def _eligible_isr(
    members: tuple[int, ...], replicas: tuple[int, ...], facts: Facts, requested: RequestedReplicas
) -> tuple[int, ...]:
    """Return the requested ISR without ineligible brokers, in the order of the assignment."""
    return tuple(
        replica
        for replica in replicas
        if replica in members and replica in facts.eligible and replica not in requested.untrusted
    )


def _is_reassignment_complete(
    isr: tuple[int, ...], replicas: tuple[int, ...], adding: tuple[int, ...], removing: tuple[int, ...], min_isr: int
) -> bool:
    """Return whether a reassignment is complete: all new replicas are in sync, and removing the old ones keeps the min
    ISR.
    """
    if not adding and not removing:
        return False
    staying = [replica for replica in replicas if replica not in removing]
    in_sync = sum(replica in isr for replica in staying)
    return all(replica in isr for replica in adding) and in_sync >= effective_min_isr(min_isr, len(staying))


def _elr(
    old: PartitionRegistration, isr: tuple[int, ...], replicas: tuple[int, ...], min_isr: int, untrusted: frozenset[int]
) -> tuple[int, ...]:
    if len(isr) >= effective_min_isr(min_isr, len(replicas)):
        return ()
    return tuple(
        replica
        for replica in replicas
        if (replica in old.elr or replica in old.isr) and replica not in isr and replica not in untrusted
    )


def _elr_epochs(old: PartitionRegistration, facts: Facts) -> dict[int, int]:
    """Return the broker epoch in which each member of the ISR and the ELR was last in sync, where that is known."""
    epochs = facts.broker_epochs
    return dict(old.elr_epochs) | {member: epochs[member] for member in old.isr if member in epochs}


def _last_known_elr(
    old: PartitionRegistration, trusted: Container[int], replicas: tuple[int, ...], emptied: frozenset[int]
) -> tuple[int, ...]:
    """Return the other replicas, probably the most complete first: those in the ISR or ELR until now, then those that
    were in them before. If there are none because a replica has lost everything, return all that are not being added.
    """
    others = [replica for replica in replicas if replica not in trusted and replica not in emptied]
    until_now = [replica for replica in others if replica in old.elr or replica in old.isr]
    before = [replica for replica in old.last_known_elr if replica in others and replica not in until_now]
    if emptied and not until_now and not before:
        return tuple(replica for replica in others if replica not in old.adding)
    return (*until_now, *before)


def _record(
    topic_id: UUID, number: int, old: PartitionRegistration, new: dict[str, Any], *, unclean: bool
) -> PartitionChange | None:
    changed = {name: value for name, value in new.items() if value != getattr(old, name)}
    if not changed:
        return None
    return PartitionChange(
        topic_id=topic_id, partition=number, partition_epoch=old.partition_epoch + 1, unclean=unclean, **changed
    )
