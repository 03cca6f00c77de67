"""Makes a function the handler of its own runs."""

from collections.abc import Callable
from copy import copy
from datetime import datetime
from typing import Any

from ottla.app.handlers.ack import Ack
from ottla.app.handlers.errors import AppError
from ottla.app.handlers.function import Function
from ottla.app.handlers.handler import Handler
from ottla.app.handlers.message import Message
from ottla.app.schedules.schedule import Schedule
from ottla.app.subscriptions import HandlerSettings, HandlerSubscription
from ottla.retries import topic_names
from ottla.retries.core.policy import Retry


def scheduled(
    group: str, function: Callable[..., Any], schedule: Schedule, retry: Retry, limit_s: float | None
) -> HandlerSubscription:
    """Return the subscription of a scheduled function to the topic of its runs.

    Raises AppError if the function has other parameters than a datetime, a Message, and those with Depends.

    Args:
        limit_s: How long a run may take.
    """
    called = Function(function, [Message], limit_s)
    for parameter, annotation in called.parameters:
        if annotation not in (datetime, Message):
            raise AppError(
                f"{called.name} is a scheduled function, so parameter {parameter} must be a datetime (when the run was "
                "due) or an ottla.Message, or have Depends"
            )
    # There is only one key, so others cannot show whether the function or its run is the reason of a failure.
    retry = copy(retry)
    retry.outage_timeout_ms = 0
    settings = HandlerSettings(retry, 1, Ack(), 0, schedule=schedule)
    topic = topic_names.schedule(group, schedule.name)
    return HandlerSubscription([topic], Handler(called, None, manual=False), settings, None, "")
