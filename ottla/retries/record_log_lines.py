"""Log lines about single records, limited in number."""

import logging

from ottla.retries.core.dead_letter_records import EXPIRED, FailureReason
from ottla.retries.ports import DueClock

log = logging.getLogger("ottla")

LINES_MAX = 20
EVERY_MS = 60_000


class RecordLogLines:
    """Writes the first lines of each minute, then how many were left out."""

    def __init__(self, about: object, clock: DueClock, *, in_app: bool) -> None:
        """Each line begins with `about`. `in_app` is False on a node, whose clients must not fill its log."""
        self._in_app = in_app
        self._about = about
        self._clock = clock
        self._began_ms = 0  # When the first of the `_written` lines came.
        self._written = 0  # The lines of this minute, including those that were left out.

    def write(self, level: int, text: str, *details: object) -> None:
        """Write a line, unless the limit is reached. text, details: as for `logging`."""
        self.report_omitted(is_last=False)
        if not self._written:
            self._began_ms = self._clock.now_ms()
        self._written += 1
        if self._written <= LINES_MAX:
            log.log(level, "%s: " + text, self._about, *details)

    def write_given_up(self, offset: int, attempts: int, reason: FailureReason) -> None:
        """Write that a record is given up. An app never leaves this line out, unless it has logged an exception."""
        text = "the record at %d is given up after %d attempts: %s"
        if not self._in_app:
            # A client's message may quote the record, which does not belong in a node's log.
            self.write(logging.ERROR, text, offset, attempts, reason.exception or reason.message)
        elif reason == EXPIRED or not reason.exception:
            log.log(logging.ERROR, "%s: " + text, self._about, offset, attempts, reason)

    def report_omitted(self, *, is_last: bool) -> None:
        """Write how many lines were left out, if their minute is over.

        Args:
            is_last: Do not wait for that.
        """
        if is_last or self._clock.now_ms() - self._began_ms >= EVERY_MS:
            if self._written > LINES_MAX:
                log.warning("%s: %d more such lines were left out", self._about, self._written - LINES_MAX)
            self._written = 0
