"""Tracks which entries and hard states were handed to the I/O layer, and which ones it has reported durable."""

from collections import deque

import msgspec

from ottla.kraft.raft.log import RaftLog
from ottla.kraft.raft.messages import HardState, SnapshotMeta
from ottla.kraft.raft.ready import Persist


class _Outstanding(msgspec.Struct):
    sequence: int
    hard_state: HardState | None
    snapshot: SnapshotMeta | None
    # Entries up to this index are durable once this write completes; lowered when entries are truncated in the
    # meantime.
    last_index: int


class Durability:
    """Tracks writes of entries and hard states. Several Persists may be outstanding; they complete in order."""

    def __init__(self, hard_state: HardState, last_index: int) -> None:
        self.durable_hard_state = hard_state
        self.persisted_index = last_index
        """The log's entries up to here are durable. Invariant: it is below `_next_index`."""
        self._handed_hard_state = hard_state  # That of the last Persist that had one.
        self._next_index = last_index + 1  # The first entry that no Persist has had.
        self._truncate_from: int | None = None  # For the next Persist: the lowest truncation of handed entries.
        self._snapshot: SnapshotMeta | None = None  # For the next Persist: the snapshot that has replaced the log.
        self._outstanding: deque[_Outstanding] = deque()  # Handed over, but not reported durable; by sequence.
        self._sequence = 0  # That of the last Persist.

    def truncated(self, index: int) -> None:
        """Record that the log was truncated at `index`: later entries that were handed over are no longer in it."""
        if index < self._next_index:
            self._truncate_from = min(index, self._truncate_from or index)
            self._next_index = index
        self._lower(index - 1)

    def installed(self, snapshot: SnapshotMeta, commit_index: int) -> None:
        """Record that a snapshot has replaced the log. Until it is durable, only the committed part of the old
        log counts.
        """
        self._snapshot = snapshot
        self._truncate_from = None
        self._next_index = snapshot.index + 1
        self._lower(commit_index)

    def _lower(self, last_index: int) -> None:
        self.persisted_index = min(self.persisted_index, last_index)
        for outstanding in self._outstanding:
            outstanding.last_index = min(outstanding.last_index, last_index)

    def take_changes(self, term: int, vote: int | None, log: RaftLog) -> Persist | None:
        """Return what has changed since the last call, or None."""
        handed = self._handed_hard_state
        changed = None if (handed.term, handed.vote) == (term, vote) else HardState(term, vote)
        entries = log.slice(self._next_index, log.last_index)
        if changed is None and not entries and self._truncate_from is None and not self._snapshot:
            return None
        self._sequence += 1
        persist = Persist(self._sequence, changed, self._snapshot, self._truncate_from, entries)
        self._outstanding.append(_Outstanding(self._sequence, changed, self._snapshot, log.last_index))
        self._handed_hard_state = changed or handed
        self._next_index = log.last_index + 1
        self._truncate_from = None
        self._snapshot = None
        return persist

    def persisted(self, sequence: int) -> SnapshotMeta | None:
        """Record that everything up to `sequence` is durable. Returns the last snapshot among these writes, or None."""
        assert sequence <= self._sequence, f"persist {sequence} was never handed out"
        snapshot = None
        while self._outstanding and self._outstanding[0].sequence <= sequence:
            done = self._outstanding.popleft()
            self.durable_hard_state = done.hard_state or self.durable_hard_state
            self.persisted_index = max(self.persisted_index, done.last_index)
            snapshot = done.snapshot or snapshot
        return snapshot
