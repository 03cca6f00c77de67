"""Reports a program that blocks its event loop, and ends it if that does not stop."""

import linecache
import logging
import sys

from ottla.app.handlers import function
from ottla.app.lifecycle.process_end import OwnProcess
from ottla.client.liveness.loop_watch import LoopWatch

log = logging.getLogger("ottla")

BLOCKED_MAX_S = 300.0
"""After this time a group member leaves its group (Kafka's max.poll.interval.ms)."""
PROBES = 10
"""Checks per second, so that every block of 1.1 s is reported."""
REPORT_AGAIN = 5
"""The next report follows when the loop has been blocked for this many times as long."""


class BlockedLoop:
    """Watches the event loop of an app between `start` and `stop`."""

    def __init__(self, group: str, process: OwnProcess | None, every_s: float = 1.0) -> None:
        """Blocks of at least `every_s` are reported. After BLOCKED_MAX_S, `process` ends, so that its supervisor
        starts a new one; it is None for an app within another program.
        """
        self._group = group
        self._process = process
        self._watch = LoopWatch("ottla event loop", self, every_s, PROBES)
        self._report_at_s = 0.0

    def start(self) -> None:
        """Watch the running loop."""
        self._watch.start()

    def stop(self) -> None:
        """Stop watching."""
        self._watch.stop()

    @property
    def blocked_s(self) -> float:
        """For how many seconds the loop has not responded. Other threads may read it."""
        return self._watch.blocked_s

    def blocked(self, blocked_s: float) -> None:
        """Report it, or end the process if it has lasted too long."""
        if blocked_s < 2 * self._watch.every_s:
            self._report_at_s = 0.0
        if blocked_s >= self._report_at_s:
            self._report_at_s = blocked_s * REPORT_AGAIN
            log.warning(
                "group %s: the event loop has been blocked for %.0f s by %s. No other handler runs meanwhile: use a "
                "function without async, which gets a thread, or await asyncio.to_thread(...)",
                self._group,
                blocked_s,
                position_of_thread(self._watch.thread_id),
            )
        if blocked_s > BLOCKED_MAX_S and self._process is not None:
            log.critical(
                "group %s: the event loop has been blocked for %.0f s, so this process ends", self._group, blocked_s
            )
            self._process.end()


def position_of_thread(thread_id: int) -> str:
    """Describe the handler that another thread executes, and its line, or else its innermost function."""
    innermost = sys._current_frames().get(thread_id)  # noqa: SLF001
    reported = frame = innermost
    while frame is not None and frame.f_code.co_filename != function.__file__:
        reported, frame = frame, frame.f_back
    if frame is None:
        reported = innermost
    if reported is None:
        return "an unknown function"
    file, line = reported.f_code.co_filename, reported.f_lineno
    return f"{reported.f_code.co_qualname} ({file}:{line}: {linecache.getline(file, line).strip()})"
