"""Futures whose waiters may have stopped waiting."""

import asyncio
from typing import Any


def fail(future: asyncio.Future[Any], error: Exception) -> None:
    """Fail a future, if it is not done yet.

    The waiting task may have ended at the same moment, for example because its client disconnected. Then nobody
    retrieves the error, and asyncio must not complain about that in the node's log.
    """
    if not future.done():
        future.set_exception(error)
        future.exception()
