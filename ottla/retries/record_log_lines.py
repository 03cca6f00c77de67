"""Log lines about single records, limited in number."""

import logging

from ottla.retries.ports import DueClock

log = logging.getLogger("ottla")

LINES_MAX = 20
EVERY_MS = 60_000


class RecordLogLines:
    """Writes the first lines of each minute, then how many were left out."""

    def __init__(self, about: object, clock: DueClock) -> None:
        """about: the prefix of each line."""
        self._about = about
        self._clock = clock
        self._began_ms = 0
        self._written = 0

    def write(self, level: int, text: str, *details: object) -> None:
        """Write a line, unless the limit is reached. text, details: as for `logging`."""
        now_ms = self._clock.now_ms()
        if now_ms - self._began_ms >= EVERY_MS:
            if self._written > LINES_MAX:
                log.warning("%s: %d more such lines were left out", self._about, self._written - LINES_MAX)
            self._began_ms, self._written = now_ms, 0
        self._written += 1
        if self._written <= LINES_MAX:
            log.log(level, "%s: " + text, self._about, *details)
