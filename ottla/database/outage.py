"""Keeps background work running through outages of a database or a cluster."""

import asyncio
import logging
from collections.abc import Awaitable, Callable

import grpc
from sqlalchemy.exc import SQLAlchemyError

from ottla.common.concurrency import cancelled_by_us
from ottla.errors import OttlaError
from ottla.retries.outage import LOG_INTERVAL_S, Outage

log = logging.getLogger("ottla")

OUTAGE_ERRORS = (SQLAlchemyError, OSError, OttlaError, grpc.RpcError)
"""The usual errors of an outage of a database or a cluster. Drivers may raise others."""


async def repeat_until_cancelled(what: str, work: Callable[[], Awaitable[None]]) -> None:
    """Repeat some work, after any error with a delay.

    The type of an error does not tell an outage from a bug, because SQLAlchemy does not wrap all errors of its drivers.
    So no error ends the work, and an unusual one is logged with its traceback.

    Args:
        what: What is impossible after an error, for the log.
    """
    loop, outage, traced_s = asyncio.get_running_loop(), Outage(what), float("-inf")
    while True:
        try:
            await work()
        except (Exception, asyncio.CancelledError) as error:
            if cancelled_by_us():
                # The cleanup of the work may have replaced the cancellation with an error.
                raise asyncio.CancelledError from error
            if not isinstance(error, OUTAGE_ERRORS) and loop.time() - traced_s >= LOG_INTERVAL_S:
                traced_s = loop.time()
                log.exception("%s because of an unexpected error", what)
            await asyncio.sleep(outage.on_failure(error, loop.time()))
