"""Decides which errors an outage causes, how long to wait before the next attempt, and when to log it."""

import asyncio
import logging
from collections.abc import Awaitable, Callable

import grpc

from ottla.common.backoff import Backoff
from ottla.common.concurrency import cancelled_by_us, wait_for_event
from ottla.errors import ErrorCode, OttlaError

log = logging.getLogger("ottla")

INITIAL_BACKOFF_S, MAX_BACKOFF_S = 0.1, 5.0
LOG_INTERVAL_S = 60.0
RESET_AFTER_S = 30.0
"""After this long without a failure, the next one counts as a new outage."""

LASTING = frozenset(
    (
        ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
        ErrorCode.GROUP_AUTHORIZATION_FAILED,
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        ErrorCode.INCONSISTENT_GROUP_PROTOCOL,
        ErrorCode.INVALID_GROUP_ID,
        ErrorCode.INVALID_REGULAR_EXPRESSION,
        ErrorCode.INVALID_REQUEST,
        ErrorCode.INVALID_SESSION_TIMEOUT,
        ErrorCode.INVALID_TOPIC_EXCEPTION,
        ErrorCode.UNSUPPORTED_VERSION,
    )
)
"""The errors of a cluster that remain until somebody changes the program or its rights."""


def is_outage(error: BaseException) -> bool:
    """Return whether the cluster may have caused an error, so that the same call can succeed later.

    Bugs, a wrong definition, missing rights and the cancellation of this task are not outages. Call this function
    where the error was caught.
    """
    if isinstance(error, BaseExceptionGroup):
        return all(is_outage(cause) for cause in error.exceptions)
    if isinstance(error, asyncio.CancelledError):
        # gRPC raises it when a connection is closed.
        return not cancelled_by_us()
    if isinstance(error, OttlaError):
        return error.code not in LASTING
    return isinstance(error, OSError | grpc.RpcError)


class Outage:
    """Logs an outage at intervals, and increases the delay after each failed attempt up to a limit."""

    def __init__(self, what: str) -> None:
        """`what` names what is impossible during the outage, and begins the log message."""
        self._what = what
        self._backoff = Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S)
        self._failed_s = self._logged_s = float("-inf")

    def on_failure(self, error: BaseException, now_s: float) -> float:
        """Note a failed attempt. Returns how many seconds to wait."""
        if now_s - self._failed_s > RESET_AFTER_S:
            self._backoff.reset()
            self._logged_s = float("-inf")
        if now_s - self._logged_s >= LOG_INTERVAL_S:
            self._logged_s = now_s
            # SQLAlchemy's errors continue with the statement and a link.
            reason = str(error).partition("\n")[0] or repr(error)
            log.warning("%s; retrying: %s", self._what, reason)
        pause_s = self._backoff.next_s()
        self._failed_s = now_s + pause_s
        return pause_s


async def through_outages(
    what: str, work: Callable[[], Awaitable[None]], stopping: asyncio.Event | None = None
) -> None:
    """Do some work, again after each outage until it succeeds or `stopping` is set. Raises all other errors.

    Args:
        what: What is impossible during the outage, for the log.
    """
    outage, stopping = Outage(what), stopping or asyncio.Event()
    while not stopping.is_set():
        try:
            await work()
        except BaseException as error:
            if not is_outage(error):
                raise
            pause_s = outage.on_failure(error, asyncio.get_running_loop().time())
        else:
            return
        await wait_for_event(stopping, pause_s)
