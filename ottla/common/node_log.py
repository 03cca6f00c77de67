"""Log output of nodes.

A node in its own process writes to that process's log. A node that is embedded in a user's program must not write
into the program's own log: it has a journal, a context variable that all tasks of the node inherit.
"""

from contextvars import ContextVar
from typing import Any, cast

import structlog
from structlog.typing import FilteringBoundLogger

JOURNAL: ContextVar[FilteringBoundLogger | None] = ContextVar("ottla_journal", default=None)
"""Where log lines of this task's node go, if not to the process's log."""


class _NodeLogger:
    """Chooses the destination for each line."""

    def __init__(self, name: str) -> None:
        self._process: FilteringBoundLogger = structlog.get_logger(name)

    def __getattr__(self, method: str) -> Any:
        journal = JOURNAL.get()
        return getattr(self._process if journal is None else journal, method)


def get_logger(name: str) -> FilteringBoundLogger:
    """Return the logger for a part of a node."""
    return cast("FilteringBoundLogger", _NodeLogger(name))
