"""Sends the records of producers that are still open when the program ends.

The thread of the blocking clients is a daemon, so it still runs at exit. An event loop that the program has left
open runs once more. `asyncio.run` closes its loop, so there the producer acts earlier: see `Background`.
"""

import asyncio
import atexit
import os
import sys
from concurrent import futures
from contextlib import suppress
from weakref import WeakKeyDictionary

from ottla.client.batches import Batch
from ottla.client.delayed.sender import DelayedSender
from ottla.client.errors import UnknownOutcomeError
from ottla.client.sender import Sender
from ottla.client.unreported_failures import UnreportedFailures
from ottla.common.callbacks import Callbacks
from ottla.common.clock import real_time
from ottla.common.wording import counted

EXIT_S = 10.0
"""How long the end of a program waits for all its producers together. It outlasts a failover."""
_REPORT_S = 1.0


class LastRecords:
    """The pending records of a producer that the program has not stopped."""

    def __init__(
        self, sender: Sender, delayed: DelayedSender, unreported: UnreportedFailures, settled: asyncio.Event
    ) -> None:
        """`settled` is set whenever a batch has got its outcome."""
        self._senders = sender, delayed
        self._unreported = unreported
        self._settled = settled
        self.before_sending: Callbacks[()] = Callbacks()
        """Lets the blocking producer pass on the records that it still holds."""

    async def send(self, timeout_s: float) -> None:
        """Wait for the records, and count on standard error those that fail or take longer."""
        self.before_sending.run()
        pending, (count, cause) = self._pending(), self._unreported.take_over()
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    while not all(sender.idle for sender in self._senders):
                        self._settled.clear()
                        await self._settled.wait()
        finally:
            reason = self._senders[0].trouble or "no answer"
            for sender in self._senders:
                sender.abandon(UnknownOutcomeError(f"no acknowledgement within {timeout_s:.0f} s: {reason}"))
            failed = [batch for batch in pending if batch.error is not None]
            _report(count + sum(pending[batch] for batch in failed), cause or (failed and failed[0].error))

    def report_unsent(self) -> None:
        """Count the records on standard error, because no event loop can send them any more."""
        count, cause = self._unreported.take_over()
        _report(count + sum(self._pending().values()), cause or "the event loop is closed or blocked")

    def _pending(self) -> dict[Batch, int]:
        """Return the batches without an outcome, and their numbers of records."""
        return {batch: batch.count for sender in self._senders for batch in sender.batches if not batch.done.done()}


def _report(count: int, cause: object) -> None:
    """Count lost records on standard error, whatever the program's logging does with messages."""
    # Python without a console, such as pythonw.exe, has no standard error.
    if count and sys.stderr is not None:
        sys.stderr.write(
            f"ottla: {counted(count, 'record was', 'records were')} not acknowledged when the program ended without "
            f"closing its producer, and may be lost: {cause}. Use `with`, or close the producer, to wait longer and "
            "get an exception\n"
        )
        sys.stderr.flush()


class _OpenProducers:
    """The producers of this process, with their event loops."""

    def __init__(self) -> None:
        self._loops = WeakKeyDictionary[LastRecords, asyncio.AbstractEventLoop]()
        self._register()

    def _register(self) -> None:
        """Have the end of this process send. A child of `multiprocessing` clears the handlers that it inherits."""
        self._process_id = os.getpid()
        # Handlers run in reverse order, so those that the program registers later can still close their producers.
        atexit.register(self.send_last_records)

    def add(self, producer: LastRecords) -> None:
        """Call this in the producer's event loop."""
        self._loops[producer] = asyncio.get_running_loop()
        if self._process_id != os.getpid():
            self._register()

    def discard(self, producer: LastRecords) -> None:
        """Forget a producer that has stopped."""
        self._loops.pop(producer, None)

    def send_last_records(self) -> None:
        """Return within about EXIT_S. The producers stay open, because later exit handlers may use them."""
        if self._process_id != os.getpid():
            # After a fork, the records are the parent's.
            return
        deadline_s, running = real_time.monotonic() + EXIT_S, {}
        for producer, loop in list(self._loops.items()):
            left_s = max(deadline_s - real_time.monotonic(), 0)
            if loop.is_running():
                running[asyncio.run_coroutine_threadsafe(producer.send(left_s), loop)] = producer
            elif loop.is_closed():
                producer.report_unsent()
            else:
                loop.run_until_complete(producer.send(left_s))
        for blocked in futures.wait(running, max(deadline_s - real_time.monotonic(), 0) + _REPORT_S).not_done:
            running[blocked].report_unsent()


open_producers = _OpenProducers()
