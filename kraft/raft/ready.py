"""The output of the core. Its types express the order that safety requires.

For each Ready, in the order of the Readys, the I/O layer
1. sends `send`, and reads and sends `chunks_to_send`, at any time;
2. writes `chunks_received`, then makes `persist` durable, then reports `RaftNode.persisted(persist.sequence)`;
3. sends `send_after_persist` once this and every earlier Persist is durable;
4. has the state machine apply `restore`, then `apply`, and reports `RaftNode.applied`; answers `reads` once their
   index is applied.
It may step the node and take further Readys while a Persist is outstanding: one fsync then serves many steps.
"""

from collections.abc import Sequence
from enum import Enum

import msgspec

from ottla.kraft.raft.membership import Membership
from ottla.kraft.raft.messages import AnyMessage, DirectoryIds, Entry, HardState, InstallSnapshot, SnapshotMeta


class Role(Enum):
    """The present role of a node; a learner is a FOLLOWER without a vote."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class Restored(msgspec.Struct, frozen=True, kw_only=True):
    """The state that a node finds at its start, all of it durable.

    `entries` are contiguous and reach the end of the log. They begin at 1 or, if there is a snapshot, at
    `snapshot.index + 1` or earlier. `commit_index` is a hint (0: unknown): entries up to it are known to be committed.
    """

    hard_state: HardState = msgspec.field(default_factory=HardState)
    snapshot: SnapshotMeta | None = None
    entries: Sequence[Entry] = ()
    commit_index: int = 0


class Persist(msgspec.Struct, frozen=True):
    """Changes to make durable, in the order of the fields."""

    sequence: int
    # The term and vote, one atomic record.
    hard_state: HardState | None
    # A completely received snapshot that replaces the entire log, which continues at snapshot.index + 1.
    snapshot: SnapshotMeta | None
    # Remove this entry and all later ones.
    truncate_from: int | None
    entries: tuple[Entry, ...]


class ChunkToSend(msgspec.Struct, frozen=True):
    """A chunk of this node's snapshot for a follower: the I/O layer reads it and sends `message(data)`."""

    source: int
    target: int
    term: int
    snapshot: SnapshotMeta
    offset: int
    length: int
    directory_ids: DirectoryIds

    def message(self, data: bytes) -> InstallSnapshot:
        """Return the message with the data."""
        assert len(data) == self.length, f"chunk of {len(data)} bytes, {self.length} wanted"
        return InstallSnapshot(
            self.source, self.target, self.term, self.snapshot, self.offset, data, directory_ids=self.directory_ids
        )


class ChunkReceived(msgspec.Struct, frozen=True):
    """A chunk of the leader's snapshot, to write at `offset` of a temporary file; offset 0 starts a new file."""

    snapshot: SnapshotMeta
    offset: int
    data: bytes


class ReadResult(msgspec.Struct, frozen=True):
    """The result of a read: it may be answered once `index` is applied. None: leadership was lost before the
    confirmation.
    """

    read_id: int
    index: int | None


class LeadershipFact(msgspec.Struct, frozen=True):
    """This node's role, or the leader that it knows, has changed. For the I/O layer's log and callbacks."""

    now_ms: int
    term: int
    role: Role
    leader_id: int | None
    cause: str


class MembershipFact(msgspec.Struct, frozen=True):
    """The membership has changed from the entry `index` on; `committed` is false when the entry was only appended."""

    index: int
    membership: Membership
    committed: bool


class FollowerLostDataFact(msgspec.Struct, frozen=True):
    """A follower's log ends before an entry that it had acknowledged as durable: its disk has lost data."""

    node_id: int
    acknowledged_index: int
    last_index: int


Fact = LeadershipFact | MembershipFact | FollowerLostDataFact


class Ready(msgspec.Struct, frozen=True):
    """Everything that is new since the previous Ready."""

    persist: Persist | None
    send: tuple[AnyMessage, ...]
    send_after_persist: tuple[AnyMessage, ...]
    chunks_to_send: tuple[ChunkToSend, ...]
    chunks_received: tuple[ChunkReceived, ...]
    restore: SnapshotMeta | None
    apply: tuple[Entry, ...]
    reads: tuple[ReadResult, ...]
    facts: tuple[Fact, ...]
    # Whether there is more to apply than `max_apply_bytes`: call `ready` again.
    more: bool
