"""Routes records to handlers, and results to topics."""

import inspect
import logging
from collections.abc import Awaitable, Callable, Sequence
from time import perf_counter_ns
from typing import Any

from ottla.app.commit_schedule import CommitSchedule
from ottla.app.handlers.batch_handler import BatchHandler
from ottla.app.handlers.errors import AppError, DeadLetter, Drop
from ottla.app.handlers.handler import Handler
from ottla.app.handlers.lease import PartitionLease, UnacknowledgedError
from ottla.app.handlers.message import Message
from ottla.app.handlers.outcome import batch_failure, drops, failure, is_shutdown, reason
from ottla.app.large_values import LargeValues
from ottla.app.monitoring.handler_state import HandlerState
from ottla.app.replies import FAILURE, ReplyAddress
from ottla.app.subscriptions import Filter, HandlerSubscription
from ottla.app.value_publisher import ValuePublisher
from ottla.client.claim_checks.claim_check import has_claim_check
from ottla.client.tracing.context import tracing
from ottla.errors import OttlaError
from ottla.records.record import Record
from ottla.retries.core.actions import HandlerCall
from ottla.retries.core.dead_letter_records import FailureReason
from ottla.retries.core.expiry import expires_at_ms
from ottla.retries.dispatcher import Dispatcher
from ottla.retries.ports import RecordGoneError

log = logging.getLogger("ottla")

Next = Callable[[Any], Awaitable[Any]]
Middleware = Callable[[Any, Next], Awaitable[Any]]
"""Gets the message and the next function; for a batch handler, the list of messages."""


