"""The cluster membership: voters, and learners, which receive the log without a vote (Raft thesis, 4.2.1)."""

from collections.abc import Iterable
from enum import Enum

import msgspec
from msgspec import Struct

from ottla.kraft.raft.errors import DuplicateVoterError, MembershipChangeError


class Member(Struct, frozen=True, array_like=True):
    """One node. `address` is its peer listener as host:port.

    `directory_id` identifies its metadata directory. It is part of the node's identity (KIP-853), because a node that
    has lost its directory does not know its earlier votes and acknowledged entries. An empty id matches any directory.
    """

    node_id: int
    address: str
    voter: bool = True
    directory_id: bytes = b""


class Membership(Struct, frozen=True, array_like=True):
    """All members, in the order of their ids."""

    members: tuple[Member, ...]
    kept_out: tuple[int, ...] = ()
    """The nodes that an operator has removed. They do not become voters automatically."""
    recoveries: int = 0
    """How often a survivor has continued without a majority (`kraft.recovery`)."""

    @property
    def voters(self) -> frozenset[int]:
        """The ids of the voters."""
        return frozenset(member.node_id for member in self.members if member.voter)

    @property
    def learners(self) -> frozenset[int]:
        """The ids of the learners."""
        return frozenset(member.node_id for member in self.members if not member.voter)

    def find(self, node_id: int) -> Member | None:
        """Return the member with this id, or None."""
        return next((member for member in self.members if member.node_id == node_id), None)

    def encode(self) -> bytes:
        """Return the data of a MEMBERSHIP entry."""
        return msgspec.msgpack.encode(self)

    @staticmethod
    def decode(data: bytes) -> Membership:
        """Decode the data of a MEMBERSHIP entry. Raises msgspec.DecodeError."""
        return msgspec.msgpack.decode(data, type=Membership)

    @staticmethod
    def of(*members: Member, kept_out: Iterable[int] = ()) -> Membership:
        """Return a membership in the order of ids. Raises MembershipChangeError for a duplicate id or when there is no
        voter.
        """
        ids = [member.node_id for member in members]
        if len(set(ids)) != len(ids):
            raise MembershipChangeError(f"members {ids}: duplicate node id")
        if not any(member.voter for member in members):
            raise MembershipChangeError(f"members {ids}: at least one of them must be a voter")
        return Membership(tuple(sorted(members, key=lambda member: member.node_id)), tuple(sorted(set(kept_out))))


NOBODY = Membership(())
"""The initial membership of a new node: it follows any leader, and neither votes nor starts elections."""


class ChangeKind(Enum):
    """The kinds of membership changes. Each changes at most one voter, so that old and new majorities overlap (Raft
    thesis, 4.1).
    """

    ADD_LEARNER = "add learner"
    PROMOTE = "promote"
    REMOVE = "remove"
    # Record a member's new address.
    UPDATE = "update"
    # Remove a member that has lost its directory: it may come back with another one, and vote again.
    REMOVE_LOST = "remove lost"


class MembershipChange(Struct, frozen=True):
    """One step to the next membership. ADD_LEARNER and UPDATE need an `address`, ADD_LEARNER also a `directory_id`."""

    kind: ChangeKind
    node_id: int
    address: str = ""
    directory_id: bytes = b""

    def applied_to(self, membership: Membership) -> Membership:
        """Return the membership after this step. Raises MembershipChangeError if the step is invalid."""
        member = membership.find(self.node_id)
        others = [other for other in membership.members if other.node_id != self.node_id]
        kept_out = set(membership.kept_out)
        if self.kind is ChangeKind.ADD_LEARNER:
            others.append(self._new_learner(member))
            return _next_membership(membership, others, kept_out)
        if member is None:
            raise MembershipChangeError(
                f"node {self.node_id} is not a member; members are {[other.node_id for other in membership.members]}"
            )
        match self.kind:
            case ChangeKind.REMOVE:
                kept_out.add(self.node_id)
            case ChangeKind.PROMOTE:
                if member.voter:
                    raise DuplicateVoterError(f"node {self.node_id} is a voter already")
                kept_out.discard(self.node_id)
                others.append(msgspec.structs.replace(member, voter=True))
            case ChangeKind.UPDATE:
                others.append(msgspec.structs.replace(member, address=self.address))
        return _next_membership(membership, others, kept_out)

    def _new_learner(self, member: Member | None) -> Member:
        if member is not None:
            raise MembershipChangeError(f"node {self.node_id} is a member already")
        if not self.address:
            raise MembershipChangeError(f"node {self.node_id}: a peer address is required")
        return Member(self.node_id, self.address, voter=False, directory_id=self.directory_id)


def _next_membership(before: Membership, members: Iterable[Member], kept_out: Iterable[int]) -> Membership:
    after = Membership.of(*members, kept_out=kept_out)
    return msgspec.structs.replace(after, recoveries=before.recoveries)
