"""The state of one node that all parts of the algorithm share, and the operations that all of them need.

The parts are modules of functions over a `Core`: roles, election, following (the follower's side of replication),
replication (the leader's), snapshots, reconfiguration, reads, leader_lease, transfer. `node.RaftNode` is their public
interface.
"""

from random import Random

from ottla.kraft.raft.config import RaftConfig
from ottla.kraft.raft.durability import Durability
from ottla.kraft.raft.log import RaftLog
from ottla.kraft.raft.membership import Membership
from ottla.kraft.raft.messages import AnyMessage, DirectoryIds, Entry, EntryKind, RaftMessage, SnapshotMeta
from ottla.kraft.raft.progress import Progress
from ottla.kraft.raft.reads import Reads
from ottla.kraft.raft.ready import ChunkReceived, ChunkToSend, Fact, LeadershipFact, MembershipFact, Restored, Role


class Core:
    """The state of a node, for this package only. Fields that are in Figure 2 of the Raft paper have its names."""

    def __init__(
        self, config: RaftConfig, restored: Restored, initial_membership: Membership, now_ms: int, rng: Random
    ) -> None:
        self.config = config
        self.node_id = config.node_id
        self.rng = rng
        self.snapshot = restored.snapshot
        self.log = _log_of(restored)
        self.term, self.vote = _term_and_vote_of(restored, self.log)
        snapshot_index = restored.snapshot.index if restored.snapshot else 0
        self.commit_index = min(max(snapshot_index, restored.commit_index), self.log.last_index)
        """It never falls. Invariant: applied_index <= handed_index <= commit_index <= log.last_index."""
        self.handed_index = snapshot_index
        """The last entry that a Ready has passed to the state machine."""
        self.applied_index = snapshot_index
        self.durability = Durability(restored.hard_state, self.log.last_index)
        # (index, membership from this entry on). The first one is that of the last applied entry, the last one is in
        # force.
        self.memberships: list[tuple[int, Membership]] = [
            (snapshot_index, restored.snapshot.membership if restored.snapshot else initial_membership)
        ]
        self.membership = self.memberships[0][1]
        self.voters = self.membership.voters
        for entry in restored.entries:
            if entry.kind is EntryKind.MEMBERSHIP and entry.index > snapshot_index:
                self.membership_appended(entry)

        self.now_ms = now_ms
        self.role = Role.FOLLOWER
        self.leader_id: int | None = None
        self.leader_contact_ms = now_ms  # When a leader was last heard from, or else the start.
        self.delay_ms = 0  # The recent delay of the leader's heartbeats.
        self.grace_given = False  # This node was late for a deadline and has extended it once.
        # The leader's process was reported gone: its lease no longer holds.
        self.leader_reported_dead = False
        # Elections are retried quickly until this time, because the leader was reported dead.
        self.fast_retry_until_ms = now_ms
        self.election_deadline_ms = self._first_election_ms(now_ms)
        self.votes: dict[int, bool] = {}  # The answers in this (pre-)candidate's campaign; empty in other roles.
        self.campaign_started_ms = now_ms
        # A pre-candidate whose election in this term has timed out keeps the votes: slow voters may still decide it.
        self.earlier_votes: dict[int, bool] = {}

        # State of the leader.
        self.progress: dict[int, Progress] = {}  # For each other member that it replicates to; empty in other roles.
        self.term_start_index = 0  # Its no-op entry. Reads and membership changes wait until that is committed.
        self.heartbeat_deadline_ms = 0
        self.quorum_deadline_ms = 0  # It steps down unless a majority has answered by then.
        self.lease_end_ms = 0
        self.lease_round: int | None = None
        """After the lease has ended: the round of heartbeats that a majority must answer."""
        self.uncommitted_bytes = 0  # The size of the entries after `commit_index`.
        self.transfer_target: int | None = None  # While it is set, proposals are refused.
        self.transfer_deadline_ms = 0
        self.reads = Reads(config.max_pending_reads)

        # A snapshot that is being received: the next offset and the checksum so far.
        self.incoming: SnapshotMeta | None = None
        self.incoming_offset = 0
        self.incoming_checksum = 0

        self.restore: SnapshotMeta | None = None  # A received snapshot that is durable, until the next Ready.
        self.early: list[AnyMessage] = []
        """Messages that may be sent at once: `Ready.send`."""
        self.late: list[AnyMessage] = []
        """Messages that must wait until the state is durable: `Ready.send_after_persist`."""
        self.chunks_to_send: list[ChunkToSend] = []
        self.chunks_received: list[ChunkReceived] = []
        self.facts: list[Fact] = []

    @property
    def is_voter(self) -> bool:
        """Whether this node is a voter in the membership in force."""
        return self.node_id in self.voters

    @property
    def may_campaign(self) -> bool:
        """Whether this node may start an election. A node that is being removed may do so until it knows that its
        removal is committed, because the other nodes may need its log to commit it (Raft thesis, 4.2.2).
        """
        return self.is_voter or self.node_id in self.membership_at(self.commit_index).voters

    @property
    def hard_state_is_durable(self) -> bool:
        """Whether the present term and vote are on disk."""
        durable = self.durability.durable_hard_state
        return durable.term == self.term and durable.vote == self.vote

    def directory_ids_to(self, node_id: int) -> DirectoryIds:
        """Return the directory ids for a request to a member, or to one that is being removed."""
        member = self.membership.find(node_id) or self.membership_at(self.commit_index).find(node_id)
        return DirectoryIds(self.config.directory_id, member.directory_id if member is not None else b"")

    def directory_ids_back(self, request: RaftMessage) -> DirectoryIds:
        """Return the directory ids for a response. Its target is the directory that the request came from, even if
        the membership has another one.
        """
        return DirectoryIds(self.config.directory_id, request.directory_ids.source)

    def set_term(self, term: int) -> None:
        """Enter a newer term, in which this node has not voted yet."""
        assert term > self.term, f"term {self.term} cannot become {term}"
        self.term = term
        self.vote = None

    def set_vote(self, candidate: int) -> None:
        """Give this term's only vote."""
        assert self.vote in (None, candidate), (
            f"node {self.node_id} voted for {self.vote} in term {self.term}, not for {candidate}"
        )
        self.vote = candidate

    def commit_to(self, index: int) -> None:
        """Mark everything up to `index` as committed. This is final."""
        if index <= self.commit_index:
            return
        assert index <= self.log.last_index, f"commit index {index} beyond the log's end {self.log.last_index}"
        self.facts.extend(
            MembershipFact(since, membership, committed=True)
            for since, membership in self.memberships
            if self.commit_index < since <= index
        )
        self.commit_index = index

    def applied_to(self, index: int) -> None:
        """Record that the state machine has applied everything up to `index`."""
        assert self.applied_index <= index <= self.handed_index, (
            f"applied {index}, but {self.applied_index} was before and {self.handed_index} handed over"
        )
        self.applied_index = index
        while len(self.memberships) > 1 and self.memberships[1][0] <= index:
            del self.memberships[0]

    def truncate_log(self, index: int) -> None:
        """Remove `index` and all later entries; another leader's entries replace them."""
        assert index > self.commit_index, (
            f"node {self.node_id}: entry {index} is committed (up to {self.commit_index}) and cannot be truncated"
        )
        self.log.truncate_from(index)
        self.durability.truncated(index)
        while self.memberships[-1][0] >= index and len(self.memberships) > 1:
            self.memberships.pop()
            self._set_membership(*self.memberships[-1])

    def append(self, entry: Entry) -> None:
        """Append one entry to the log. A new membership takes effect at once (Raft paper, 6)."""
        self.log.append(entry)
        if entry.kind is EntryKind.MEMBERSHIP:
            self.membership_appended(entry)
            self.facts.append(MembershipFact(entry.index, self.membership, committed=False))

    def membership_appended(self, entry: Entry) -> None:
        """Put the membership of this entry into force."""
        self.memberships.append((entry.index, Membership.decode(entry.data)))
        self.membership = self.memberships[-1][1]
        self.voters = self.membership.voters

    def _set_membership(self, index: int, membership: Membership) -> None:
        self.membership = membership
        self.voters = membership.voters
        self.facts.append(MembershipFact(index, membership, committed=index <= self.commit_index))

    def reset_log(self, snapshot: SnapshotMeta) -> None:
        """Replace the whole log with a snapshot."""
        assert snapshot.index > self.commit_index, "a snapshot must bring something new"
        self.durability.installed(snapshot, self.commit_index)
        self.log.reset(snapshot.index, snapshot.term)
        self.commit_index = snapshot.index
        self.memberships = [(snapshot.index, snapshot.membership)]
        self._set_membership(*self.memberships[0])

    def membership_at(self, index: int) -> Membership:
        """Return the membership as of the entry `index`, which must not be before the last applied one."""
        return next(members for since, members in reversed(self.memberships) if since <= index)

    @property
    def membership_is_committed(self) -> bool:
        """Whether no membership change is in progress."""
        return self.memberships[-1][0] <= self.commit_index

    def _first_election_ms(self, now_ms: int) -> int:
        """Return the first election deadline. It comes sooner than later ones, because the pre-vote does not disturb a
        present leader.
        """
        if self.voters == {self.node_id}:
            return now_ms
        return now_ms + self.rng.randrange(self.config.heartbeat_interval_ms, self.config.election_timeout_ms)

    def leadership_changed(self, now_ms: int, cause: str) -> None:
        """Report this node's role and the leader that it follows to the I/O layer."""
        self.facts.append(LeadershipFact(now_ms, self.term, self.role, self.leader_id, cause))


def _log_of(restored: Restored) -> RaftLog:
    snapshot, entries = restored.snapshot, list(restored.entries)
    if not entries:
        return RaftLog(snapshot.index, snapshot.term) if snapshot else RaftLog(0, 0)
    first = entries[0].index
    if first == 1:
        return RaftLog(0, 0, entries)
    assert snapshot is not None, f"the log begins at {first} but there is no snapshot before it"
    assert first <= snapshot.index + 1, (
        f"entries {snapshot.index + 1}..{first - 1} are missing between snapshot and log"
    )
    if entries[-1].index < snapshot.index:
        return RaftLog(snapshot.index, snapshot.term)
    if first == snapshot.index + 1:
        return RaftLog(snapshot.index, snapshot.term, entries)
    return RaftLog(first, entries[0].term, entries[1:])


def _term_and_vote_of(restored: Restored, log: RaftLog) -> tuple[int, int | None]:
    hard_state = restored.hard_state
    if log.last_term > hard_state.term:
        return log.last_term, None
    return hard_state.term, hard_state.vote
