"""Reports failed deliveries that the program does not await."""

import logging

from ottla.client.errors import UndeliveredError
from ottla.common.wording import counted

log = logging.getLogger("ottla")


class UnreportedFailures:
    """Counts failures for `flush`, and logs the first, tenth, hundredth and so on, because few programs call flush."""

    def __init__(self) -> None:
        self._count = 0
        self._first: Exception | None = None
        self._next_line = 1
        self._has_ended = False

    def add(self, count: int, error: Exception) -> None:
        """Count failed records that nobody awaits."""
        if self._has_ended:
            return
        self._count += count
        self._first = self._first or error
        if self._count >= self._next_line:
            self._next_line = 10 * self._count
            log.error("%s", self._message())

    def raise_failures(self) -> None:
        """Raise UndeliveredError if there were failures since the last call."""
        if self._count:
            error, cause = UndeliveredError(self._message()), self._first
            self._count, self._first, self._next_line = 0, None, 1
            raise error from cause

    def take_over(self) -> tuple[int, Exception | None]:
        """Stop reporting, and return the number of failures that were not raised, with the first error."""
        failures = (0, None) if self._has_ended else (self._count, self._first)
        self.end()
        return failures

    def end(self) -> None:
        """Stop reporting, because the program knows about the failure."""
        self._has_ended = True

    def _message(self) -> str:
        records = counted(self._count, "record was", "records were")
        return f"{records} not delivered, and the futures of `send` were not awaited; the first error: {self._first}"
