"""Sends published batches to their leaders in rounds, in order, and again until they are committed.

A round has one attempt for each destination that is ready, with everything that has arrived for it. The attempts for
one leader share a frame (`request_stream`). A destination is ready when its previous attempt is answered. So a batch
that comes alone never waits, many callers share one message and one write, and a partition that cannot commit delays no
other. `Pace` makes the rounds of a busy node larger, and lets the attempts for a distant leader overlap.

Two rules keep the order. A batch never leaves while an earlier one of its `PublishOrder` is unanswered. And after a
retriable refusal a destination has one attempt at a time, with growing pauses, until one has succeeded.

The leader answers for each batch. A permanent refusal stops only the later batches of the same `PublishOrder`.
"""

import asyncio
import math
from collections import deque
from collections.abc import Awaitable, Iterable, Iterator, Sequence
from itertools import chain
from typing import Any, Protocol, Self, cast

import msgspec

from ottla.cluster.event_loop.pace import Pace
from ottla.cluster.event_loop.retry import FIRST_PAUSE_S, GROWTH, MAX_PAUSE_S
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
ROUND_BYTES, ROUND_BATCHES = 4 << 20, 500
MAX_ATTEMPTS = 32
"""For one distant destination at a time. Together they have at most twice ROUND_BYTES, or one larger batch."""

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

    def attempt(
        self, batches: Sequence[Any], orders: Sequence[int], timeout_s: float, /
    ) -> Awaitable[CommittedBatches]:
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


class _Attempt(msgspec.Struct, eq=False):
    batches: list[_PendingBatch]
    size: int
    began_s: float
    is_retry: bool
    task: asyncio.Task[None] | None = None


class _Queue:
    """The batches of one destination."""

    def __init__(self, destination: Destination) -> None:
        self.destination = destination
        self.waiting: deque[_PendingBatch] = deque()
        self.attempts: list[_Attempt] = []
        self.sent_s = 0.0
        """When the last attempt began."""
        self.pause_s = 0.0
        """Before the next retry; 0 unless an attempt must be retried."""
        self.timer: asyncio.TimerHandle | None = None
        """Makes the destination ready."""
        self.reason = "no answer in time"
        """Why the last attempt has failed."""
        self.timeout_s = ATTEMPT_S
        """For the next attempt, without the time that its bytes take."""
        self._max_batches = ROUND_BATCHES
        self._is_round_full = False
        self._min_time_left_s = 0.0

    def __iter__(self) -> Iterator[_PendingBatch]:
        return chain(*(attempt.batches for attempt in self.attempts), self.waiting)

    @property
    def may_overlap(self) -> bool:
        """Whether a further attempt may begin before the earlier ones are answered."""
        attempts = self.attempts
        return not self.pause_s and len(attempts) < MAX_ATTEMPTS and sum(each.size for each in attempts) < ROUND_BYTES

    def begin_attempt(self, now_s: float) -> _Attempt | None:
        """Take the next batches. Returns None if none is wanted any more, or may leave yet."""
        waiting, batches, held, size = self.waiting, list[_PendingBatch](), list[_PendingBatch](), 0
        unanswered = {pending.order for each in self.attempts for pending in each.batches} if self.attempts else ()
        while waiting and len(batches) < self._max_batches and (not size or size + waiting[0].size <= ROUND_BYTES):
            pending = waiting.popleft()
            if pending.order is not None and pending.order.error is not None:
                pending.fail(pending.order.error)
            elif pending.order is not None and pending.order in unanswered:
                held.append(pending)
                if len(held) >= ROUND_BATCHES:
                    break
            elif self._min_time_left_s and pending.deadline_s - now_s < self._min_time_left_s:
                pending.fail(self.unknown_outcome("gets more requests than it can commit in time"))
            elif pending.order is not None or not pending.outcome.done():
                batches.append(pending)
                size += pending.size
        self._is_round_full, self.sent_s = bool(waiting), now_s
        waiting.extendleft(reversed(held))
        if not batches:
            return None
        self.attempts.append(attempt := _Attempt(batches, size, now_s, bool(self.pause_s)))
        return attempt

    def end_attempt(self, attempt: _Attempt, committed: CommittedBatches, now_s: float, is_answered: bool) -> None:
        """Pass the outcomes on, and put the other batches back."""
        self.attempts.remove(attempt)
        sent, took_s, attempt.task = attempt.batches, now_s - attempt.began_s, None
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
        if must_retry:
            self.pause_s = min(GROWTH * self.pause_s, MAX_PAUSE_S) if attempt.is_retry else FIRST_PAUSE_S
        else:
            # An attempt that left before a refusal does not show that its cause is gone.
            self.pause_s = 0.0 if attempt.is_retry else self.pause_s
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

    def unknown_outcome(self, reason: str) -> PublishNotConfirmedError:
        return PublishNotConfirmedError(
            f"{self.destination.name} {reason}; the records may or may not be stored: send the same again, to any node"
        )


