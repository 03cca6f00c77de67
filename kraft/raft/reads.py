"""Linearizable reads without a log entry: ReadIndex (Raft thesis, 6.4).

A read is confirmed once a majority has answered a heartbeat that was sent after the request. Before the leader has
committed an entry of its own term it does not know the commit index (bugs R3, R5), so reads wait for that first.
Round numbers grow within a term, and a response counts only in its own term, so that no late or repeated response can
confirm a later read.
"""

from collections import deque

import msgspec

from ottla.kraft.raft.errors import ProposalRefusedError
from ottla.kraft.raft.ready import ReadResult


class _WaitingRead(msgspec.Struct):
    read_id: int
    index: int
    round: int


class Reads:
    """Holds reads from their request until their confirmation."""

    def __init__(self, max_pending: int) -> None:
        self.round = 0  # The number that heartbeats carry now. It grows within a term.
        self._results: list[ReadResult] = []  # Confirmed or failed, until the next Ready.
        self._max_pending = max_pending
        self._last_id = 0
        self._unsent: list[int] = []  # The ids of the reads that have no round yet.
        self._waiting: deque[_WaitingRead] = deque()  # By round; each round is at most `round`.

    def request(self) -> int:
        """Add a read. Raises ProposalRefusedError when too many wait."""
        if len(self._unsent) + len(self._waiting) >= self._max_pending:
            raise ProposalRefusedError(f"{self._max_pending} reads wait already; try again")
        self._last_id += 1
        self._unsent.append(self._last_id)
        return self._last_id

    def begin_round(self, commit_index: int) -> bool:
        """Assign new reads to a new round of heartbeats. Returns whether heartbeats must be sent."""
        if not self._unsent:
            return False
        self.round += 1
        self._waiting.extend(_WaitingRead(read_id, commit_index, self.round) for read_id in self._unsent)
        self._unsent.clear()
        return True

    def begin_empty_round(self) -> int:
        """Begin a round of heartbeats without new reads, and return its number."""
        self.round += 1
        return self.round

    def confirm(self, confirmed: int) -> None:
        """Complete the reads up to the round that a majority has answered."""
        while self._waiting and self._waiting[0].round <= confirmed:
            read = self._waiting.popleft()
            self._results.append(ReadResult(read.read_id, read.index))

    def leadership_lost(self) -> None:
        """Fail all waiting reads: they can no longer be confirmed."""
        lost = [read.read_id for read in self._waiting] + self._unsent
        self._results.extend(ReadResult(read_id, None) for read_id in lost)
        self._waiting.clear()
        self._unsent.clear()

    def leadership_won(self) -> None:
        """Reset the round number for the new term."""
        assert not self._waiting, "reads of an earlier term"
        self.round = 0

    def take_results(self) -> tuple[ReadResult, ...]:
        """Return the reads that were confirmed or failed since the last call."""
        results = tuple(self._results)
        self._results.clear()
        return results
