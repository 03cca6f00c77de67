"""The state that a handler's partitions share."""

from typing import NamedTuple

from ottla.app.call_limits import CallLimiter
from ottla.app.monitoring.failure_log import FailureLog
from ottla.app.monitoring.metrics import HandlerCounts
from ottla.retries.core.handler_health import HandlerHealth


class HandlerState(NamedTuple):
    """The state of the handlers of a topic, in this process. Their other topics share it."""

    health: HandlerHealth
    counts: HandlerCounts
    failures: FailureLog
    limiter: CallLimiter | None
    """None if neither the handlers nor their app have limits."""
