"""Logs the failures of a handler."""

import logging
from datetime import UTC, datetime

from ottla.app.handlers.message import Message
from ottla.common.wording import counted
from ottla.retries.core.dead_letter_records import FailureReason
from ottla.retries.ports import DueClock

log = logging.getLogger("ottla")

MINUTE_MS = 60_000
LINES_MAX = 20


class FailureLog:
    """Logs each failed attempt once, with the exception and with fields (`extra`), so that Sentry and others group it.

    A record that is given up is always logged. Of the other attempts, at most 20 a minute are logged, during an outage
    only one. The first line of the next minute, or `report_omitted`, says how many others there were.
    """

    def __init__(self, group: str, handler: str, clock: DueClock) -> None:
        self._group = group
        self._handler = handler
        self._clock = clock
        self._began_ms = 0
        self._lines = 0
        self._others = 0
        """The attempts since `_began_ms` that were not logged."""

    def failed(
        self, message: Message, error: BaseException, reason: FailureReason, next_ms: int | None, *, is_outage: bool
    ) -> None:
        """Log a failed attempt.

        Args:
            next_ms: When the next one is due, None if the record is given up.
        """
        now_ms, others = self._clock.now_ms(), 0
        if now_ms - self._began_ms >= MINUTE_MS:
            others = self._others
            self._began_ms, self._lines, self._others = now_ms, 0, 0
        if next_ms is None:
            level, then = logging.ERROR, "the record is given up"
        elif self._lines >= (1 if is_outage else LINES_MAX):
            self._others += 1
            return
        else:
            self._lines += 1
            level, then = logging.WARNING, f"the next one follows in {max(0, next_ms - now_ms) / 1000:g} s"
        if others:
            then += f"; {counted(others, 'other attempt has', 'other attempts have')} failed since the last such line"
        if not log.isEnabledFor(level):
            return
        text = "%s: attempt %d of the record at %d in %s-%d has failed, %s: %s"
        details = (self._handler, message.attempt, message.offset, message.topic, message.partition, then, reason)
        exception = (type(error), error, error.__traceback__)
        line = log.makeRecord(
            log.name, level, __file__, 0, text, details, exception, extra=self._fields(message, next_ms)
        )
        # Formatters use this text. To format the exception itself may fail, or result in megabytes.
        line.exc_text = reason.trace.rstrip()
        log.handle(line)

    def report_omitted(self, *, is_last: bool) -> None:
        """Log how many attempts were omitted, if no line has done so in the next minute.

        Args:
            is_last: Do not wait.
        """
        if self._others and (is_last or self._clock.now_ms() - self._began_ms >= 2 * MINUTE_MS):
            log.warning("%s: %d other attempts have failed and were not logged", self._handler, self._others)
            self._others = 0

    def _fields(self, message: Message, next_ms: int | None) -> dict[str, object]:
        return {
            "group": self._group,
            "handler": self._handler,
            "topic": message.topic,
            "partition": message.partition,
            "offset": message.offset,
            "key": None if message.key is None else message.key.decode(errors="backslashreplace"),
            "attempt": message.attempt,
            "next_attempt": None if next_ms is None else datetime.fromtimestamp(next_ms / 1000, UTC).isoformat(),
        }
