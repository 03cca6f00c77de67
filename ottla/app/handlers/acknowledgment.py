"""Manual acknowledgement of records."""

import asyncio
import threading

from ottla.app.handlers.errors import RetryLater
from ottla.common.durations import Duration


class Acknowledgment:
    """Settles a record, also after its handler has returned: `ack` completes it, `nack` requests a retry. Only the
    first call counts. Both may be called in any thread.

    Later records with the same key wait until the record is settled.
    """

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._thread = threading.get_ident()
        self._outcome: asyncio.Future[Exception | None] = self._loop.create_future()

    def ack(self) -> None:
        """Complete the record."""
        self._settle(None)

    def nack(self, after: Duration | None = None) -> None:
        """Retry the record, as if the handler had raised `RetryLater(after)`.

        Args:
            after: The delay; by default the backoff of the handler's `Retry`.

        Raises:
            DurationError: The delay is invalid.
        """
        self._settle(RetryLater(after))

    @property
    def is_settled(self) -> bool:
        """Whether `ack` or `nack` was called."""
        return self._outcome.done()

    async def settled(self) -> Exception | None:
        """Wait for `ack` or `nack`. Return None after `ack`, the error after `nack`."""
        return await self._outcome

    def _settle(self, outcome: Exception | None) -> None:
        if threading.get_ident() == self._thread:
            self._set(outcome)
        else:
            self._loop.call_soon_threadsafe(self._set, outcome)

    def _set(self, outcome: Exception | None) -> None:
        if not self._outcome.done():
            self._outcome.set_result(outcome)
