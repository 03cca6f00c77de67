"""Calls a batch handler."""

import asyncio
from collections.abc import Sequence
from functools import partial
from time import perf_counter_ns

from ottla.app.handlers.batch_handler import BatchHandler, Untried, WholeBatchError
from ottla.app.handlers.cancellation import clear_cancellation
from ottla.app.handlers.message import Message
from ottla.app.route import Route, as_message, read
from ottla.app.task_executor import TaskExecutor
from ottla.client.tracing.context import tracing
from ottla.retries.core.actions import HandlerCall
from ottla.retries.dispatcher import Dispatcher

LINGER_S = 0.05
"""How long an incomplete batch waits for more records."""


class BatchExecutor(TaskExecutor):
    """Processes the records of a dispatcher in batches, one at a time, between `wake` and `drain`.

    A record that has failed before is processed alone, so that it does not make others fail again.
    """

    def __init__(self, dispatcher: Dispatcher, route: Route, handler: BatchHandler) -> None:
        """The route must have a single handler."""
        self._dispatcher = dispatcher
        self._route = route
        self._handler = partial(handler.call, wrap=route.wrap)
        self._max_batch_size = route.settings.batch
        self._alone: HandlerCall | None = None
        super().__init__()

    async def drain(self, max_wait_s: float) -> None:
        """Start no more batches, and cancel a handler that does not finish in time."""
        await super().drain(max_wait_s)
        alone, self._alone = self._alone, None
        if alone is not None:
            self._dispatcher.on_cancel(alone.offset)

    async def work(self) -> None:
        """Process batches."""
        while not self.closed:
            if self._dispatcher.next_batch_size:
                await self._handle_first_attempts()
                continue
            calls = self._take_batch()
            if not calls:
                self.woken.clear()
                await self.woken.wait()
                continue
            self.busy = 1
            try:
                if len(calls) < self._max_batch_size and self._alone is None and calls[0].attempt == 1:
                    await asyncio.sleep(LINGER_S)
                    self._fill(calls)
                await self._handle(sorted(calls, key=_offset))
            finally:
                self.busy = 0

    async def _handle_first_attempts(self) -> None:
        """Process the next batch while no record of the partition has failed."""
        dispatcher = self._dispatcher
        self.busy = 1
        try:
            # A handler that never waits must not block the event loop for many batches.
            await asyncio.sleep(LINGER_S if dispatcher.next_batch_size < self._max_batch_size else 0)
            offsets, records = dispatcher.begin_batch(), dispatcher.buffered.by_offset
            batch, withhold = [records[offset] for offset in offsets], self._route.withhold
            messages = [
                as_message(record, dispatcher, 1)
                for record in batch
                if not (record.headers and withhold(dispatcher, record, HandlerCall(record.offset, 1, None)))
            ]
            errors = await self._call(messages)
            if errors or len(messages) < len(offsets):
                self._report_results(messages, errors)
            else:
                self._route.batch_succeeded(dispatcher, offsets)
        finally:
            self.busy = 0

    def _take_batch(self) -> list[HandlerCall]:
        first, self._alone = self._alone or self._dispatcher.begin_call(), None
        if first is None:
            return []
        calls = [first]
        if first.attempt == 1:
            self._fill(calls)
        return calls

    def _fill(self, calls: list[HandlerCall]) -> None:
        """Add first attempts to a batch, until a record is due that has failed before."""
        while len(calls) < self._max_batch_size and (call := self._dispatcher.begin_call()) is not None:
            if call.attempt > 1:
                self._alone = call
                return
            calls.append(call)

    async def _handle(self, calls: Sequence[HandlerCall]) -> None:
        dispatcher = self._dispatcher
        messages = []
        for call in calls:
            record = dispatcher.buffered_record(call.offset) or await read(dispatcher, call)
            if record is not None and not self._route.withhold(dispatcher, record, call):
                messages.append(as_message(record, dispatcher, call.attempt))
        self._report_results(messages, await self._call(messages))

    async def _call(self, messages: Sequence[Message]) -> Sequence[BaseException | None]:
        """Call the handler. Returns the error of each message, or nothing if all have succeeded."""
        if not messages:
            return ()
        dispatcher, running, counts = self._dispatcher, self._route.lease.running, self._route.counts
        running.update({message.offset: message for message in messages})
        if messages[0].attempt > 1:
            # It is tried alone.
            counts.retried += 1
        began_ns = perf_counter_ns()
        try:
            with tracing.processing(dispatcher.source.group, messages) as failed:
                errors = await self._route.large_values.call_batch(self._handler, messages)
                failed += [_original(error) for error in errors if error is not None]
            await clear_cancellation()
        except BaseException:
            self._route.cancelled(dispatcher, messages)
            raise
        finally:
            for message in messages:
                del running[message.offset]
            counts.called(perf_counter_ns() - began_ns)
        return errors

    def _report_results(self, messages: Sequence[Message], errors: Sequence[BaseException | None]) -> None:
        """Report the results. After the first failure of a key, its later records are retried, too, to keep their
        order.
        """
        if not errors:
            for message in messages:
                self._route.succeeded(self._dispatcher, message.offset)
            return
        broken: set[bytes | None] = set()
        followers = set()
        for message, error in zip(messages, errors, strict=True):
            if message.key in broken:
                followers.add(message.offset)
                self._dispatcher.on_cancel(message.offset)
            elif error is not None and message.key is not None:
                broken.add(message.key)
        for message, error in zip(messages, errors, strict=True):
            if message.offset in followers:
                continue
            if error is None:
                self._route.succeeded(self._dispatcher, message.offset)
            elif isinstance(error, Untried):
                self._dispatcher.on_cancel(message.offset)
            else:
                self._route.failed(
                    self._dispatcher, message, _original(error), in_batch=isinstance(error, WholeBatchError)
                )


def _original(error: BaseException) -> BaseException:
    return error.error if isinstance(error, WholeBatchError) else error


def _offset(call: HandlerCall) -> int:
    return call.offset
