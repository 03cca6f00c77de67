"""Computes a partition's next state from its present state, the facts and the wanted change: one PartitionChange, or
none.

Every change of ISR, leader or assignment is made here, so that the rules hold whatever the cause (based on Kafka's
PartitionChangeBuilder; KIP-455, KIP-841, KIP-966):

- The ISR contains eligible brokers only. It may become empty; there is no leader then.
- While the ISR is smaller than the min ISR, the high watermark does not advance, so the members of the ISR at that
  moment keep everything below it: these are the ELR. When the ISR is large enough again, the ELR is cleared.
- The leader epoch grows when the leader changes or a replica is dropped from the assignment (which fences its
  fetches); the partition epoch grows with each change.
"""

from collections.abc import Container, Mapping
from typing import Any
from uuid import UUID

from msgspec import Struct

from ottla.kraft.metadata.image import PartitionRegistration
from ottla.kraft.metadata.leader_election import Election, elect
from ottla.kraft.metadata.records import PartitionChange

NOBODY: frozenset[int] = frozenset()


class Facts(Struct, frozen=True):
    """Facts that apply to all partitions of a topic.

    eligible: brokers that may lead and be in an ISR. min_isr: the topic's min.insync.replicas. unclean_allowed: its
    unclean.leader.election.enable.
    """

    eligible: Container[int]
    min_isr: int = 1
    unclean_allowed: bool = False
    broker_epochs: Mapping[int, int] = {}
    """Of the registered brokers, by node id."""
    degraded: frozenset[int] = NOBODY
    """These brokers become leader only if no other in-sync replica can. One that leads already stays."""


class RequestedReplicas(Struct, frozen=True, kw_only=True):
    """The wanted change; None keeps a field as it is.

    lost: replicas whose disk lost some acknowledged records. emptied: replicas that lost all of them. spared:
    replicas that become leader only if no other in-sync replica can. most_complete: the replica with the best
    log, if the logs were compared.
    """

    isr: tuple[int, ...] | None = None
    replicas: tuple[int, ...] | None = None
    adding: tuple[int, ...] | None = None
    removing: tuple[int, ...] | None = None
    lost: frozenset[int] = NOBODY
    emptied: frozenset[int] = NOBODY
    spared: frozenset[int] = NOBODY
    election: Election = Election.ONLINE
    most_complete: int | None = None
    ends_epoch: bool = False
    """Begin a new leader epoch even with the same leader, which then forgets how far its followers are."""

    @property
    def untrusted(self) -> frozenset[int]:
        """Replicas that may lack acknowledged records, even if they are in the ISR or the ELR."""
        return self.lost | self.emptied


NOTHING_WANTED = RequestedReplicas()


def effective_min_isr(min_insync_replicas: int, replicas: int) -> int:
    """Return the ISR size below which the high watermark must not advance: at most the number of replicas."""
    return min(min_insync_replicas, replicas)


def partition_change(
    topic_id: UUID, number: int, old: PartitionRegistration, facts: Facts, wanted: RequestedReplicas = NOTHING_WANTED
) -> PartitionChange | None:
    """Return the record that changes a partition from `old` to the wanted state, as far as allowed; None if nothing
    changes.
    """
    replicas = old.replicas if wanted.replicas is None else wanted.replicas
    adding = old.adding if wanted.adding is None else wanted.adding
    removing = old.removing if wanted.removing is None else wanted.removing
    isr = _eligible_isr(old.isr if wanted.isr is None else wanted.isr, replicas, facts, wanted)
    if _complete(isr, replicas, adding, removing, facts.min_isr):
        replicas = tuple(replica for replica in replicas if replica not in removing)
        isr = tuple(member for member in isr if member in replicas)
        adding = removing = ()
    elr_epochs = _elr_epochs(old, facts)
    elected = elect(
        old,
        replicas=replicas,
        isr=isr,
        elr=_elr(old, isr, replicas, facts.min_isr, wanted.untrusted),
        eligible=facts.eligible,
        election=wanted.election,
        spared=wanted.spared or facts.degraded - {old.leader},
        restarted=[member for member in old.elr if elr_epochs.get(member) != facts.broker_epochs.get(member)],
        most_complete=wanted.most_complete,
        unclean_allowed=facts.unclean_allowed,
    )
    enough = len(elected.isr) >= effective_min_isr(facts.min_isr, len(replicas))
    elr = () if enough else elected.elr
    new: dict[str, Any] = {
        "replicas": replicas,
        "isr": elected.isr,
        "elr": elr,
        "elr_epochs": tuple((member, elr_epochs[member]) for member in elr if member in elr_epochs),
        "last_known_elr": ()
        if enough or elected.unclean
        else _last_known(old, {*elected.isr, *elr}, replicas, wanted.emptied),
        "leader": elected.leader,
        "adding": adding,
        "removing": removing,
    }
    dropped = any(replica not in replicas for replica in old.replicas)
    if elected.leader != old.leader or dropped or wanted.ends_epoch:
        new["leader_epoch"] = old.leader_epoch + 1
    if elected.unclean:
        new["unclean_epoch"] = old.leader_epoch + 1
    return _record(topic_id, number, old, new, unclean=elected.unclean)


def _eligible_isr(
    members: tuple[int, ...], replicas: tuple[int, ...], facts: Facts, wanted: RequestedReplicas
) -> tuple[int, ...]:
    """Return the wanted ISR without ineligible brokers, in the order of the assignment."""
    return tuple(
        replica
        for replica in replicas
        if replica in members and replica in facts.eligible and replica not in wanted.untrusted
    )


def _complete(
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


def _last_known(
    old: PartitionRegistration, trusted: Container[int], replicas: tuple[int, ...], emptied: frozenset[int]
) -> tuple[int, ...]:
    """Return the other replicas, probably the most complete first: those in the ISR or ELR until now, then those that
    were in them before. If there are none because a replica has lost everything, return all that are not being added.
    """
    others = [each for each in replicas if each not in trusted and each not in emptied]
    until_now = [each for each in others if each in old.elr or each in old.isr]
    before = [each for each in old.last_known_elr if each in others and each not in until_now]
    if emptied and not until_now and not before:
        return tuple(each for each in others if each not in old.adding)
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