class Route:
    """Calls the first handler of a topic that accepts a record, through the middleware, and reports the result to the
    dispatcher.
    """

    def __init__(
        self,
        topic: str,
        subscriptions: Sequence[HandlerSubscription],
        middleware: Sequence[Middleware],
        publisher: ValuePublisher,
        commits: CommitSchedule,
        lease: PartitionLease,
        state: HandlerState,
        large_values: LargeValues,
    ) -> None:
        """The topic must have at least one subscription."""
        self.topic = topic
        self.lease = lease
        self.counts = state.counts
        self.limiter = state.limiter
        self.large_values = large_values
        self._state = state
        self._subscriptions = subscriptions
        self._unfiltered = subscriptions[0] if subscriptions[0].filter is None else None
        self.settings = subscriptions[0].settings
        """The settings, which all handlers of the topic share."""
        self._publisher = publisher
        self._commits = commits
        self._dispatcher: Dispatcher | None = None
        self._requests: dict[int, ReplyAddress] = {}
        """The running records that want a reply, by offset."""
        self._unmatched: set[int] = set()
        """The offsets of running records that no filter accepts."""
        self._called: set[int] = set()
        """The offsets of running records that have reached their handler. Only a rate limit needs them."""
        self._when_called = self._called.add if self.settings.limits.interval_ms else None
        self._keys_without_handler: set[bytes] = set()
        """The keys of pending retries whose handler was removed."""
        self._middleware = middleware
        self._call = self.wrap(self._handle)

    def wrap(self, call: Next) -> Next:
        """Return the function with the middleware around it."""
        for middleware in reversed(self._middleware):
            call = _Around(middleware, call)
        return call

    @property
    def batch_handler(self) -> BatchHandler | None:
        """The topic's batch handler, if it has one."""
        handler = self._subscriptions[0].handler
        return handler if isinstance(handler, BatchHandler) else None

    async def call(self, dispatcher: Dispatcher, run: HandlerCall) -> bool:
        """Process a record and report the result. Returns whether that counts towards the handler's rate limit."""
        record = dispatcher.buffered_record(run.offset) or await read(dispatcher, run)
        if record is None or (record.headers and self.withhold(dispatcher, record, run)):
            return False
        self._dispatcher = dispatcher
        message = as_message(record, dispatcher, run.attempt)
        step = self.settings.step
        if step is not None:
            message = message._replace(attempt=step.number + 1, main_topic=step.topic if step.number else "")
        running, counts = self.lease.running, self.counts
        running[run.offset] = message
        if run.attempt > 1:
            counts.retried += 1
        began_ns = perf_counter_ns()
        try:
            if record.headers or tracing.spans is not None:
                with tracing.processing(dispatcher.source.group, [message]):
                    if has_claim_check(message):
                        await self.large_values.call(self._call, message)
                    else:
                        await self._call(message)
            else:
                await self._call(message)
        except UnacknowledgedError:
            dispatcher.on_cancel(run.offset)
        except BaseException as error:
            if is_shutdown(error):
                self.cancelled(dispatcher, [message])
                raise
            await self._reply_failure(run.offset, self.failed(dispatcher, message, error))
        else:
            if run.offset in self._unmatched:
                self._without_handler(dispatcher, run, message)
            else:
                self.succeeded(dispatcher, run.offset)
        finally:
            del running[run.offset]
            is_counted = run.offset in self._called
            if is_counted or self._requests or self._unmatched:
                self._called.discard(run.offset)
                self._requests.pop(run.offset, None)
                self._unmatched.discard(run.offset)
            counts.called(perf_counter_ns() - began_ns)
        return is_counted

    def withhold(self, dispatcher: Dispatcher, record: Record, run: HandlerCall) -> bool:
        """Finish a record without its handler if it has expired or is a placeholder. Returns whether it did."""
        if dispatcher.give_up_placeholder(record):
            return True
        if not dispatcher.expire(record, run):
            return False
        self.counts.expired += 1
        self._commits.finished()
        return True

    def _without_handler(self, dispatcher: Dispatcher, run: HandlerCall, message: Message) -> None:
        """Skip a record that no filter accepts. If it was waiting for a handler, make it a dead letter instead."""
        place, key = run.place, message.key
        has_failed = message.attempt > 1 and not (run.attempt > 1 and dispatcher.has_waited_only_for_store(run.offset))
        if has_failed or (place and (place.among_dead_letters or key in self._keys_without_handler)):
            if key is not None and place:
                self._keys_without_handler.add(key)
            self.failed(dispatcher, message, DeadLetter("it waited for a retry, and no handler accepts it any more"))
        elif not self.lease.has_ended:
            # As a success, it ends a pause of the topic; each handler has its own `HandlerHealth`.
            dispatcher.on_success(run.offset)
            self.counts.filtered += 1
            self._commits.finished()

    async def _reply_failure(self, offset: int, why: FailureReason | None) -> None:
        """Tell the caller if a record is a request that has failed finally."""
        address = self._requests.get(offset)
        if address is None or why is None:
            return
        try:
            await address.send(self._publisher, None, (FAILURE, str(why).encode()))
        except (DeadLetter, OttlaError) as error:
            log.warning("the caller of a failed request to %s is not told: %s", self.topic, error)

    def cancelled(self, dispatcher: Dispatcher, messages: Sequence[Message]) -> None:
        """Report records whose handler was cancelled."""
        for message in messages:
            self.lease.cancelled[message.offset] = message
            dispatcher.on_cancel(message.offset)

    def succeeded(self, dispatcher: Dispatcher, offset: int) -> None:
        """Report a processed record."""
        if self.lease.has_ended:
            return
        dispatcher.on_success(offset)
        self.counts.processed += 1
        self._commits.finished()

    def batch_succeeded(self, dispatcher: Dispatcher, offsets: range) -> None:
        """Report that all records of `Dispatcher.begin_batch` were processed."""
        if not self.lease.has_ended:
            dispatcher.on_batch_success(offsets)
            self.counts.processed += len(offsets)
            self._commits.finished(len(offsets))

    def failed(
        self, dispatcher: Dispatcher, message: Message, error: BaseException, *, in_batch: bool = False
    ) -> FailureReason | None:
        """Report an exception, and log it. Returns its description if the record gets no further attempt.

        Args:
            in_batch: Another record of the call may have caused it.
        """
        if self.lease.has_ended:
            return None
        if drops(error) and not in_batch:
            self.succeeded(dispatcher, message.offset)
            return None
        self.counts.failed += 1
        meaning = (batch_failure if in_batch else failure)(error, self.settings.retry)
        why = reason(error, non_retryable=meaning.non_retryable or meaning.undecodable)
        if not meaning.non_retryable and dispatcher.end_if_done(message.offset):
            text = "the record at %d has failed with %s, and is not retried, because it was purged"
            dispatcher.limited_log.write(logging.WARNING, text, message.offset, why)
            return None
        next_ms = dispatcher.on_failure(
            message.offset, why, meaning._replace(expires_ms=expires_at_ms(message.headers))
        )
        self._state.failures.failed(message, error, why, next_ms, is_outage=dispatcher.state.is_outage)
        step = self.settings.step
        return why if next_ms is None and (step is None or step.is_last(why)) else None

    def _await_acknowledgment(self, message: Message) -> None:
        assert self._dispatcher is not None, "called by `call`"
        self._dispatcher.await_acknowledgment(message.offset)

    async def _handle(self, message: Message) -> Any:
        chosen = self._unfiltered or self._choose(message)
        if chosen is None:
            self._unmatched.add(message.offset)
            return None
        assert isinstance(chosen.handler, Handler)
        address = chosen.reply_topics and ReplyAddress.of(message, chosen.reply_topics)
        if address:
            self._requests[message.offset] = address
        dropped: list[Drop] = []
        result = await chosen.handler.call(message, self._await_acknowledgment, self._when_called, dropped)
        if result is not None and chosen.result_topic:
            await self._publisher.publish(chosen.result_topic, result, message.key)
        if address and not dropped:
            await address.send(self._publisher, result)
        return result

    def _choose(self, message: Message) -> HandlerSubscription | None:
        assert self._dispatcher is not None, "called by `call`"
        for number, subscription in enumerate(self._subscriptions):
            if subscription.filter is None or _accepts(subscription.filter, message):
                self._dispatcher.on_handler_chosen(message.offset, number)
                return subscription
        return None


