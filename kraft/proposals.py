"""Proposals and reads that wait until their entries are applied on this node."""

import asyncio
from collections.abc import Sequence

from ottla.kraft.raft.errors import NotLeaderError
from ottla.kraft.raft.messages import Entry, SnapshotMeta
from ottla.kraft.raft.ready import ReadResult
from ottla.kraft.waiting import fail


class Proposals:
    """The waiting proposals by log index. An entry that is applied at an index is ours only if its term matches."""

    def __init__(self) -> None:
        self._pending: dict[int, tuple[int, asyncio.Future[int]]] = {}  # Index -> (our term, the waiter).

    def __len__(self) -> int:
        return len(self._pending)

    def add_waiter(self, term: int, index: int) -> asyncio.Future[int]:
        """Return a future that returns the index when our entry is applied, and raises NotLeaderError when another
        entry took its place.
        """
        future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._pending[index] = (term, future)
        return future

    def applied(self, entries: Sequence[Entry]) -> None:
        """Complete the futures of applied entries."""
        if not self._pending:
            return
        for entry in entries:
            term, future = self._pending.pop(entry.index, (0, None))
            if future is None or future.done():
                continue
            if term == entry.term:
                future.set_result(entry.index)
            else:
                message = f"index {entry.index} went to the leader of term {entry.term}; the change was not made"
                fail(future, NotLeaderError(message))

    def restored(self, snapshot: SnapshotMeta) -> None:
        """Fail the proposals that a snapshot covers: the entries at these indexes are not known."""
        covered = sorted(index for index in self._pending if index <= snapshot.index)
        self._fail(covered, "another leader's snapshot covers it")

    def fail_all(self, reason: str) -> None:
        """Fail all proposals: this node will not learn their outcome."""
        self._fail(sorted(self._pending), reason)

    def _fail(self, indexes: Sequence[int], reason: str) -> None:
        for index in indexes:
            _, future = self._pending.pop(index)
            message = f"whether the change at index {index} was made is unknown: {reason}"
            fail(future, NotLeaderError(message))


class PendingReads:
    """Linearizable reads: a majority confirms them first, then they wait until their index is applied."""

    def __init__(self) -> None:
        self._unconfirmed: dict[int, asyncio.Future[int]] = {}  # By read id. A read is here or in `_confirmed`.
        self._confirmed: list[tuple[int, asyncio.Future[int]]] = []  # With the index that must be applied.

    def add_waiter(self, read_id: int) -> asyncio.Future[int]:
        """Return a future that completes when the state may be read, with the index that the read reflects."""
        future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._unconfirmed[read_id] = future
        return future

    def confirmed(self, results: Sequence[ReadResult]) -> None:
        """Process read results of the consensus core."""
        for result in results:
            future = self._unconfirmed.pop(result.read_id, None)
            if future is None or future.done():
                continue
            if result.index is None:
                fail(future, NotLeaderError("leadership was lost before the read was confirmed"))
            else:
                self._confirmed.append((result.index, future))

    def applied(self, index: int) -> None:
        """Complete the reads whose index is applied."""
        if not self._confirmed:
            return
        for read_index, future in self._confirmed:
            if read_index <= index and not future.done():
                future.set_result(read_index)
        self._confirmed = [(read_index, future) for read_index, future in self._confirmed if read_index > index]

    def fail_all(self, reason: str) -> None:
        """Fail all reads: this node will not answer them."""
        waiting = [*self._unconfirmed.values(), *(future for _, future in self._confirmed)]
        self._unconfirmed.clear()
        self._confirmed.clear()
        for future in waiting:
            fail(future, NotLeaderError(f"the read was not answered: {reason}"))
