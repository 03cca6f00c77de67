"""Turns the error codes of the Kafka protocol into exceptions, and retries requests after the retriable ones."""

from collections.abc import Awaitable, Callable
from typing import Any, cast

from ottla.client.errors import BrokerError
from ottla.common.backoff import Backoff
from ottla.errors import ErrorCode
from ottla.v1 import common_pb2

RETRY_TIMEOUT_S = 10.0
RETRY_BACKOFF_S = 0.05
RETRIABLE = frozenset(
    {
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.NOT_CONTROLLER,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.OFFSET_NOT_AVAILABLE,
    }
)
"""After these errors the broker has not carried out the request, and a retry may succeed."""


def raise_for_code(code: int, message: str | None, subject: str) -> None:
    """Raise BrokerError for every code but 0. Its message begins with the subject of the request."""
    if code:
        raise broker_error(code, message, subject)


def broker_error(code: int, message: str | None, subject: str) -> BrokerError:
    """Return the error for a code of the Kafka protocol."""
    is_known = code in ErrorCode.__members__.values()
    reason = message or ("refused" if is_known else f"refused with Kafka's error {code}")
    text, known_code = f"{subject}: {reason}", cast("Any", code if is_known else 0)
    return BrokerError(common_pb2.Error(code=known_code, message=text, retriable=code in RETRIABLE))


async def retry_while_unavailable[T](attempt: Callable[[], Awaitable[T]]) -> T:
    """Repeat an attempt while it fails with a retriable error. Raises the last error after `RETRY_TIMEOUT_S`."""
    return await Backoff(RETRY_BACKOFF_S).retry(attempt, RETRY_TIMEOUT_S)