def _accepts(accepts: Filter, message: Message) -> bool:
    """Call a filter. Raises AppError if it wraps an async function, whose coroutine would accept every record."""
    result: object = accepts(message)
    if result and result is not True and inspect.isawaitable(result):
        if inspect.iscoroutine(result):
            result.close()
        raise AppError(f"the filter {accepts!r} has returned {result!r}: use a function that returns True or False")
    return bool(result)


class _Around:
    """A middleware with the function that it wraps."""

    def __init__(self, middleware: Middleware, inner: Next) -> None:
        self._middleware = middleware
        self._inner = inner

    def __call__(self, message: Any) -> Awaitable[Any]:
        return self._middleware(message, self._inner)


async def read(dispatcher: Dispatcher, run: HandlerCall) -> Record | None:
    """Read the record of a call. If it was deleted, complete the call and return None."""
    record = dispatcher.buffered_record(run.offset)
    if record is not None:
        return record
    try:
        return await dispatcher.fetch(run.offset)
    except RecordGoneError as error:
        log.error("%s: the record at %d was waiting for a retry and is lost: %s", dispatcher.source, run.offset, error)
        dispatcher.on_success(run.offset)
        return None


def as_message(record: Record, dispatcher: Dispatcher, attempt: int) -> Message:
    """Convert a record to a message."""
    offset, timestamp_ms, key, value, headers = record
    _, topic, partition = dispatcher.source
    # This is what Message(...) does, in a third of the time.
    return tuple.__new__(
        Message, (topic, partition, offset, key, value, headers, timestamp_ms, attempt, dispatcher.topic_id, "")
    )
