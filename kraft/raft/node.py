"""`RaftNode`: the public interface of the consensus core.

It is pure: callers pass in messages and the time, `ready()` returns what to do, and `next_deadline()` returns when to
call `tick` at the latest.
"""

from collections.abc import Callable, Sequence
from random import Random
from typing import Any

from ottla.kraft.raft import election, following, reconfiguration, replication, roles, snapshots, transfer
from ottla.kraft.raft.config import RaftConfig
from ottla.kraft.raft.core import Core
from ottla.kraft.raft.membership import Membership, MembershipChange
from ottla.kraft.raft.messages import (
    AnyMessage,
    AppendEntries,
    AppendEntriesResponse,
    Entry,
    EntryKind,
    InstallSnapshot,
    InstallSnapshotResponse,
    PreVote,
    PreVoteResponse,
    RequestVote,
    RequestVoteResponse,
    Response,
    SnapshotMeta,
    TimeoutNow,
)
from ottla.kraft.raft.ready import Ready, Restored, Role
from ottla.kraft.raft.status import RaftStatus, status_of

_Handler = Callable[[Core, Any, int], None]

_HANDLERS: dict[type, _Handler] = {
    PreVote: election.on_pre_vote,
    PreVoteResponse: election.on_pre_vote_response,
    RequestVote: election.on_request_vote,
    RequestVoteResponse: election.on_request_vote_response,
    TimeoutNow: election.on_timeout_now,
    AppendEntries: following.on_append_entries,
    AppendEntriesResponse: replication.on_append_response,
    InstallSnapshot: snapshots.on_install_snapshot,
    InstallSnapshotResponse: snapshots.on_install_snapshot_response,
}


