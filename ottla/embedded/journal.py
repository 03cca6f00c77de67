"""The logs of embedded nodes, which are shown only on request or when a test fails."""

from collections import deque
from collections.abc import Mapping
from itertools import islice
from typing import Any, NamedTuple, NoReturn

import structlog
from structlog.typing import EventDict, FilteringBoundLogger

from ottla.common.clock import real_time

LINES_MAX = 10_000


class LogLine(NamedTuple):
    """A line of a node's log."""

    at_s: float
    """The time, from `real_time.perf_counter`."""
    node_id: int
    """It is 0 for an injected fault."""
    level: str
    text: str

    def format(self, since_s: float) -> str:
        """Format the line, with the seconds since a given time."""
        who = f"node {self.node_id}" if self.node_id else ""
        return f"{self.at_s - since_s:8.3f}  {who:<7}  {self.level:<7}  {self.text}"


class Journal:
    """The last log lines of all nodes of a cluster. Thread-safe for readers."""

    def __init__(self) -> None:
        self._lines: deque[LogLine] = deque(maxlen=LINES_MAX)
        self._written = 0

    @property
    def written(self) -> int:
        """The total number of lines so far, as a position for `since`."""
        self._read_new_lines()
        return self._written

    def of(self, node_id: int) -> FilteringBoundLogger:
        """Return the logger of a node."""

        def write(_logger: object, level: str, event: EventDict) -> NoReturn:
            self._write(node_id, level, event)
            raise structlog.DropEvent

        logger: FilteringBoundLogger = structlog.wrap_logger(
            None,
            processors=[structlog.processors.format_exc_info, write],
            wrapper_class=structlog.make_filtering_bound_logger("info"),
            cache_logger_on_first_use=True,
        )
        return logger

    def since(self, written: int) -> list[LogLine]:
        """Return the lines after a position, oldest first."""
        self._read_new_lines()
        lines = list(self._lines)
        return list(islice(lines, max(0, len(lines) - (self._written - written)), None))

    def note(self, text: str) -> None:
        """Log an injected fault."""
        self._add_line(LogLine(real_time.perf_counter(), 0, "info", f"test: {text}"))

    def _write(self, node_id: int, level: str, event: EventDict) -> None:
        self._add_line(LogLine(real_time.perf_counter(), node_id, level, format_event(event)))

    def _add_line(self, line: LogLine) -> None:
        self._written += 1
        self._lines.append(line)

    def _read_new_lines(self) -> None:
        """Do nothing, because nodes in this process write directly."""


def format_event(event: Mapping[str, Any]) -> str:
    """Format a log event: its message, its fields, and a traceback below."""
    fields = dict(event)
    traceback = fields.pop("exception", "")
    parts = [str(fields.pop("event", "")), *(f"{key}={value!s}" for key, value in fields.items())]
    return " ".join(parts) + (f"\n{traceback}" if traceback else "")
