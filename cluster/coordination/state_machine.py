"""The interface of a state machine that is stored in a log, and of its requests. Pure.

Model: Kafka's CoordinatorShard. The state consists of independent parts, such as groups or transactions. Each part
has the key that clients send in FindCoordinator.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Protocol, runtime_checkable

from ottla.cluster.coordination.step import CoordinatorStep, PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.records.transactions import Marker


class StateRecord(Protocol):
    """One record of a state machine."""

    @property
    def stands_alone(self) -> bool:
        """Return whether the record is valid without the others of its step. Such records may be split over batches."""
        ...

    def encoded(self) -> tuple[bytes, bytes | None]:
        """Return the key and value for the log. A value of None deletes the key."""
        ...


class CoordinatorStateMachine[RecordT: StateRecord](Protocol):
    """Makes decisions based on its log. Loading calls `read` for each record, then `read_all`, then `loaded`."""

    def read(self, key: bytes, value: bytes | None, now: Timestamps, /) -> None:
        """Load one record written by an earlier coordinator, in log order."""
        ...

    def read_all(self) -> Iterator[CoordinatorStep[RecordT] | None]:
        """Finish loading after the last record: do the work that `read` has deferred, in steps of some milliseconds.

        Records that it yields are committed before the first request.
        """
        ...

    def loaded(self, now: Timestamps, /) -> CoordinatorStep[RecordT]:
        """Start serving: everything in the log is loaded and committed, and requests follow."""
        ...

    def replay(self, records: Sequence[RecordT], /) -> None:
        """Apply the committed records of a step."""
        ...

    def expire(self, key: str, now: Timestamps, /) -> CoordinatorStep[RecordT]:
        """Process the timeouts of a part that are due."""
        ...

    def next_deadline_ms(self, key: str, /) -> int | None:
        """Return when `expire` must be called for a part, or None if no timeout is pending."""
        ...

    def deadlines(self) -> Iterable[tuple[str, int]]:
        """Return the next deadline of every part that has one."""
        ...


@runtime_checkable
class TracksOffsets(Protocol):
    """A machine that leaves its values in the log and reads them again by offset (`CoordinatorShard.read_value_at`)."""

    def next_at(self, offset: int, /) -> None:
        """Set the offset of the record read or replayed next; other records of the same step follow it."""
        ...


@runtime_checkable
class JoinsTransactions(Protocol):
    """A machine with records that belong to a producer's transaction. They take effect with its commit marker."""

    def read_pending(self, producer_id: int, key: bytes, value: bytes, /) -> None:
        """Load one record of a transaction, instead of `read`."""
        ...

    def replay_pending(self, producer_id: int, records: Sequence[Any], /) -> None:
        """Apply the records of a step that has a producer, instead of `replay`."""
        ...

    def end_transaction(self, marker: Marker, /) -> None:
        """Apply a marker, during loading or afterwards."""
        ...


class CoordinatorRequest[MachineT: CoordinatorStateMachine[Any], AnswerT](Protocol):
    """A request that concerns one part and expects an answer."""

    @property
    def key(self) -> str:
        """Return the key of the part."""
        ...

    def decide(
        self, machine: MachineT, pending_reply: PendingReply[AnswerT], now: Timestamps, /
    ) -> CoordinatorStep[Any]:
        """Decide on the request. Raises OttlaError without having changed anything."""
        ...


class CoordinatorEvent[MachineT: CoordinatorStateMachine[Any]](Protocol):
    """An event that expects no answer."""

    @property
    def key(self) -> str | None:
        """Return the key of the part whose deadlines may change."""
        ...

    def steps(self, machine: MachineT, now: Timestamps, /) -> Iterable[CoordinatorStep[Any]]:
        """Yield the resulting steps; each is performed before the next one is requested."""
        ...
