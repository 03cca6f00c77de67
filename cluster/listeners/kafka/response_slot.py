"""The place of a response in the order of its connection."""

from collections.abc import Sequence
from time import perf_counter_ns
from typing import Protocol

from ottla.records.buffer import Buffer


class _Connection(Protocol):
    def record_duration(self, api_key: int, duration_ns: int) -> None: ...

    def answered(self) -> None: ...

    def mute(self, seconds: float) -> None: ...


class OrderedResponseSlot:
    """Holds a response until all earlier ones on the connection are sent."""

    __slots__ = ("_began_ns", "_connection", "api_key", "pieces")

    def __init__(self, connection: _Connection, api_key: int) -> None:
        self._connection = connection
        self.api_key = api_key
        self._began_ns = perf_counter_ns()
        self.pieces: Sequence[Buffer] | None = None

    def answer(self, pieces: Sequence[Buffer]) -> None:
        """Pass the response on; it is sent after all earlier ones."""
        assert self.pieces is None, "answered twice"
        self.pieces = pieces
        self._connection.record_duration(self.api_key, perf_counter_ns() - self._began_ns)
        self._connection.answered()

    def mute(self, seconds: float) -> None:
        """Stop reading from this client for this time, since it has exceeded its quota."""
        self._connection.mute(seconds)
