"""Limits how long a call of a handler may take."""

import asyncio
import logging
from collections.abc import Awaitable
from typing import Any

from ottla.errors import ErrorCode, OttlaError

log = logging.getLogger("ottla")


class HandlerTimeoutError(OttlaError, TimeoutError):
    """A handler did not finish within its `timeout`."""

    code = ErrorCode.REQUEST_TIMED_OUT


async def limited(name: str, work: Awaitable[Any], limit_s: float, *, in_thread: bool) -> Any:
    """Return the result of a handler's call. A coroutine is cancelled after `limit_s`, and HandlerTimeoutError raised.

    in_thread: the handler runs in a thread, which cannot be cancelled. Then a warning is logged, and it may finish.
    """
    if in_thread:
        report = asyncio.get_running_loop().call_later(
            limit_s,
            log.warning,
            "%s has been running for %g s, its timeout. It runs in a thread, so it cannot be cancelled",
            *(name, limit_s),
        )
        try:
            return await work
        finally:
            report.cancel()
    limit = asyncio.timeout(limit_s)
    try:
        async with limit:
            return await work
    except TimeoutError:
        if not limit.expired():
            raise
        raise HandlerTimeoutError(f"{name} did not finish within {limit_s:g} s and was cancelled") from None
