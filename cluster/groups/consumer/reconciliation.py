"""How one member of a KIP-848 group moves from its current to its target assignment. Pure.

    STABLE ──new target──► UNREVOKED_PARTITIONS ──revoked──► UNRELEASED_PARTITIONS ──others revoked──► STABLE

A partition is assigned to a member only when no other member owns it. A partition that is pending revocation still
belongs to its old owner until that member's heartbeat no longer lists it. So no two members read one partition.

A member that is asked to revoke partitions gets a new epoch with the request, and only a heartbeat with this epoch
confirms the revocation. An earlier heartbeat may omit a partition because the member has not yet processed the answer
that assigned it; Kafka mistakes that for a release. Until the confirmation, the member still owns all its partitions,
and may commit offsets with either epoch. It may revoke them one by one: other members get each as soon as the
confirming heartbeats no longer list it.

A member with the classic protocol reports its partitions when it joins. Its epoch is also its generation: it stays
the same while the member is asked to revoke and increases afterwards, so that a process that has missed the request
cannot commit any more. A member that has revoked its partitions in advance (with eager assignors) need not be asked.
"""

from collections.abc import Callable
from enum import IntEnum
from typing import NamedTuple
from uuid import UUID

import msgspec
from msgspec.structs import replace

from ottla.cluster.groups.settings import ConsumerTimes


class AssignedPartition(NamedTuple):
    """A partition, identified by its topic id."""

    topic_id: UUID
    partition: int


Assignment = frozenset[AssignedPartition]
NOTHING: Assignment = frozenset()
JOINING = 0
LEAVING = -1
LEAVING_STATIC = -2
"""Special epochs in heartbeats. A static member that is temporarily away has the last one."""


class MemberState(IntEnum):
    """The states, with Kafka's numbers in the log."""

    STABLE = 0
    UNREVOKED_PARTITIONS = 1
    UNRELEASED_PARTITIONS = 2


class ClassicProtocolMetadata(NamedTuple):
    """The parameters of a member with the classic protocol."""

    session_timeout_ms: int
    protocols: tuple[tuple[str, bytes], ...]
    """Its assignors, each with its subscription."""


class ConsumerMember(msgspec.Struct, frozen=True):
    """A member of a KIP-848 group, with its subscription and its current assignment."""

    member_id: str
    instance_id: str | None = None
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    rebalance_timeout_ms: int = -1
    topics: tuple[str, ...] = ()
    """The subscribed names, sorted."""
    regex: str | None = None
    assignor: str | None = None
    epoch: int = 0
    previous_epoch: int = 0
    state: MemberState = MemberState.STABLE
    assigned: Assignment = NOTHING
    revoking: Assignment = NOTHING
    classic: ClassicProtocolMetadata | None = None
    """None for a member with the protocol of KIP-848."""
    own_times: ConsumerTimes | None = None
    """Its session timeout and heartbeat interval, or None for those of its group."""

    @property
    def owned(self) -> Assignment:
        """Return all partitions that no other member may get."""
        return self.assigned | self.revoking if self.revoking else self.assigned

    @property
    def is_held_back(self) -> bool:
        """Return whether it joined with partitions that it does not own and must revoke before it gets any."""
        return self.state is MemberState.UNREVOKED_PARTITIONS and not self.owned


def reconcile(
    member: ConsumerMember,
    target_epoch: int,
    target: Assignment,
    is_free: Callable[[AssignedPartition], bool],
    owned: Assignment | None,
) -> ConsumerMember:
    """Return the member moved as far as currently possible, or unchanged.

    `is_free` says whether no other member owns a partition. `owned` has the partitions that the member reports, and is
    None if it reports nothing.
    """
    match member.state:
        case MemberState.STABLE:
            if member.epoch == target_epoch:
                return member
        case MemberState.UNREVOKED_PARTITIONS:
            if owned is None:
                return member
            left = member.revoking & owned
            if left:
                return (
                    member if left == member.revoking or member.classic is not None else replace(member, revoking=left)
                )
        case MemberState.UNRELEASED_PARTITIONS:
            pass
    return _next(member, target_epoch, target, is_free, owned)


def _next(
    member: ConsumerMember,
    target_epoch: int,
    target: Assignment,
    is_free: Callable[[AssignedPartition], bool],
    owned: Assignment | None,
) -> ConsumerMember:
    retained = member.assigned & target
    revoking = member.assigned - target
    if revoking and member.epoch > JOINING and not _has_revoked(member, revoking, owned):
        revocation_epoch = _revocation_epoch(member)
        assert revocation_epoch + (member.classic is not None) <= target_epoch, (member, target_epoch)
        return _moved(member, revocation_epoch, MemberState.UNREVOKED_PARTITIONS, retained, revoking)
    # A new process of a static member has nothing to revoke yet.
    missing = target - retained
    free = frozenset(partition for partition in missing if is_free(partition))
    state = MemberState.STABLE if len(free) == len(missing) else MemberState.UNRELEASED_PARTITIONS
    return _moved(member, target_epoch, state, retained | free, NOTHING)


def _has_revoked(member: ConsumerMember, revoking: Assignment, owned: Assignment | None) -> bool:
    return member.classic is not None and owned is not None and not revoking & owned


def _revocation_epoch(member: ConsumerMember) -> int:
    """Return the epoch of a member that is asked to revoke partitions."""
    if member.classic is not None and member.state is not MemberState.UNREVOKED_PARTITIONS:
        return member.epoch
    return member.epoch + 1


def _moved(
    member: ConsumerMember, epoch: int, state: MemberState, assigned: Assignment, revoking: Assignment
) -> ConsumerMember:
    same = (member.epoch, member.state, member.assigned, member.revoking)
    if same == (epoch, state, assigned, revoking):
        return member
    # A member whose last answer was lost still sends the previous epoch.
    previous = member.epoch if epoch != member.epoch else member.previous_epoch
    return replace(member, epoch=epoch, previous_epoch=previous, state=state, assigned=assigned, revoking=revoking)