class RaftNode:
    """One node of the cluster. All times are milliseconds of one monotonic clock and must never go back."""

    def __init__(
        self, config: RaftConfig, restored: Restored, initial_membership: Membership, *, now_ms: int, rng: Random
    ) -> None:
        """`initial_membership` applies while neither log nor snapshot contain a membership: it must be the same on
        every node.
        """
        self._core = Core(config, restored, initial_membership, now_ms, rng)

    # State.

    @property
    def role(self) -> Role:
        """The node's present role."""
        return self._core.role

    @property
    def term(self) -> int:
        """The current term."""
        return self._core.term

    @property
    def leader_id(self) -> int | None:
        """The leader of this term, if known."""
        return self._core.leader_id

    @property
    def commit_index(self) -> int:
        """The index of the last entry known to be committed."""
        return self._core.commit_index

    @property
    def last_index(self) -> int:
        """The index of the last entry, durable or not."""
        return self._core.log.last_index

    @property
    def persisted_index(self) -> int:
        """The index of the last entry reported as durable."""
        return self._core.durability.persisted_index

    @property
    def first_index(self) -> int:
        """The index of the first entry that the log must keep; earlier entries may be deleted."""
        return self._core.log.base_index + 1

    @property
    def applied_index(self) -> int:
        """The index of the last entry reported as applied."""
        return self._core.applied_index

    @property
    def membership(self) -> Membership:
        """The membership in force."""
        return self._core.membership

    @property
    def reached(self) -> Membership:
        """The membership in force, plus the members that are being removed and must still learn of it."""
        core = self._core
        leaving = [
            member
            for member in core.membership_at(core.commit_index).members
            if core.membership.find(member.node_id) is None
        ]
        return Membership((*core.membership.members, *leaving))

    @property
    def snapshot(self) -> SnapshotMeta | None:
        """This node's latest snapshot."""
        return self._core.snapshot

    @property
    def leader_contact_ms(self) -> int:
        """When this node last heard from a leader."""
        return self._core.leader_contact_ms

    @property
    def lease_end_ms(self) -> int:
        """Until when the voters elect no other leader, as far as this node knew when it last led."""
        return self._core.lease_end_ms

    def entry_at(self, index: int) -> Entry:
        """Return an entry between `first_index` and `last_index`."""
        return self._core.log.at(index)

    def contact_ms(self, node_id: int) -> int:
        """Return when a member last answered this leader; -1 if this node is not the leader or the other node is not a
        member.
        """
        progress = self._core.progress.get(node_id)
        return -1 if self.role is not Role.LEADER or progress is None else progress.last_contact_ms

    def status(self) -> RaftStatus:
        """Return the state for operators."""
        return status_of(self._core)

    def next_deadline(self) -> int:
        """Return when `tick` must be called at the latest, in milliseconds."""
        core = self._core
        if core.role is not Role.LEADER:
            return core.election_deadline_ms
        deadline = min(core.heartbeat_deadline_ms, core.quorum_deadline_ms)
        if core.transfer_target is not None:
            deadline = min(deadline, core.transfer_deadline_ms)
        return deadline

    # Events.

    def step(self, message: AnyMessage, now_ms: int) -> None:
        """Process a message. Messages for another node, or for another directory of this node, are dropped."""
        core = self._core
        self._advance_clock(now_ms)
        if message.target != core.node_id or not _directories_match(core, message):
            return
        if message.term > core.term and not _enter_term_of(core, message, now_ms):
            return
        if message.term < core.term and not _answers_old_term(core, message):
            return
        _HANDLERS[type(message)](core, message, now_ms)

    def tick(self, now_ms: int) -> None:
        """Advance the time."""
        core = self._core
        self._advance_clock(now_ms)
        if core.role is Role.LEADER:
            transfer.tick(core, now_ms)
            replication.tick(core, now_ms)
        else:
            election.tick(core, now_ms)

    def peer_unreachable(self, node_id: int, now_ms: int) -> None:
        """Record that a peer's process may be gone (its connections are refused). This is a hint: a wrong one does no
        harm.
        """
        self._advance_clock(now_ms)
        progress = self._core.progress.get(node_id)
        if progress is not None:
            progress.lost_connection()
        election.peer_unreachable(self._core, node_id, now_ms)

    # Requests.

    def create_cluster(self, address: str, now_ms: int) -> None:
        """Bootstrap a cluster whose only voter is this node, reached at `address`; others are added as members later.

        Call this only on a node with an empty log and no membership, and on only one node of a new cluster.
        """
        self._advance_clock(now_ms)
        election.create_cluster(self._core, address, now_ms)

    def propose(self, commands: Sequence[bytes], now_ms: int) -> tuple[int, int]:
        """Append commands as consecutive entries. Returns (term, index of the last one).

        They are committed when an entry with this index *and* this term is applied.

        Raises NotLeaderError, ProposalRefusedError (try again), ProposalTooLargeError.
        """
        self._advance_clock(now_ms)
        return replication.propose(self._core, EntryKind.COMMAND, list(commands))

    def propose_membership(self, change: MembershipChange, now_ms: int) -> tuple[int, int]:
        """Change the membership by one step. Returns (term, index).

        Raises NotLeaderError, ProposalRefusedError, MembershipBusyError (try again), MembershipChangeError.
        """
        self._advance_clock(now_ms)
        return reconfiguration.propose_membership(self._core, change, now_ms)

    def transfer_leadership(self, target: int, now_ms: int) -> None:
        """Transfer leadership to a voter. Aborted after an election timeout; proposals are refused in the meantime.

        Raises NotLeaderError, MembershipChangeError (not a voter), ProposalRefusedError (another transfer).
        """
        self._advance_clock(now_ms)
        transfer.transfer_leadership(self._core, target, now_ms)

    def request_read(self, now_ms: int) -> int:
        """Begin a linearizable read. Its result comes in a later Ready under the returned id.

        Raises NotLeaderError, ProposalRefusedError.
        """
        self._advance_clock(now_ms)
        replication.require_leader(self._core)
        return self._core.reads.request()

    # Outputs, and reports of their completion.

    def ready(self) -> Ready:
        """Return everything that is new since the last call."""
        core = self._core
        if core.role is Role.LEADER:
            replication.send_pending(core, core.now_ms)
        restore, core.restore = core.restore, None
        if restore is not None:
            core.handed_index = restore.index
        apply, more = self._take_committed()
        ready = Ready(
            persist=core.durability.take_changes(core.term, core.vote, core.log),
            send=tuple(core.early),
            send_after_persist=tuple(core.late),
            chunks_to_send=tuple(core.chunks_to_send),
            chunks_received=tuple(core.chunks_received),
            restore=restore,
            apply=apply,
            reads=core.reads.take_results(),
            facts=tuple(core.facts),
            more=more,
        )
        for outbox in (core.early, core.late, core.chunks_to_send, core.chunks_received, core.facts):
            outbox.clear()
        return ready

    def _take_committed(self) -> tuple[tuple[Entry, ...], bool]:
        core = self._core
        last = min(core.commit_index, core.durability.persisted_index)
        # `handed_index` is below the base only while a received snapshot is not durable yet.
        if not core.log.base_index <= core.handed_index < last:
            return (), False
        entries = core.log.slice(core.handed_index + 1, last, core.config.max_apply_bytes)
        core.handed_index = entries[-1].index
        return entries, core.handed_index < last

    def persisted(self, sequence: int, now_ms: int) -> None:
        """Record that all Persists up to this one are durable."""
        core = self._core
        self._advance_clock(now_ms)
        was_durable = core.hard_state_is_durable
        snapshot = core.durability.persisted(sequence)
        # After two snapshots in a row, only the last one still exists and can be restored.
        if snapshot is not None and snapshot.index == core.log.base_index:
            core.snapshot = snapshot
            core.restore = snapshot
        if not was_durable and core.hard_state_is_durable:
            election.hard_state_saved(core, now_ms)
        if core.role is Role.LEADER:
            replication.advance_commit(core, now_ms)

    def applied(self, index: int) -> None:
        """Record that the state machine has applied everything up to `index`."""
        self._core.applied_to(index)

    def snapshot_position(self) -> tuple[int, int, Membership]:
        """Return (index, term, membership) for a snapshot of the applied state."""
        core = self._core
        index = core.applied_index
        return index, core.log.term_at(index), core.membership_at(index)

    def compact(self, snapshot: SnapshotMeta) -> None:
        """Compact the log after a snapshot of this node is durable, except for the trailing entries."""
        snapshots.compact(self._core, snapshot)

    def _advance_clock(self, now_ms: int) -> None:
        assert now_ms >= self._core.now_ms, f"time went back from {self._core.now_ms} to {now_ms}"
        self._core.now_ms = now_ms


