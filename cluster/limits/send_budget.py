"""Limits the memory of the responses that a listener builds, or that its clients have not read yet.

A response may take half of what is free. When nothing is free, each connection still gets one small response at a
time, so that clients that do not read cannot stop the others.
"""

import asyncio
from collections import Counter
from collections.abc import Hashable
from typing import NamedTuple, Self

from ottla.cluster.settings.cgroup_limits import read_shares
from ottla.cluster.settings.node_config import NodeConfig
from ottla.errors import ErrorCode, OttlaError

SMALL_BYTES = 256 << 10
"""The size of a small response. A single batch may be larger."""
PRINCIPAL_FACTOR = 4
"""A principal whose responses take this many times the limit gets only one response at a time on all connections."""
TURN_S = 1.0
"""If that response is not read in this time, the next connection gets one. Without logins all clients have the same
principal, and a gRPC client can leave a stream unread for as long as it likes."""


class UnreadResponsesError(OttlaError):
    """The node sends no records until the client has read its earlier responses."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True
    retry_after_ms = 100

    def __init__(self) -> None:
        super().__init__(
            "unread responses have reached queued.max.response.bytes on this node: read yours, and then try again"
        )


class Recipient(NamedTuple):
    """The client that gets a response."""

    principal: str
    connection: Hashable
    """Any value that identifies the client's connection."""


class SendBudget:
    """Counts the bytes of one listener's responses, from the first read until they are sent."""

    def __init__(self, limit_bytes: int = 256 << 20) -> None:
        self._limit_bytes = limit_bytes
        self.held_bytes = 0
        self._by_recipient = Counter[Recipient]()
        self._by_principal = Counter[str]()
        self._waiting: dict[Recipient, asyncio.Event] = {}
        self._turns: dict[str, tuple[Recipient, asyncio.TimerHandle]] = {}
        """For principals above their share: who has the current response, and the end of its time."""
        self.exhausted = asyncio.Event()
        """Set while nothing is free."""

    @classmethod
    def of(cls, config: NodeConfig) -> Self:
        """Return a budget of `queued.max.response.bytes`, reduced to fit into the node's memory."""
        return cls(min(config.queued_max_response_bytes, read_shares(config).responses_bytes))

    def reserve(self, principal: str, connection: Hashable) -> Reservation:
        """Return an empty reservation for one response."""
        return Reservation(self, Recipient(principal, connection))

    def room_bytes(self, recipient: Recipient, own_bytes: int) -> int:
        """Return the size that a response may have, of which `own_bytes` are counted already. 0 means no records."""
        free_bytes = self._limit_bytes - (self.held_bytes - own_bytes)
        if free_bytes > 0:
            return max(SMALL_BYTES, free_bytes // 2)
        has_turn = self._turns.get(recipient.principal, (recipient,))[0] == recipient
        return SMALL_BYTES if has_turn and self._by_recipient[recipient] <= own_bytes else 0

    def add_bytes(self, recipient: Recipient, size: int) -> None:
        """Count bytes for a recipient; a negative size releases them."""
        principal, was_exhausted = recipient.principal, self.exhausted.is_set()
        is_over_share = self._by_principal[principal] >= PRINCIPAL_FACTOR * self._limit_bytes
        if is_over_share and not self._by_recipient[recipient] and principal not in self._turns:
            self._turns[principal] = recipient, asyncio.get_running_loop().call_later(TURN_S, self._end_turn, principal)
        self.held_bytes += size
        self._by_recipient[recipient] += size
        self._by_principal[principal] += size
        if not self._by_principal[principal]:
            del self._by_principal[principal]
        if not self._by_recipient[recipient]:
            del self._by_recipient[recipient]
            self._wake(recipient)
            if principal in self._turns and self._turns[principal][0] == recipient:
                self._end_turn(principal)
        if self.held_bytes >= self._limit_bytes:
            self.exhausted.set()
        else:
            self.exhausted.clear()
        if was_exhausted and not self.exhausted.is_set():
            for waiting in tuple(self._waiting):
                self._wake(waiting)

    def _end_turn(self, principal: str) -> None:
        self._turns.pop(principal)[1].cancel()
        for waiting in tuple(self._waiting):
            if waiting.principal == principal and not self._by_recipient[waiting]:
                self._wake(waiting)

    async def wait_for_room(self, recipient: Recipient) -> None:
        """Wait until a recipient may get records."""
        while not self.room_bytes(recipient, 0):
            try:
                await self._waiting.setdefault(recipient, asyncio.Event()).wait()
            except asyncio.CancelledError:
                # The event of a closed connection must not stay. The recipient's other calls create a new one.
                self._wake(recipient)
                raise

    def _wake(self, recipient: Recipient) -> None:
        if (event := self._waiting.pop(recipient, None)) is not None:
            event.set()


class Reservation:
    """The part of a budget that one response takes. As a context manager, it is released at the end."""

    __slots__ = ("_budget", "_recipient", "_size")

    def __init__(self, budget: SendBudget, recipient: Recipient) -> None:
        self._budget = budget
        self._recipient = recipient
        self._size = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.resize(0)

    @property
    def room_bytes(self) -> int:
        """The size that the response may have now. 0 means no records."""
        return self._budget.room_bytes(self._recipient, self._size)

    def resize(self, size: int) -> None:
        """Set the size of the response."""
        if size != self._size:
            self._budget.add_bytes(self._recipient, size - self._size)
            self._size = size

    def resize_or_refuse(self, size: int) -> None:
        """Set the size of a finished response with records. Raises UnreadResponsesError if it may have none."""
        if not self.room_bytes:
            raise UnreadResponsesError
        self.resize(size)

    def release_after_task(self) -> Self:
        """Release the reservation when the current task ends. A gRPC call's task lasts until its response has left."""
        task = asyncio.current_task()
        assert task is not None
        task.add_done_callback(lambda _task: self.resize(0))
        return self

    async def wait_for_room(self) -> None:
        """Wait until the response, which is still empty, may have records."""
        assert not self._size, "a response would wait for its own bytes"
        await self._budget.wait_for_room(self._recipient)
