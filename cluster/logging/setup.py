"""Configures the node's log: structured lines as text or JSON."""

import logging
import sys
import traceback
from collections import deque
from dataclasses import dataclass
from typing import Any

import structlog

from ottla.cluster.logging.rate_limited_logger import LASTING_S, LINES_MAX
from ottla.common.node_log import get_logger

log = get_logger("node")

_LEVELS = {"debug": 10, "info": 20, "warning": 30, "error": 40}
LINE_KEPT_MAX = 2000
LIBRARY_TEXT_MAX = 4000
"""The longest message or traceback of a library. It may quote what a client has sent."""
RECENT_LINES: deque[str] = deque(maxlen=300)
"""The last lines of this process's log, for `ottla cluster report`."""


def configure(level: str, style: str, node_id: int | None = None) -> None:
    """Log to standard error from a level on (debug, info, warning or error), in the style text or json.

    `node_id` is added to each line, for nodes that share their output.
    """

    def add_node(_logger: object, _level: str, event: structlog.typing.EventDict) -> structlog.typing.EventDict:
        return event if node_id is None else {**event, "on_node": node_id}

    renderer: structlog.typing.Processor
    if style == "json":
        renderer = structlog.processors.JSONRenderer()
    else:
        renderer = structlog.dev.ConsoleRenderer(colors=sys.stderr.isatty(), pad_event_to=36)
    structlog.configure(
        processors=[
            add_node,
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            structlog.processors.format_exc_info,
            renderer,
            _remember_line,
        ],
        wrapper_class=structlog.make_filtering_bound_logger(_LEVELS[level]),
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
        cache_logger_on_first_use=True,
    )
    # Messages of libraries, including asyncio and Python's warnings.
    logging.basicConfig(level=logging.WARNING, handlers=[_StructlogHandler()])
    logging.captureWarnings(True)


def _remember_line(_logger: object, _level: str, line: Any) -> Any:
    RECENT_LINES.append(line[:LINE_KEPT_MAX])
    return line


@dataclass
class _Window:
    """Counts the records of a library's logger since a wall-clock time."""

    began_s: float
    records: int = 0


class _StructlogHandler(logging.Handler):
    """Writes the records of Python's logging as structured lines of this node.

    A client may be able to make a library log, so each of their loggers gets only a few lines a minute. Libraries also
    log from threads, where a `RateLimitedLogger` does not work. `logging` holds a lock around `emit`.
    """

    def __init__(self) -> None:
        super().__init__()
        self._windows: dict[str, _Window] = {}

    def emit(self, record: logging.LogRecord) -> None:
        """Write one record. asyncio writes several lines at once; the first one says what happened."""
        fields: dict[str, object] = {}
        if record.name.partition(".")[0] != "ottla":
            window = self._windows.setdefault(record.name, _Window(record.created))
            if abs(record.created - window.began_s) >= LASTING_S:
                if window.records > LINES_MAX:
                    fields["dropped_lines"] = window.records - LINES_MAX
                window = self._windows[record.name] = _Window(record.created)
            window.records += 1
            if window.records > LINES_MAX:
                return
            fields["logger"] = record.name
        event, _, details = _shortened(record.getMessage()).partition("\n")
        if details:
            fields["details"] = details
        if record.exc_info and record.exc_info[1] is not None:
            fields["exception"] = _shortened("".join(traceback.format_exception(record.exc_info[1])).rstrip())
        log.log(record.levelno, event, **fields)


def _shortened(text: str) -> str:
    """Leave out the middle of a long text. A traceback has its most useful lines at the end."""
    half = LIBRARY_TEXT_MAX // 2
    return text if len(text) <= LIBRARY_TEXT_MAX else f"{text[:half]} ... {text[-half:]}"
