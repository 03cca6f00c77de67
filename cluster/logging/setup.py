"""Configures the node's log: structured lines as text or JSON."""

import logging
import sys
from collections import deque
from typing import Any

import structlog

from ottla.common.node_log import get_logger

log = get_logger("node")

_LEVELS = {"debug": 10, "info": 20, "warning": 30, "error": 40}
LINE_KEPT_MAX = 2000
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
    # grpc warns about every call that a shutdown ends.
    logging.getLogger("grpc").setLevel(logging.ERROR)
    logging.getLogger("grpc._cython.cygrpc").addFilter(_should_log)


def _remember_line(_logger: object, _level: str, line: Any) -> Any:
    RECENT_LINES.append(line[:LINE_KEPT_MAX])
    return line


class _StructlogHandler(logging.Handler):
    """Writes the records of Python's logging as structured lines of this node."""

    def emit(self, record: logging.LogRecord) -> None:
        """Write one record. asyncio writes several lines at once; the first one says what happened."""
        event, _, details = record.getMessage().partition("\n")
        fields = {"details": details} if details else {}
        # Lines of our own package do not need the logger's name.
        if record.name.partition(".")[0] != "ottla":
            fields["logger"] = record.name
        log.log(record.levelno, event, exc_info=record.exc_info, **fields)


def _should_log(record: logging.LogRecord) -> bool:
    """Whether to keep a record. grpc.aio reports a client that left before its answer as a bug, with a traceback."""
    error = record.exc_info[1] if record.exc_info else None
    return not str(error).startswith('Failed "execute_batch"')
