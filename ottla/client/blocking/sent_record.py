"""The result of `ottla.sync.Producer.send`: a concurrent.futures.Future that is cheap until it is used."""

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from typing import Any

from ottla.client.batches import Batch, Delivery, RecordMetadata
from ottla.client.delayed.due import DeliveryTime
from ottla.client.unreported_failures import UnreportedFailures
from ottla.records.record import Header

Arguments = tuple[str, int, bytes | None, bytes | None, int | None, Sequence[Header], int | None, DeliveryTime | None]
"""Those of `Producer.send_now`."""


class PendingFutures:
    """The futures in use, by the batch that determines their outcome. `lock` guards them; no callback of the program
    runs while it is held.
    """

    def __init__(self, lock: threading.RLock, unreported: UnreportedFailures, hurry: Callable[[], None]) -> None:
        self.lock = lock
        self.hurry = hurry
        """Has the queued records passed on at once, because the program may be about to wait for one."""
        self.unreported = unreported
        self._waiting: dict[Batch, list[SentRecord]] = {}

    def add(self, record: SentRecord, batch: Batch) -> None:
        """Register a future that waits for a batch. Requires `lock`."""
        self._waiting.setdefault(batch, []).append(record)

    def settle(self, batch: Batch) -> None:
        """Complete the futures that wait for a batch."""
        with self.lock:
            waiting = self._waiting.pop(batch, ())
        for record in waiting:
            record.settle()


class SentRecord(Future[RecordMetadata]):
    """The future of one record.

    A Future takes 1.6 KB and a lock, and most are never used. So this object becomes a full Future only on first
    access.
    """

    __slots__ = ("_delivery", "_error", "_is_initialized", "_is_taken", "_pending", "arguments")

    def __init__(self, home: PendingFutures, arguments: Arguments) -> None:
        self.arguments: Arguments | None = arguments
        """Internal: the record while it is queued. A pair of both would be more work for the garbage collector."""
        self._pending = home
        self._is_initialized = self._is_taken = False
        self._delivery: Delivery | None = None
        self._error: Exception | None = None

    def __getattr__(self, name: str) -> Any:
        """Create the attributes of a Future on first access."""
        with self._pending.lock:
            if not self._is_initialized:
                future: Future[RecordMetadata] = Future()
                if self._is_taken:
                    future.set_running_or_notify_cancel()
                    self._find_outcome(future)
                else:
                    self._pending.hurry()
                # Create all attributes at once: another thread that found only some of them would use an incomplete
                # Future.
                vars(self).update(vars(future))
                self._is_initialized = True
        return object.__getattribute__(self, name)

    def __del__(self) -> None:
        """Report the error of a record that was not sent. `Delivery` reports those of sent records."""
        if self._error is not None and not self._is_initialized:
            self._pending.unreported.add(1, self._error)

    def take_from_queue(self) -> bool:
        """Remove it from the queue. Return false if it was cancelled."""
        with self._pending.lock:
            self._is_taken = True
            is_initialized = self._is_initialized
        # Do not hold the lock here: concurrent.futures.wait holds the locks of some futures while it accesses others.
        return not is_initialized or self.set_running_or_notify_cancel()

    def sent(self, delivery: Delivery) -> None:
        """Connect it to the producer's delivery."""
        with self._pending.lock:
            self._delivery = delivery
            if self._is_initialized:
                self._pending.add(self, delivery.batch)

    def refused(self, error: Exception) -> None:
        """Complete it with an error, because the record was not sent."""
        with self._pending.lock:
            self._error = error
            # From here on, the first access sets the outcome.
            was_initialized = self._is_initialized
        if was_initialized:
            self.settle()

    def settle(self) -> None:
        """Set the known outcome."""
        self._complete_future(self)

    def _complete_future(self, future: Future[RecordMetadata]) -> None:
        error: BaseException | None = self._error
        if self._delivery is not None:
            error = self._delivery.exception()
        if error is not None:
            future.set_exception(error)
        else:
            assert self._delivery is not None
            future.set_result(self._delivery.result())

    def _find_outcome(self, future: Future[RecordMetadata]) -> None:
        if self._error is not None or (self._delivery is not None and self._delivery.done()):
            self._complete_future(future)
        elif self._delivery is not None:
            self._pending.add(self, self._delivery.batch)
