"""Tells whether a handler works for other keys, and when so many keys fail that it pauses."""

from collections.abc import Hashable

from ottla.retries.core.policy import Retry
from ottla.retries.core.process_calls import ProcessCalls

FAILING_KEYS = 10
"""When this many different keys have failed without a success in between, it is an outage."""
FAILING_KEYS_MAX = 1000
"""Further failing keys are not remembered."""


class HandlerHealth:
    """The recent outcomes of one handler, on all partitions of a process."""

    def __init__(self, retry: Retry, process: ProcessCalls | None = None, filtered: int = 0) -> None:
        """The partitions of `process` are woken when an outage ends. If filters choose among the topic's handlers,
        `filtered` is their number.
        """
        self.by_handler = [HandlerHealth(retry) for _ in range(filtered)]
        """With filters, the outcomes of each handler alone decide whether its records are given up. This object then
        has the outcomes of all records, and decides whether the partitions pause.
        """
        self._detects_outages = retry.outage_timeout_ms > 0
        self._process = process
        self._failing: set[Hashable] = set()  # The keys that have failed since the last success, and are not given up.
        self.successes = 0
        self._success_ms = -1
        """When the latest successful call began."""
        self.is_outage = False
        """True while `_failing` has FAILING_KEYS keys. Each partition then handles one record at a time."""
        self.given_up = 0
        """How many records were written to the dead letters."""

    @property
    def has_outage(self) -> bool:
        """Whether it is an outage for all records, or for those of one handler."""
        return self.is_outage or any(handler.is_outage for handler in self.by_handler)

    def on_success(self, began_ms: int) -> None:
        """Record that a call has returned that began at this time. This ends an outage."""
        self.successes += 1
        self._success_ms = max(self._success_ms, began_ms)
        if self._failing:
            self._failing.clear()
            self._update_outage()

    def on_failure(self, key: Hashable) -> None:
        """Record that a call has raised an exception."""
        if self._detects_outages and len(self._failing) < FAILING_KEYS_MAX:
            self._failing.add(key)
            self._update_outage()

    def forget(self, key: Hashable) -> None:
        """Record that the failing record of a key was given up, so that it is no sign of an outage any more."""
        self._failing.discard(key)
        self._update_outage()
        for handler in self.by_handler:
            handler.forget(key)

    def has_succeeded_since(self, since_ms: int, successes: int) -> bool:
        """Return whether a call that began since then has succeeded. Always True with `outage_timeout="0s"`.

        Args:
            successes: Their number at that time, which orders the events of one millisecond.
        """
        return not self._detects_outages or (self._success_ms >= since_ms and self.successes > successes)

    def _update_outage(self) -> None:
        was_outage, self.is_outage = self.is_outage, len(self._failing) >= FAILING_KEYS
        if was_outage and not self.is_outage and self._process is not None:
            self._process.wake()
