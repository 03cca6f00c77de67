"""Limits repeated log lines: thousands of similar events at once, or one failure that is retried for a long time."""

import asyncio
from collections import Counter, defaultdict

from structlog.typing import FilteringBoundLogger

LINES_MAX = 10
BURST_S = 1.0
LASTING_S = 60.0
"""The window for failures that last until an operator acts, such as a full disk."""


class RateLimitedLogger:
    """Writes the first different lines of an event at once, and the total count after `window_s` if there were more."""

    def __init__(self, log: FilteringBoundLogger, window_s: float = BURST_S) -> None:
        self._log = log
        self._window_s = window_s
        self._counts: Counter[tuple[int, str]] = Counter()
        self._written = defaultdict[tuple[int, str], list[dict[str, object]]](list)

    def write(self, level: int, event: str, **fields: object) -> None:
        """Write a line, unless it is a repetition or its event has occurred too often. `level` is as in `logging`."""
        if not self._counts:
            asyncio.get_running_loop().call_later(self._window_s, self._write_totals)
        self._counts[level, event] += 1
        written = self._written[level, event]
        if len(written) < LINES_MAX and fields not in written:
            written.append(fields)
            self._log.log(level, event, **fields)

    def _write_totals(self) -> None:
        for (level, event), count in self._counts.items():
            if more := count - len(self._written[level, event]):
                self._log.log(level, f"{event}: {count} in all", more=more)
        self._counts.clear()
        self._written.clear()
