"""Sends published batches to their leaders in rounds, in order, and again until they are committed.

Each destination has one round in progress, and the next one has everything that has arrived meanwhile. So a batch that
comes alone never waits, many callers share one message and one write, nothing overtakes a batch that must be retried,
and a partition that cannot commit delays no other. The rounds for one leader share a frame (`request_stream`).
"""

import asyncio
import math
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import chain
from typing import Any, Protocol

import msgspec

from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import Refusal

log = get_logger("publishing")

MAX_WAIT_S = 30.0
ATTEMPT_S = 1.0
"""The timeout of one attempt: a leader that does not answer may have been replaced."""
SLOWEST_BYTES_S = 4 << 20
"""The slowest network between nodes, in bytes per second, for which the timeout of large batches suffices."""
RETRY_S = 0.02
ROUND_BYTES, ROUND_BATCHES = 4 << 20, 500

Outcome = asyncio.Future[int | OttlaError]
"""A batch's first offset, or its error. After a retriable error the same batch may be sent again, to any node.
Cancel it to send the batch no more, unless it has a `PublishOrder`."""


class PublishNotConfirmedError(OttlaError):
    """No leader has confirmed the records in time. They may still be stored; repeat the same request to find out."""

    code = ErrorCode.LEADER_NOT_AVAILABLE
    retriable = True


class PublishingStoppedError(PublishNotConfirmedError):
    """This node sends no records, because it is stopping or has not started yet."""

    code = ErrorCode.BROKER_NOT_AVAILABLE

    def __init__(self) -> None:
        super().__init__("this node is not running; the records may or may not be stored: send them to another node")


class CommittedBatches(msgspec.Struct, frozen=True, array_like=True):
    """The offsets of the first batches, and the refusal of the next one, or None if all were committed."""

    offsets: list[int]
    refusal: Refusal | None = None


def retriable_refusal(reason: str) -> CommittedBatches:
    """Return a refusal after which the same request may be sent again, whether or not it was stored."""
    return CommittedBatches([], Refusal.of(PublishNotConfirmedError(reason)))


class Destination(Protocol):
    """Where batches go. The batches of equal destinations share their rounds."""

    @property
    def name(self) -> str:
        """The destination in a message."""

    @property
    def stops_at_refusal(self) -> bool:
        """Whether the batches after a refused one are certainly not stored."""

    async def attempt(self, batches: Sequence[Any], timeout_s: float, /) -> CommittedBatches:
        """Send batches once, to the current leader."""


class PublishOrder:
    """Links one sender's batches for one destination: after one has failed, the later ones are not sent."""

    __slots__ = ("error",)

    def __init__(self) -> None:
        self.error: OttlaError | None = None

    def stop_sending(self) -> None:
        """Send no more of these batches."""
        self.error = self.error or PublishNotConfirmedError("the sender has stopped; the records may be stored")


class _PendingBatch(msgspec.Struct, eq=False):
    batch: object
    size: int
    max_wait_s: float
    deadline_s: float
    order: PublishOrder | None
    outcome: Outcome
    is_in_doubt: bool = False
    """An attempt may have stored it."""

    @property
    def is_wanted(self) -> bool:
        # Later batches of an order depend on this one, even if nobody waits for it.
        return not self.outcome.done() or (self.order is not None and self.order.error is None)

    def fail(self, error: OttlaError) -> None:
        if self.order is not None:
            self.order.error = self.order.error or error
        if not self.outcome.done():
            self.outcome.set_result(error)


