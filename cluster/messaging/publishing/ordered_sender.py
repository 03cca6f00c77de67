"""Sends batches to one partition in order, whichever node leads it.

Only one send is in progress at a time, and the next one contains everything that has arrived meanwhile. So nothing
overtakes a batch that must be retried, and a fast producer needs few sends.
"""

import asyncio
from collections import deque
from collections.abc import Generator, Sequence
from typing import Any, Generic, Protocol, TypeVar

from ottla.cluster.messaging.publishing.publish_service import Published
from ottla.cluster.security.caller import Caller
from ottla.errors import OttlaError

MAX_WAIT_S = 30.0
SENDING_BYTES = 1 << 20
SENDING_BATCHES = 200

Outcome = asyncio.Future[int | OttlaError]
"""A batch's first offset, or the error."""


class BatchToSend(Protocol):
    """A batch for a partition."""

    @property
    def batch(self) -> bytes:
        """Return the encoded batch, which carries a request id (storage/producers/request_ids)."""
        ...


ParcelT = TypeVar("ParcelT", bound=BatchToSend)
ParcelT_contra = TypeVar("ParcelT_contra", bound=BatchToSend, contravariant=True)


class BatchSender(Protocol[ParcelT_contra]):
    """Sends batches to their partition."""

    async def send(self, caller: Caller, parcels: Sequence[ParcelT_contra], max_wait_s: float, /) -> Published:
        """Send batches of one partition in their order."""
        ...


class OrderedSender(Generic[ParcelT]):
    """Sends batches in order until one is refused: then the later ones are refused, too."""

    def __init__(self, way: BatchSender[ParcelT], caller: Caller, tasks: asyncio.TaskGroup) -> None:
        self._way = way
        self._caller = caller
        self._tasks = tasks
        self._waiting: deque[tuple[ParcelT, Outcome]] = deque()
        self._sending: asyncio.Task[None] | None = None
        self.refusal: OttlaError | None = None

    def put(self, parcel: ParcelT) -> Outcome:
        """Send a batch after all earlier ones."""
        outcome: Outcome = asyncio.get_running_loop().create_future()
        if self.refusal is not None:
            outcome.set_result(self.refusal)
            return outcome
        self._waiting.append((parcel, outcome))
        if self._sending is None:
            self._sending = self._tasks.create_task(self._send())
        return outcome

    def stop_sending(self) -> None:
        """Stop sending."""
        if self._sending is not None:
            self._sending.cancel()

    async def _send(self) -> None:
        while self._waiting:
            sent = self._next()
            found = await self._way.send(self._caller, [parcel for parcel, _ in sent], MAX_WAIT_S)
            for (_, outcome), offset in zip(sent, found.offsets, strict=False):
                _set_outcome(outcome, offset)
            if found.error is not None:
                self.refusal = found.error
                for _, outcome in (*sent[len(found.offsets) :], *self._waiting):
                    _set_outcome(outcome, found.error)
                self._waiting.clear()
        self._sending = None

    def _next(self) -> list[tuple[ParcelT, Outcome]]:
        """Take the next batches: as many as fit into one send, and at least one."""
        taken = [self._waiting.popleft()]
        size = len(taken[0][0].batch)
        while self._waiting and len(taken) < SENDING_BATCHES:
            size += len(self._waiting[0][0].batch)
            if size > SENDING_BYTES:
                break
            taken.append(self._waiting.popleft())
        return taken


class AppendedOffset:
    """An awaitable for the offset of a batch."""

    def __init__(self, outcome: Outcome) -> None:
        self._outcome = outcome

    def __await__(self) -> Generator[Any, None, int]:
        """Wait for the offset. Raises the error if the batch was refused."""
        found = yield from self._outcome.__await__()
        if isinstance(found, OttlaError):
            raise found
        return found


def _set_outcome(outcome: Outcome, found: int | OttlaError) -> None:
    """Set the result, unless the client has left and no longer waits."""
    if not outcome.done():
        outcome.set_result(found)
