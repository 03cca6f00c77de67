"""The log in memory: the entries since the last compaction."""

from collections.abc import Sequence
from sys import maxsize

from ottla.kraft.raft.messages import Entry


class RaftLog:
    """Contiguous entries. `base_index` and `base_term` are those of the entry before the first one."""

    def __init__(self, base_index: int, base_term: int, entries: Sequence[Entry] = ()) -> None:
        self.base_index = base_index
        self.base_term = base_term
        self._entries = list(entries)  # Entry i is at position i - base_index - 1. Terms never fall.
        for position, entry in enumerate(self._entries, base_index + 1):
            assert entry.index == position, f"log entry {entry.index} is at the position of {position}"

    @property
    def last_index(self) -> int:
        """The index of the last entry."""
        return self.base_index + len(self._entries)

    @property
    def last_term(self) -> int:
        """The term of the last entry."""
        return self._entries[-1].term if self._entries else self.base_term

    def has_term(self, index: int) -> bool:
        """Whether `term_at(index)` is known."""
        return self.base_index <= index <= self.last_index

    def term_at(self, index: int) -> int:
        """Return the term of an entry in memory, or of the base."""
        if index == self.base_index:
            return self.base_term
        return self.at(index).term

    def at(self, index: int) -> Entry:
        """Return an entry in memory."""
        assert self.base_index < index <= self.last_index, (
            f"entry {index} is not in ({self.base_index}, {self.last_index}]"
        )
        return self._entries[index - self.base_index - 1]

    def matches(self, index: int, term: int) -> bool:
        """Return whether the log has an entry with this index and term."""
        return self.has_term(index) and self.term_at(index) == term

    def is_not_ahead_of(self, last_index: int, last_term: int) -> bool:
        """Return whether a log with this last entry is at least as up-to-date as this one (Raft paper, 5.4.1)."""
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def append(self, entry: Entry) -> None:
        """Append one entry."""
        assert entry.index == self.last_index + 1, f"entry {entry.index} does not follow {self.last_index}"
        assert entry.term >= self.last_term, f"entry {entry.index} of term {entry.term} follows term {self.last_term}"
        self._entries.append(entry)

    def truncate_from(self, index: int) -> None:
        """Remove `index` and all later entries."""
        assert index > self.base_index, f"cannot truncate at {index}: the log in memory begins after {self.base_index}"
        del self._entries[index - self.base_index - 1 :]

    def slice(self, first: int, last: int, max_bytes: int = maxsize) -> tuple[Entry, ...]:
        """Return entries `first`..`last` up to `max_bytes`, but at least one of them if there is one."""
        if first > last:
            return ()
        start = first - self.base_index - 1
        assert start >= 0, f"entry {first} is no longer in memory; the log begins after {self.base_index}"
        entries = self._entries[start : last - self.base_index]
        size = 0
        for count, entry in enumerate(entries):
            size += entry.size_bytes
            if size > max_bytes and count > 0:
                return tuple(entries[:count])
        return tuple(entries)

    def find_conflict_by_term(self, index: int, term: int) -> int:
        """Return the last index <= `index` whose term is <= `term`: the last position at which two logs may agree.

        Terms before the base are unknown, so the base is the lowest result.
        """
        index = min(index, self.last_index)
        while index > self.base_index and self.term_at(index) > term:
            index -= 1
        return max(index, self.base_index)

    def compact(self, index: int) -> None:
        """Remove entries up to `index`, which becomes the base."""
        if index <= self.base_index:
            return
        term = self.term_at(index)
        del self._entries[: index - self.base_index]
        self.base_index, self.base_term = index, term

    def reset(self, index: int, term: int) -> None:
        """Remove all entries: a snapshot has replaced the log up to `index`."""
        self._entries.clear()
        self.base_index, self.base_term = index, term
