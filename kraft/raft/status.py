"""The state of the quorum, for operators."""

import msgspec

from ottla.kraft.raft.core import Core
from ottla.kraft.raft.membership import Member
from ottla.kraft.raft.progress import ReplicationState
from ottla.kraft.raft.ready import Role


class FollowerStatus(msgspec.Struct, frozen=True):
    """The leader's state for a follower."""

    node_id: int
    match_index: int
    state: ReplicationState
    last_contact_ms: int


class RaftStatus(msgspec.Struct, frozen=True):
    """The state of one node; only the leader has `followers`. Times are those of the node's own monotonic clock."""

    node_id: int
    role: Role
    term: int
    leader_id: int | None
    commit_index: int
    applied_index: int
    persisted_index: int
    first_index: int
    last_index: int
    snapshot_index: int
    members: tuple[Member, ...]
    transfer_target: int | None
    followers: tuple[FollowerStatus, ...]
    kept_out: tuple[int, ...] = ()


def status_of(core: Core) -> RaftStatus:
    """Return the present state of the node."""
    return RaftStatus(
        node_id=core.node_id,
        role=core.role,
        term=core.term,
        leader_id=core.leader_id,
        commit_index=core.commit_index,
        applied_index=core.applied_index,
        persisted_index=core.durability.persisted_index,
        first_index=core.log.base_index + 1,
        last_index=core.log.last_index,
        snapshot_index=core.snapshot.index if core.snapshot else 0,
        members=core.membership.members,
        transfer_target=core.transfer_target,
        followers=tuple(
            FollowerStatus(progress.node_id, progress.match_index, progress.state, progress.last_contact_ms)
            for progress in core.progress.values()
        ),
        kept_out=core.membership.kept_out,
    )
