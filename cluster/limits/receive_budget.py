"""Limits the memory of all connections together for requests that are still being received."""

from typing import Protocol

from ottla.cluster.limits.shared_limit import SharedLimit

FAVOURED_MAX = 2
"""A client can stay favoured by sending slowly. The second place is then left to the other principals."""


class ReceivingConnection(Protocol):
    """A connection that receives requests."""

    def resume_reading(self) -> None:
        """Continue to read: there is memory again."""
        ...


class ReceiveBudget:
    """Limits the memory of incomplete requests, which it counts by principal.

    The connections of a principal without room are starved: their data stays in their sockets. If all were, they would
    keep their incomplete requests forever. So up to FAVOURED_MAX connections of different principals are favoured: they
    read until their request is complete. Principals take turns, and so do the connections of each.
    """

    def __init__(self, limit_bytes: int) -> None:
        self._limit = SharedLimit(limit_bytes)
        self._held: dict[ReceivingConnection, tuple[str, int]] = {}
        """The principal for which each connection is counted, and its bytes."""
        self._starved: dict[str, dict[ReceivingConnection, None]] = {}
        self._favoured: dict[str, ReceivingConnection] = {}

    @property
    def held_bytes(self) -> int:
        """The memory of all incomplete requests."""
        return self._limit.total

    def update(self, receiver: ReceivingConnection, principal: str, held_bytes: int) -> bool:
        """Set how many bytes a connection holds; 0 when its request is complete. Returns whether it may continue to
        read.
        """
        counted_for, counted_bytes = self._held.pop(receiver, (principal, 0))
        if held_bytes:
            self._held[receiver] = principal, held_bytes
        if counted_for == principal and held_bytes >= counted_bytes:
            self._limit.add(principal, held_bytes - counted_bytes)
        else:
            self._limit.release(counted_for, counted_bytes)
            self._limit.add(principal, held_bytes)
            self._forget(receiver, counted_for)
            self._resume_starved()
        if not held_bytes or self._has_room(principal):
            return True
        if len(self._favoured) < FAVOURED_MAX:
            self._favoured.setdefault(principal, receiver)
        if self._favoured.get(principal) is receiver:
            return True
        self._starved.setdefault(principal, {})[receiver] = None
        return False

    def _has_room(self, principal: str) -> bool:
        # The bytes are already counted, and a request needs no more of them until its buffer is full.
        return self._limit.has_room(principal, 0)

    def _forget(self, receiver: ReceivingConnection, principal: str) -> None:
        if self._favoured.get(principal) is receiver:
            del self._favoured[principal]
        if starved := self._starved.get(principal):
            starved.pop(receiver, None)
            if not starved:
                del self._starved[principal]

    def _resume_starved(self) -> None:
        """Resume the principals that have room again, and give the free places to those that have waited longest."""
        if self._favoured:
            self._favoured = {
                principal: receiver for principal, receiver in self._favoured.items() if not self._has_room(principal)
            }
        for principal in tuple(self._starved):
            if self._has_room(principal):
                for receiver in self._starved.pop(principal):
                    receiver.resume_reading()
            elif len(self._favoured) < FAVOURED_MAX and principal not in self._favoured:
                starved = self._starved.pop(principal)
                receiver = self._favoured[principal] = next(iter(starved))
                del starved[receiver]
                if starved:
                    self._starved[principal] = starved
                receiver.resume_reading()