def _directories_match(core: Core, message: AnyMessage) -> bool:
    """Return whether the message is for this node's directory (KIP-853).

    A response counts towards majorities, so it must also come from the directory that is recorded for its sender.
    """
    if message.directory_ids.target and core.config.directory_id not in (b"", message.directory_ids.target):
        return False
    if not isinstance(message, Response):
        return True
    member = core.membership.find(message.source)
    return (
        member is None
        or not (member.directory_id and message.directory_ids.source)
        or member.directory_id == message.directory_ids.source
    )


def _enter_term_of(core: Core, message: AnyMessage, now_ms: int) -> bool:
    """Enter the newer term of a message (Raft paper, Figure 2, all servers). Returns whether to process the message."""
    if isinstance(message, PreVote) or (isinstance(message, PreVoteResponse) and message.granted):
        return True
    if isinstance(message, AppendEntries | InstallSnapshot):
        return True
    if isinstance(message, RequestVote) and election.ignores_vote_request(core, message, now_ms):
        return False
    roles.become_follower(core, message.term, None, now_ms, f"node {message.source} is in term {message.term}")
    return True


def _answers_old_term(core: Core, message: AnyMessage) -> bool:
    """Refuse or drop a message of an older term. Returns whether its handler must answer it."""
    if isinstance(message, AppendEntries | InstallSnapshot):
        following.refuse_old_leader(core, message)
        return False
    return isinstance(message, PreVote | RequestVote)
