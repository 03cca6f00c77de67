"""Lists the tasks that a node still waits for, to explain a shutdown that hangs."""

import asyncio
from collections import defaultdict
from collections.abc import Iterator
from types import CoroutineType
from typing import Any

from ottla.common.node_log import get_logger

log = get_logger("node")

PLACES_MAX = 10


def log_pending_tasks() -> None:
    """Log where the tasks of this loop wait, outermost frame first, and how many wait there."""
    waiting: defaultdict[str, list[str]] = defaultdict(list)
    for task in asyncio.all_tasks():
        waiting[" > ".join(_places(task))].append(task.get_name())
    for places, names in list(waiting.items())[:PLACES_MAX]:
        log.error("not stopped yet", task=names[0], tasks=len(names), waits_at=places)
    if len(waiting) > PLACES_MAX:
        log.error("not stopped yet: more pending tasks", more=len(waiting) - PLACES_MAX)


def _places(task: asyncio.Task[Any]) -> Iterator[str]:
    waiting: object = task.get_coro()
    while isinstance(waiting, CoroutineType):
        code = waiting.cr_code
        line = waiting.cr_frame.f_lineno if waiting.cr_frame is not None else code.co_firstlineno
        yield f"{code.co_qualname}:{line}"
        waiting = waiting.cr_await
    if waiting is not None:
        yield type(waiting).__name__