class _Queue:
    """The batches of one destination."""

    def __init__(self, destination: Destination) -> None:
        self.destination = destination
        self.sending: list[_PendingBatch] = []
        self.waiting: deque[_PendingBatch] = deque()
        self.attempt: asyncio.Timeout | None = None
        self.reason = "no answer in time"
        """Why the last attempt has failed."""
        self._max_batches = ROUND_BATCHES

    def begin_round(self) -> int:
        """Move the next batches to `sending`, which stays empty if none is wanted any more. Returns their size."""
        waiting, size = self.waiting, 0
        while waiting and len(self.sending) < self._max_batches and (not size or size + waiting[0].size <= ROUND_BYTES):
            pending = waiting.popleft()
            if pending.order is not None and pending.order.error is not None:
                pending.fail(pending.order.error)
            elif pending.is_wanted:
                self.sending.append(pending)
                size += pending.size
        return size

    def end_round(self, committed: CommittedBatches) -> None:
        """Pass the outcomes on, and put the other batches back."""
        sent, self.sending = self.sending, []
        for pending, offset in zip(sent, committed.offsets, strict=False):
            if not pending.outcome.done():
                pending.outcome.set_result(offset)
        rest, refusal = sent[len(committed.offsets) :], committed.refusal
        if refusal is None:
            self._max_batches = min(2 * self._max_batches, ROUND_BATCHES)
        elif refusal.retriable:
            self.reason = refusal.message
        elif rest:
            refused = rest.pop(0)
            # The refusal would say that nothing was stored.
            reason = f"has not confirmed an attempt and has refused the next ({refusal.message})"
            refused.fail(self.unknown_outcome(reason) if refused.is_in_doubt else refusal.to_error())
            # Otherwise each of many invalid batches would make all later ones travel again.
            self._max_batches = max(1, len(sent) // 2)
        for pending in rest:
            pending.is_in_doubt |= refusal is None or refusal.retriable or not self.destination.stops_at_refusal
        self.waiting.extendleft(reversed(rest))

    def unknown_outcome(self, reason: str) -> PublishNotConfirmedError:
        return PublishNotConfirmedError(
            f"{self.destination.name} {reason}; the records may or may not be stored: send the same again, to any node"
        )


class PublishRounds:
    """The published batches of a node that are not committed yet."""

    def __init__(self) -> None:
        self._queues: dict[Destination, _Queue] = {}
        self._tasks: asyncio.TaskGroup | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = math.inf

    async def run_rounds(self) -> None:
        """Send until cancelled."""
        async with asyncio.TaskGroup() as self._tasks:
            try:
                await asyncio.get_running_loop().create_future()
            finally:
                self._tasks = None
                self._set_timer(math.inf)
                for queue in self._queues.values():
                    for pending in chain(queue.sending, queue.waiting):
                        pending.fail(PublishingStoppedError())

    def submit(
        self, destination: Destination, batch: object, size: int, max_wait_s: float, order: PublishOrder | None = None
    ) -> Outcome:
        """Send a batch, in the form that `Destination.attempt` takes, after the destination's earlier ones."""
        loop = asyncio.get_running_loop()
        pending = _PendingBatch(batch, size, max_wait_s, loop.time() + max_wait_s, order, loop.create_future())
        if self._tasks is None:
            pending.fail(PublishingStoppedError())
            return pending.outcome
        queue = self._queues.get(destination)
        if queue is None:
            queue = self._queues[destination] = _Queue(destination)
            self._tasks.create_task(self._send_all(queue))
        queue.waiting.append(pending)
        if pending.deadline_s < self._timer_s:
            self._set_timer(pending.deadline_s)
        return pending.outcome

    def abandon_attempts(self, is_affected: Callable[[Destination], bool]) -> None:
        """Stop waiting for the answers of replaced leaders, and send again."""
        for destination, queue in self._queues.items():
            if queue.attempt is not None and not queue.attempt.expired() and is_affected(destination):
                queue.attempt.reschedule(0)

    async def _send_all(self, queue: _Queue) -> None:
        while size := queue.begin_round():
            committed = await self._attempt(queue, ATTEMPT_S + size / SLOWEST_BYTES_S)
            queue.end_round(committed)
            if committed.refusal is not None:
                await asyncio.sleep(RETRY_S if committed.refusal.retriable else 0)
        del self._queues[queue.destination]

    async def _attempt(self, queue: _Queue, timeout_s: float) -> CommittedBatches:
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(None) as queue.attempt:
                    return await queue.destination.attempt([pending.batch for pending in queue.sending], timeout_s)
            return retriable_refusal("its leader has changed")
        except OttlaError as error:
            return CommittedBatches([], Refusal.of(error))
        except Exception as error:
            # A bug must only fail these batches.
            log.exception("publishing failed", destination=queue.destination.name)
            for pending in queue.sending:
                pending.fail(queue.unknown_outcome(f"has met a bug in Ottla ({error!r})"))
            return CommittedBatches([])
        finally:
            queue.attempt = None

    def _set_timer(self, when_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_s = when_s
        self._timer = None if when_s == math.inf else asyncio.get_running_loop().call_at(when_s, self._expire, when_s)

    def _expire(self, due_s: float) -> None:
        """Fail the batches whose deadline has come, and wait for the next deadline."""
        now_s, next_s = max(due_s, asyncio.get_running_loop().time()), math.inf
        for queue in self._queues.values():
            for pending in chain(queue.sending, queue.waiting):
                if not pending.is_wanted:
                    continue
                if pending.deadline_s > now_s:
                    next_s = min(next_s, pending.deadline_s)
                else:
                    reason = f"has not confirmed within {pending.max_wait_s:.3g} s: {queue.reason}"
                    pending.fail(queue.unknown_outcome(reason))
        # In an outage, thousands of deadlines follow each other closely.
        self._set_timer(max(next_s, now_s + RETRY_S))
