"""The blocking version of `ottla.Transaction`."""

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from datetime import datetime
from types import TracebackType
from typing import Self

from ottla.client.batches import RecordMetadata
from ottla.client.blocking.background_loop import background
from ottla.client.blocking.handover import Handover
from ottla.client.transactions.transaction import Transaction as AsyncTransaction
from ottla.client.transactions.transaction import check_send
from ottla.common.durations import Duration
from ottla.records.record import Header

SendRecord = Callable[
    [str, bytes | None, bytes | None, int | None, Sequence[Header], int | None], Future[RecordMetadata]
]


class Transaction:
    """The result of `Producer.transaction`. The end of its `with` block commits; an exception aborts."""

    def __init__(self, transaction: AsyncTransaction, records: Handover, send: SendRecord) -> None:
        self._transaction = transaction
        self._records = records
        self._send = send
        self._is_open = False
        self._active_sends = 0
        self._changed = threading.Condition()

    def __enter__(self) -> Self:
        background.run_blocking(self._transaction.__aenter__())
        self._is_open = True
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        with self._changed:
            self._is_open = False
            # The record of another thread must not join the next transaction.
            self._changed.wait_for(lambda: not self._active_sends)
        background.run_blocking(self._end(error))

    async def _end(self, error: BaseException | None) -> None:
        refusal = self._records.hand_over_all()
        await self._transaction.__aexit__(None, refusal if error is None else error, None)
        if error is None and refusal is not None:
            raise refusal

    def send(
        self,
        topic: str,
        value: bytes | None,
        *,
        key: bytes | None = None,
        partition: int | None = None,
        headers: Sequence[Header] = (),
        timestamp_ms: int | None = None,
        deliver_at: datetime | None = None,
        delay: Duration | None = None,
    ) -> Future[RecordMetadata]:
        """Queue a record, from any thread; see `ottla.Transaction.send`."""
        with self._changed:
            check_send(topic, deliver_at, delay, is_open=self._is_open)
            self._active_sends += 1
        try:
            return self._send(topic, key, value, partition, headers, timestamp_ms)
        finally:
            with self._changed:
                self._active_sends -= 1
                self._changed.notify()
