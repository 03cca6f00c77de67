"""Limits the memory of all connections together for requests that are still being received."""

from typing import Protocol


class ReceivingConnection(Protocol):
    """A connection that receives requests."""

    def resume_reading(self) -> None:
        """Continue to read: there is memory again."""
        ...


class ReceiveBudget:
    """Limits the memory of incomplete requests.

    Above the limit only one connection may continue to read until its request is complete. If none could, all would
    keep their incomplete requests forever. Data of the other connections stays in their sockets.
    """

    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        self._held: dict[ReceivingConnection, int] = {}
        self._starved: dict[ReceivingConnection, None] = {}
        self._favoured: ReceivingConnection | None = None
        self.held_bytes = 0

    def update(self, receiver: ReceivingConnection, held_bytes: int) -> bool:
        """Set how many bytes a connection holds; 0 when its request is complete. Returns whether it may continue to
        read.
        """
        self.held_bytes += held_bytes - self._held.pop(receiver, 0)
        if held_bytes:
            self._held[receiver] = held_bytes
        else:
            self._starved.pop(receiver, None)
            if self._favoured is receiver:
                self._favoured = None
        if self.held_bytes <= self._limit_bytes:
            self._resume_all()
            return True
        if held_bytes and self._favoured is None and not self._starved:
            self._favoured = receiver
        if not held_bytes:
            self._favour_next()
            return True
        if self._favoured is receiver:
            return True
        self._starved[receiver] = None
        return False

    def _favour_next(self) -> None:
        if self._favoured is None and self._starved:
            self._favoured = next(iter(self._starved))
            del self._starved[self._favoured]
            self._favoured.resume_reading()

    def _resume_all(self) -> None:
        self._favoured = None
        starved, self._starved = self._starved, {}
        for receiver in starved:
            receiver.resume_reading()
