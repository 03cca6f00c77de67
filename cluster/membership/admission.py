"""Decides the membership changes for a node that asks the quorum's leader to join: one change at a time. Pure."""

from msgspec import Struct

from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.raft.membership import ChangeKind, Membership, MembershipChange


class VoterError(OttlaError):
    """The node cannot become a voter, or is not one."""

    code = ErrorCode.VOTER_NOT_FOUND


class NodeIdTakenError(OttlaError):
    """Another live node has this id."""

    code = ErrorCode.DUPLICATE_BROKER_REGISTRATION


class JoinQuorum(Struct, frozen=True, tag="join"):
    """A request to join the quorum and receive the metadata log."""

    node_id: int
    address: str
    """The leader must be able to reach it."""
    directory_id: bytes
    """The id of the node's metadata directory."""
    # Set when a voter forwards the request to the leader; it is never forwarded twice.
    forwarded: bool = False
    votes: bool = False
    """Whether its settings list it as a voter."""
    is_new: bool = False
    """Whether its metadata log is empty."""
    returns: bool = False
    """Whether it has already been a member since it was started."""


def next_change(membership: Membership, join: JoinQuorum, *, silent: bool) -> MembershipChange | None:
    """Return the next change for this node, or None when nothing is left to do. Raises NodeIdTakenError, VoterError.

    `silent` says that the leader receives nothing from the current member. A lost folder is replaced in three changes,
    never in one: remove the node, add it without a vote, promote it (KIP-853).
    """
    member = membership.find(join.node_id)
    if member is None:
        if join.returns and join.node_id in membership.kept_out:
            raise VoterError(
                f"node {join.node_id} was removed from the quorum; restart it to add it again, without a vote"
            )
        return MembershipChange(ChangeKind.ADD_LEARNER, join.node_id, join.address, directory_id=join.directory_id)
    if member.directory_id != join.directory_id:
        if not silent:
            raise NodeIdTakenError(
                f"the id {join.node_id} is taken: node {join.node_id} runs at {member.address}. Give this node "
                f"another node.id, or stop the other one to replace it with this one"
            )
        return MembershipChange(ChangeKind.REMOVE_LOST, join.node_id)
    if member.address != join.address:
        return MembershipChange(ChangeKind.UPDATE, join.node_id, join.address)
    if join.votes and not member.voter and join.node_id not in membership.kept_out:
        return MembershipChange(ChangeKind.PROMOTE, join.node_id)
    return None
