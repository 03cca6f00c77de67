"""Distinguishes an outage from failing records, by the keys that a handler has tried recently."""

from collections import OrderedDict
from collections.abc import Hashable
from typing import NamedTuple

from ottla.retries.core.policy import Retry
from ottla.retries.core.process_calls import ProcessCalls

KEYS = 50
"""The number of most recently tried keys that are considered."""
FAILING_KEYS = 10
"""When this many keys have failed without a success in between, it is an outage, even if no record is out of attempts
yet.
"""
OUTAGE_PAUSE_MS = 1000
"""Replaces a backoff of 0 during an outage, in which attempts are unlimited."""


class Outcome(NamedTuple):
    """The last result of a key."""

    began_ms: int
    succeeded: bool


class HandlerHealth:
    """The recent outcomes of one handler, on all partitions of a process.

    During an outage few records are tried: one at a time until one succeeds, then one more after each success.
    """

    def __init__(self, retry: Retry, process: ProcessCalls | None = None, filtered: int = 0) -> None:
        """process: whose partitions are woken when more records may be tried than before. filtered: the number of the
        topic's handlers, if filters choose among them.
        """
        self.by_handler = [HandlerHealth(retry) for _ in range(filtered)]
        """With filters, the outcomes of each handler alone decide whether its records are given up. This object then
        has the outcomes of all records, and decides whether the partitions pause.
        """
        self._backoff = retry.backoff
        self._timeout_ms = retry.outage_timeout_ms
        self._process = process
        self._last: OrderedDict[Hashable, Outcome] = OrderedDict()
        self._failing = 0
        self._successes_wanted = 0
        self._failed_in_a_row: set[Hashable] = set()
        self._probes = 0
        self._outage_ms = 0
        self._given_up_ms = 0
        self.is_outage = False
        self.successes = 0
        """How many records have succeeded since the last failure in this outage."""
        self.given_up = 0
        """How many records were written to the dead letters."""

    @property
    def has_outage(self) -> bool:
        """Whether it is an outage for all records, or for those of one handler."""
        return self.is_outage or any(each.is_outage for each in self.by_handler)

    @property
    def needs_successes(self) -> bool:
        """Whether another success changes anything: not while all recent keys have succeeded."""
        return self.is_outage or self._failing > 0 or self._successes_wanted > 0 or len(self._last) < KEYS

    def postponed(self) -> None:
        """Note that a handler has asked for a later attempt. This is no failure, but it may be the record's last."""
        self._successes_wanted = KEYS

    def succeeded(self, key: Hashable, began_ms: int) -> None:
        """Note that a call has returned that began at this time."""
        self._record_outcome(key, Outcome(began_ms, succeeded=True))
        self._failed_in_a_row.clear()
        self._successes_wanted -= 1
        if self.is_outage:
            self._probes = 0
            self.successes += 1
            since = [each.succeeded for each in self._last.values() if each.began_ms >= self._outage_ms]
            self.is_outage = 2 * sum(since) < len(since)
            if self._process is not None:
                self._process.wake()

    def failed(self, key: Hashable, began_ms: int, now_ms: int) -> None:
        """Note that a call has raised an exception."""
        if not self._timeout_ms:
            return
        self._record_outcome(key, Outcome(began_ms, succeeded=False))
        self._failed_in_a_row.add(key)
        self._probes += 1
        self.successes = 0
        if self.is_general:
            self.begin_outage(now_ms)

    def begin_outage(self, now_ms: int) -> None:
        """Assume an outage from now on, until most of the keys that are tried succeed."""
        if not self.is_outage:
            self.is_outage, self._outage_ms = True, now_ms
            self._probes, self.successes = 1, 0

    def end_outage(self) -> None:
        """Stop assuming an outage, because the record that suggested it was given up."""
        self.is_outage = False

    @property
    def is_general(self) -> bool:
        """Whether so many keys have failed that no others are needed to recognise an outage."""
        return len(self._failed_in_a_row) >= FAILING_KEYS

    @property
    def pause_ms(self) -> int:
        """During an outage: how long a partition waits after a failure."""
        return self._backoff.after(self._probes) or OUTAGE_PAUSE_MS

    def others_succeed(self, key: Hashable, since_ms: int) -> bool | None:
        """Return whether most other keys that were tried since then have succeeded; None if none was tried."""
        if not self._timeout_ms:
            return True
        others = [each.succeeded for name, each in self._last.items() if name != key and each.began_ms >= since_ms]
        return 2 * sum(others) > len(others) if others else None

    def is_too_long(self, since_ms: int, now_ms: int) -> bool:
        """Return whether a record that has failed since then is given up although it is an outage.

        The limit then starts again for the other records, so that a long outage does not discard the whole backlog.
        """
        if now_ms - max(since_ms, self._given_up_ms) < self._timeout_ms:
            return False
        self._given_up_ms = now_ms
        return True

    def _record_outcome(self, key: Hashable, outcome: Outcome) -> None:
        before = self._last.pop(key, None)
        self._failing += (not outcome.succeeded) - (before is not None and not before.succeeded)
        self._last[key] = outcome
        if len(self._last) > KEYS:
            self._failing -= not self._last.popitem(last=False)[1].succeeded
