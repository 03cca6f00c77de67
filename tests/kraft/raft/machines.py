"""The disk, process and state machine of a simulated Raft node."""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field

from ottla.kraft.raft.config import RaftConfig
from ottla.kraft.raft.membership import ChangeKind, Membership
from ottla.kraft.raft.messages import AnyMessage, Entry, HardState, SnapshotMeta
from ottla.kraft.raft.node import RaftNode
from ottla.kraft.raft.ready import Persist
from tests.kraft.raft.invariants import EMPTY, Digest

ELECTION_TIMEOUT_MS = 1000


@dataclass(slots=True)
class Durable:
    """The durable state of a node."""

    hard_state: HardState = field(default_factory=HardState)
    snapshot: SnapshotMeta | None = None
    snapshot_data: bytes = b""
    entries: list[Entry] = field(default_factory=list)

    def take(self, persist: Persist, received: dict[SnapshotMeta, bytes], steps: int) -> None:
        """Execute the first `steps` of a Persist's four steps. If the power fails, the last one may be incomplete."""
        if persist.hard_state is not None and steps > 0:
            assert persist.hard_state.term >= self.hard_state.term, "a durable term went back"
            self.hard_state = persist.hard_state
        if persist.snapshot is not None and steps > 1:
            self.snapshot, self.snapshot_data = persist.snapshot, received.pop(persist.snapshot)
            self.entries = []
        if persist.truncate_from is not None and steps > 2:
            first = self.entries[0].index if self.entries else persist.truncate_from
            del self.entries[persist.truncate_from - first :]
        if steps > 3:
            entries = persist.entries if steps == 4 else persist.entries[: steps - 4]
            assert not entries or not self.entries or entries[0].index == self.entries[-1].index + 1
            self.entries.extend(entries)

    def term_at(self, index: int) -> int | None:
        """Return the term of a durable entry, 0 if a snapshot covers it, or None if it does not exist."""
        if self.snapshot is not None and index <= self.snapshot.index:
            return 0
        if not self.entries or not self.entries[0].index <= index <= self.entries[-1].index:
            return None
        return self.entries[index - self.entries[0].index].term

    def drop_before(self, index: int) -> None:
        """Delete the entries before `index`."""
        if self.entries:
            del self.entries[: max(index - self.entries[0].index, 0)]


@dataclass(slots=True)
class Machine:
    """A node: its process (`node`, None if it is not running), its disk and its state machine."""

    node_id: int
    directory_id: bytes
    durable: Durable = field(default_factory=Durable)
    former: Durable | None = None
    node: RaftNode | None = None
    digest: Digest = EMPTY
    persists: deque[Persist] = field(default_factory=deque)
    received: dict[SnapshotMeta, bytes] = field(default_factory=dict)
    late: deque[tuple[int, tuple[AnyMessage, ...]]] = field(default_factory=deque)
    handed: int = 0
    life: int = 0
    timer_ms: int = -1
    disk_ms: int = 1

    def way_back(self, membership: Membership) -> ChangeKind:
        """Return the next change after the node has lost its disk: remove it, add it as a learner, promote it."""
        member = membership.find(self.node_id)
        if member is None:
            return ChangeKind.ADD_LEARNER
        return ChangeKind.REMOVE_LOST if member.directory_id != self.directory_id else ChangeKind.PROMOTE


def lost(membership: Membership, machines: Sequence[Machine]) -> list[int]:
    """Return the voters whose recorded folder was lost."""
    return [
        each.node_id
        for each in membership.members
        if each.voter and each.directory_id != machines[each.node_id].directory_id
    ]


def small_config(node_id: int, trailing_entries: int, chunk_bytes: int) -> RaftConfig:
    """Return a configuration with low limits, so that the simulation reaches them."""
    return RaftConfig(
        node_id=node_id,
        election_timeout_ms=ELECTION_TIMEOUT_MS,
        trailing_entries=trailing_entries,
        snapshot_chunk_bytes=chunk_bytes,
        max_append_bytes=150,
        max_inflight_appends=3,
        max_apply_bytes=200,
        promotion_max_lag_entries=2,
    )
