"""Limits repeated log lines when thousands of similar events happen at once."""

import asyncio
from collections import Counter

from structlog.typing import FilteringBoundLogger

LINES_MAX = 10
WHILE_S = 1.0


class RepeatedLines:
    """Writes the first lines of an event at once, and a second later the total count if there were more."""

    def __init__(self, log: FilteringBoundLogger) -> None:
        self._log = log
        self._lately: Counter[tuple[int, str]] = Counter()

    def write(self, level: int, event: str, **facts: object) -> None:
        """Write a line, unless the event has just occurred too often. `level` is as in `logging`."""
        if not self._lately:
            asyncio.get_running_loop().call_later(WHILE_S, self._sum_up)
        self._lately[level, event] += 1
        if self._lately[level, event] <= LINES_MAX:
            self._log.log(level, event, **facts)

    def _sum_up(self) -> None:
        for (level, event), count in self._lately.items():
            if count > LINES_MAX:
                self._log.log(level, f"{event}: {count} in all", more=count - LINES_MAX)
        self._lately.clear()