class PublishRounds:
    """The published batches of a node that are not committed yet."""

    def __init__(self, pace: Pace) -> None:
        self._pace = pace
        self._loop = asyncio.get_running_loop()
        self._queues: dict[Destination, _Queue] = {}
        self._ready: dict[_Queue, None] = {}
        """The next round. It is scheduled when its first destination joins."""
        self._next_round_s = 0.0
        self._tasks: asyncio.TaskGroup | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = math.inf

    async def run_rounds(self) -> None:
        """Send until cancelled."""
        async with asyncio.TaskGroup() as self._tasks:
            try:
                await self._loop.create_future()
            finally:
                self._tasks = None
                self._set_timer(math.inf)
                for queue in self._queues.values():
                    for pending in queue:
                        pending.fail(PublishingStoppedError())

    def submit(
        self, destination: Destination, batch: object, size: int, max_wait_s: float, order: PublishOrder | None = None
    ) -> Outcome:
        """Send a batch, in the form that `Destination.attempt` takes, after the destination's earlier ones."""
        loop = self._loop
        pending = _PendingBatch(batch, size, max_wait_s, loop.time() + max_wait_s, order, loop.create_future())
        if self._tasks is None:
            pending.fail(PublishingStoppedError())
            return pending.outcome
        queue = self._queues.get(destination)
        if queue is None:
            queue = self._queues[destination] = _Queue(destination)
        queue.waiting.append(pending)
        if queue.timer is None and queue not in self._ready:
            self._schedule(queue)
        if pending.deadline_s < self._timer_s:
            self._set_timer(pending.deadline_s)
        return pending.outcome

    def metadata_changed(self, old: MetadataImage, new: MetadataImage) -> None:
        """Retry soon. Abandon the attempts at replaced leaders: one that hangs would hold them until the timeout."""
        for destination, queue in self._queues.items():
            if queue.attempts:
                before, after = destination.leader_in(old), destination.leader_in(new)
                if before is not None and after is not None and before != after:
                    for attempt in queue.attempts[::-1]:
                        assert attempt.task is not None
                        attempt.task.cancel()
                        changed = retriable_refusal("its leader has changed")
                        queue.end_attempt(attempt, changed, self._loop.time(), is_answered=False)
        self.retry_soon()

    def retry_soon(self) -> None:
        """Let the pauses between retries begin again at the shortest, because the cause of a refusal may be gone."""
        for queue in self._queues.values():
            if queue.pause_s:
                queue.pause_s = FIRST_PAUSE_S
                if not queue.attempts and queue not in self._ready:
                    self._set_ready_at(queue, queue.sent_s + FIRST_PAUSE_S)

    def _schedule(self, queue: _Queue) -> None:
        """Let a destination join a round as soon as it may. If it has to wait for an answer, that calls this again."""
        if queue.attempts:
            if queue.waiting and (wait_s := self._pace.answer_wait_s) < math.inf and queue.may_overlap:
                self._set_ready_at(queue, queue.sent_s + wait_s)
        elif not queue.waiting:
            del self._queues[queue.destination]
        elif queue.pause_s:
            self._set_ready_at(queue, self._loop.time() + queue.pause_s)
        else:
            self._set_ready(queue)

    def _set_ready_at(self, queue: _Queue, when_s: float) -> None:
        if queue.timer is not None:
            queue.timer.cancel()
        queue.timer = self._loop.call_at(when_s, self._set_ready, queue)

    def _set_ready(self, queue: _Queue) -> None:
        queue.timer = None
        if not self._ready:
            self._loop.call_at(self._next_round_s, self._begin_round)
        self._ready[queue] = None

    def _begin_round(self) -> None:
        if self._tasks is None:
            return
        ready, self._ready, now_s, batches, size = self._ready, {}, self._loop.time(), 0, 0
        for queue in ready:
            # An attempt may have failed since the destination became ready.
            attempt = queue.begin_attempt(now_s) if not queue.attempts or queue.may_overlap else None
            if attempt is not None:
                attempt.task = self._tasks.create_task(self._attempt(queue, attempt))
                batches += 0 if attempt.is_retry else len(attempt.batches)
                size += attempt.size
            if (attempt is not None and queue.waiting) or not queue.attempts:
                self._schedule(queue)
        self._next_round_s = now_s + self._pace.pause_after(batches, size)

    async def _attempt(self, queue: _Queue, attempt: _Attempt) -> None:
        batches, orders, numbers, is_answered = [], [], dict[object, int](), True
        for pending in attempt.batches:
            batches.append(pending.batch)
            orders.append(numbers.setdefault(pending.order or pending, len(numbers)))
        try:
            timeout_s = queue.timeout_s + attempt.size / SLOWEST_BYTES_S
            committed = await queue.destination.attempt(batches, orders, timeout_s)
        except PeerGoneError as error:
            committed, is_answered = retriable_refusal(str(error)), False
        except TimeoutError:
            committed, is_answered = retriable_refusal("no answer in time"), False
        except OttlaError as error:
            committed = CommittedBatches([], Refusal.of(error))
        except Exception as error:
            # A bug must only fail these batches.
            log.exception("publishing failed", destination=queue.destination.name)
            for pending in attempt.batches:
                pending.fail(queue.unknown_outcome(f"has met a bug in Ottla ({error!r})"))
            committed = CommittedBatches([])
        if attempt.task is None:
            # It was abandoned, and the destination has turned the cancellation into a result.
            return
        queue.end_attempt(attempt, committed, self._loop.time(), is_answered)
        if queue.timer is not None:
            queue.timer.cancel()
            queue.timer = None
        if queue not in self._ready:
            self._schedule(queue)

    def _set_timer(self, when_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_s = when_s
        self._timer = None if when_s == math.inf else self._loop.call_at(when_s, self._expire, when_s)

    def _expire(self, due_s: float) -> None:
        """Fail the batches whose deadline has come, and wait for the next deadline."""
        now_s, next_s = max(due_s, self._loop.time()), math.inf
        for queue in self._queues.values():
            for pending in queue:
                if not pending.is_wanted:
                    continue
                if pending.deadline_s > now_s:
                    next_s = min(next_s, pending.deadline_s)
                else:
                    reason = f"has not confirmed within {pending.max_wait_s:.3g} s: {queue.reason}"
                    pending.fail(queue.unknown_outcome(reason))
        # In an outage, thousands of deadlines follow each other closely.
        self._set_timer(max(next_s, now_s + FIRST_PAUSE_S))
