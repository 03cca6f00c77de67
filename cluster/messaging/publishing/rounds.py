"""Sends published batches to their leaders in rounds, in order, and again until they are committed.

Each destination has one round in progress, and the next one has everything that has arrived meanwhile. So a batch that
comes alone never waits, many callers share one message and one write, nothing overtakes a batch that must be retried,
and a partition that cannot commit delays no other. The rounds for one leader share a frame (`request_stream`).

The leader answers for each batch. A permanent refusal stops only the later batches of the same `PublishOrder`.
"""

import asyncio
import math
from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import chain
from typing import Any, Protocol, Self, cast

import msgspec

from ottla.cluster.peers.network import PeerGoneError
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import Refusal
from ottla.kraft.metadata.image import MetadataImage

log = get_logger("publishing")

MAX_WAIT_S = 30.0
ATTEMPT_S = 1.0
"""The timeout of an attempt while commits are fast: the request or its answer may have been lost."""
MAX_ATTEMPT_S, MAX_ATTEMPT_AFTER_SILENCE_S = 10.0, 2.0
"""The limits of the timeout. Only a leader that has answered the previous attempt gets much time."""
LEADER_SHARE = 0.5
"""The part of an attempt's timeout for which the leader waits for the commit, so that its answer arrives in time."""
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
    later: list[int | Refusal] = []
    """The results of the batches after a permanent refusal."""

    @classmethod
    def of(cls, results: Iterable[int | Refusal]) -> Self:
        """Return the answer with these results, up to the first retriable refusal: the rest is sent again."""
        offsets: list[int] = []
        rest: list[int | Refusal] = []
        for result in results:
            if isinstance(result, int) and not rest:
                offsets.append(result)
                continue
            rest.append(result)
            if isinstance(result, Refusal) and result.retriable:
                break
        return cls(offsets, cast("Refusal", rest[0]), rest[1:]) if rest else cls(offsets)

    @property
    def results(self) -> Sequence[int | Refusal]:
        """The offset or the refusal of each batch that has one, in the order of the request."""
        return self.offsets if self.refusal is None else [*self.offsets, self.refusal, *self.later]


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
        """Whether batches that have no result after a permanent refusal are certainly not stored."""

    def leader_in(self, image: MetadataImage, /) -> int | None:
        """Return the node that takes the batches: -1 if there is none, and None if the partition does not exist."""

    async def attempt(self, batches: Sequence[Any], orders: Sequence[int], timeout_s: float, /) -> CommittedBatches:
        """Send batches once, to the current leader. Raises PeerGoneError if it does not answer.

        `orders` has a number for each batch. Batches with the same number have the same `PublishOrder`.
        """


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
        self.timeout_s = ATTEMPT_S
        """For the next attempt, without the time that its bytes take."""
        self._max_batches = ROUND_BATCHES
        self._is_round_full = False
        self._min_time_left_s = 0.0

    def begin_round(self, now_s: float) -> int:
        """Move the next batches to `sending`, which stays empty if none is wanted any more. Returns their size."""
        waiting, size = self.waiting, 0
        while waiting and len(self.sending) < self._max_batches and (not size or size + waiting[0].size <= ROUND_BYTES):
            pending = waiting.popleft()
            if pending.order is not None and pending.order.error is not None:
                pending.fail(pending.order.error)
            elif self._min_time_left_s and pending.deadline_s - now_s < self._min_time_left_s:
                pending.fail(self.unknown_outcome("gets more requests than it can commit in time"))
            elif pending.is_wanted:
                self.sending.append(pending)
                size += pending.size
        self._is_round_full = bool(waiting)
        return size

    def order_numbers(self) -> list[int]:
        """Return the `orders` for `Destination.attempt`."""
        numbers: dict[object, int] = {}
        return [numbers.setdefault(pending.order or pending, len(numbers)) for pending in self.sending]

    def end_round(self, committed: CommittedBatches, took_s: float, is_answered: bool) -> bool:
        """Pass the outcomes on, and put the other batches back. Returns whether the attempt must be retried."""
        sent, self.sending = self.sending, []
        finished, must_retry = 0, False
        for pending, result in zip(sent, committed.results, strict=False):
            if isinstance(result, int):
                if not pending.outcome.done():
                    pending.outcome.set_result(result)
            elif result.retriable:
                self.reason, must_retry = result.message, True
                break
            else:
                # The refusal would say that nothing was stored.
                reason = f"has not confirmed an attempt and has refused the next ({result.message})"
                pending.fail(self.unknown_outcome(reason) if pending.is_in_doubt else result.to_error())
            finished += 1
        rest = sent[finished:]
        if not must_retry:
            # A refusal of the whole attempt fails only its first batch. If the rounds did not shrink, each such
            # refusal would make all later batches travel again.
            self._max_batches = max(1, len(sent) // 2) if rest else min(2 * self._max_batches, ROUND_BATCHES)
        for pending in rest:
            pending.is_in_doubt |= must_retry or committed.refusal is None or not self.destination.stops_at_refusal
        self.waiting.extendleft(reversed(rest))
        # The next round may take twice as long as this one.
        limit_s = MAX_ATTEMPT_S if is_answered else MAX_ATTEMPT_AFTER_SILENCE_S
        self.timeout_s = min(max(ATTEMPT_S, 2 * took_s / LEADER_SHARE), limit_s)
        # In a backlog, the oldest batches have almost no time left. If they filled the rounds, all would time out.
        self._min_time_left_s = 2 * took_s if self._is_round_full and not must_retry else 0.0
        return must_retry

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

    def abandon_old_leaders(self, old: MetadataImage, new: MetadataImage) -> None:
        """Send again to destinations whose leader has changed. One that hangs would hold them until the timeout."""
        for destination, queue in self._queues.items():
            if queue.attempt is not None and not queue.attempt.expired():
                before, after = destination.leader_in(old), destination.leader_in(new)
                if before is not None and after is not None and before != after:
                    queue.attempt.reschedule(0)

    async def _send_all(self, queue: _Queue) -> None:
        loop = asyncio.get_running_loop()
        while size := queue.begin_round(began_s := loop.time()):
            try:
                committed, is_answered = await self._attempt(queue, queue.timeout_s + size / SLOWEST_BYTES_S), True
            except PeerGoneError as error:
                committed, is_answered = retriable_refusal(str(error)), False
            must_retry = queue.end_round(committed, loop.time() - began_s, is_answered)
            if committed.refusal is not None:
                await asyncio.sleep(RETRY_S if must_retry else 0)
        del self._queues[queue.destination]

    async def _attempt(self, queue: _Queue, timeout_s: float) -> CommittedBatches:
        """Send a round. Raises PeerGoneError if the leader does not answer, or is replaced first."""
        batches = [pending.batch for pending in queue.sending]
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(None) as queue.attempt:
                    return await queue.destination.attempt(batches, queue.order_numbers(), timeout_s)
            raise PeerGoneError("its leader has changed")
        except PeerGoneError:
            raise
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
