"""`ottla.Router`, which defines handlers. An app is a router that also runs them."""

import re
from collections.abc import Callable
from functools import partial
from typing import Any

from ottla.app.call_limits import CallLimits
from ottla.app.handlers.ack import Ack
from ottla.app.handlers.batch_handler import BatchHandler
from ottla.app.handlers.errors import AppError, check_option
from ottla.app.handlers.function import Function
from ottla.app.handlers.handler import Handler
from ottla.app.handlers.message import Message
from ottla.app.handlers.options import check_filter, check_topics, check_type
from ottla.app.replies import reply_pattern
from ottla.app.scheduled_function import scheduled
from ottla.app.schedules.schedule import Interval, Schedule
from ottla.app.subscriptions import Filter, HandlerSettings, HandlerSubscription, check_subscriptions, with_retry_topics
from ottla.common.cron import Cron, CronError
from ottla.common.durations import Duration, seconds
from ottla.payloads.schemas import Schemas
from ottla.retries.core.policy import Retry
from ottla.retries.core.retry_topics import RetryTopics

Definition = Callable[[str, Schemas | None], list[HandlerSubscription]]
"""Returns the subscriptions of a function, given the group and the schema registry of its app. Raises AppError."""


class Router:
    """Collects handlers in a module that does not know the app.

    ```python
    router = ottla.Router()

    @router.listen("orders")
    async def charge(order: Order) -> None: ...

    app.include(router)
    ```
    """

    def __init__(self) -> None:
        self.definitions: list[Definition] = []
        self.parent: Router | None = None

    def include(self, router: Router) -> None:
        """Add the handlers of a router, also those that it gets later.

        Args:
            router: A router that is not included anywhere yet.

        Raises:
            AppError: It is included already, or a handler conflicts with the app's.
        """
        check_type("include(router)", router, Router, "an ottla.Router")
        is_free = type(router) is Router and router.parent is None and router is not self.root
        check_option("include(router)", router, "a Router that is not included anywhere yet", is_valid=is_free)
        router.parent = self
        for definition in router.definitions:
            self.add_definition(definition)

    @property
    def root(self) -> Router:
        """The app, or the router that is not included in another one."""
        return self if self.parent is None else self.parent.root

    def add_definition(self, definition: Definition) -> None:
        """Add a handler that a decorator has defined. Raises AppError."""
        # A wrong signature raises where it is written.
        definition("", None)
        self.definitions.append(definition)
        if self.parent is not None:
            self.parent.add_definition(definition)

    def listen[F: Callable[..., Any]](
        self,
        *topics: str | re.Pattern[str],
        retry: Retry | RetryTopics | None = None,
        concurrency: int = 16,
        batch: int = 0,
        ack: Ack | None = None,
        filter: Filter | None = None,  # noqa: A002 - the name in Spring Kafka
        to: str = "",
        reply: bool | str | re.Pattern[str] = False,
        timeout: Duration | None = None,
        rate_limit: str | None = None,
        max_concurrency: int | None = None,
        priority: int = 0,
        dead_letter_expired: bool = False,
    ) -> Callable[[F], F]:
        """Register a function as the handler of topics. The function itself is not changed, so tests can call it
        directly.

        Args:
            *topics: Names, or compiled patterns that match whole names.
            retry: What happens when the handler fails; by default `Retry()`.
            concurrency: How many records of a partition are processed at a time, each with a different key.
            batch: The maximum number of records per call. The handler then gets lists.
            ack: When offsets are committed; by default `Ack()`.
            filter: If several handlers listen to a topic, the first one whose filter accepts the message gets it.
            to: A topic for the return value.
            reply: Send the return value to the caller of a request. True allows the reply topics of apps; a name or a
                compiled pattern allows those topics instead. A request that names another topic becomes a dead letter.
            timeout: How long a call may take, such as "30s". Then an async function is cancelled, which counts as a
                failed attempt. A plain function cannot be cancelled, and is reported in the log.
            rate_limit: How often calls may begin, such as "10/s", over all partitions of a process. Filtered and
                expired records do not count.
            max_concurrency: How many calls may run at a time, over all partitions of a process.
            priority: Higher ones get the free slots of `App(max_concurrency=...)` first.
            dead_letter_expired: A record whose `ttl` has passed becomes a dead letter, instead of being skipped.

        Raises:
            AppError: The function cannot be used as a handler, or can never be reached.
        """
        if not topics:
            raise AppError("listen() needs a topic: @app.listen('orders')")
        check_topics(topics)
        check_filter(filter)
        check_type("listen(retry)", retry, Retry | RetryTopics | None, "Retry(attempts=5) or RetryTopics(attempts=5)")
        check_type("listen(ack)", ack, Ack | None, "an Ack, such as Ack(manual=True)")
        check_type("listen(concurrency)", concurrency, int, "a whole number")
        check_type("listen(batch)", batch, int, "a whole number")
        check_type("listen(to)", to, str, "the name of one topic")
        check_type("listen(reply)", reply, bool | str | re.Pattern, "True, the name of a topic, or a compiled pattern")
        limit_s = None if timeout is None else seconds(timeout, "listen(timeout)")
        check_type("listen(dead_letter_expired)", dead_letter_expired, bool, "True or False")
        limits = CallLimits.of(rate_limit, max_concurrency, priority)
        settings = HandlerSettings(
            retry=retry if isinstance(retry, Retry) else Retry(),
            concurrency=concurrency,
            ack=ack or Ack(),
            batch=batch,
            limits=limits,
            dead_letter_expired=dead_letter_expired,
        )

        def define(function: F, _group: str, schemas: Schemas | None) -> list[HandlerSubscription]:
            called = Function(function, () if batch else [Message], limit_s)
            handler = BatchHandler(called, schemas) if batch else Handler(called, schemas, manual=settings.ack.manual)
            listening = HandlerSubscription(topics, handler, settings, filter, to, reply_topics=reply_pattern(reply))
            check_subscriptions(listening)
            return with_retry_topics(listening, retry) if isinstance(retry, RetryTopics) else [listening]

        return self._decorator(define)

    def _decorator[F: Callable[..., Any]](
        self, define: Callable[[F, str, Schemas | None], list[HandlerSubscription]]
    ) -> Callable[[F], F]:
        def add(function: F) -> F:
            self.add_definition(partial(define, function))
            return function

        return add

    def every[F: Callable[..., Any]](
        self, interval: Duration, *, name: str = "", retry: Retry | None = None, timeout: Duration | None = None
    ) -> Callable[[F], F]:
        """Run a function regularly: `@app.every("5m")`. It runs once for the whole group, however many workers there
        are, and for the first time when the interval has passed once.

        The function may have parameters for the due time (`datetime`) and `ottla.Message`, and `Depends` parameters.

        Args:
            interval: The time between runs, at least a second.
            name: The name by which the group recognises the function after a deployment; by default its own.
            retry: What happens when it fails. The next run takes place in any case.
            timeout: How long a run may take, as for `listen`.

        Raises:
            AppError: The function or an option is invalid.
            DurationError: A duration is invalid.
        """
        return self._schedule(Interval.of(interval), name, retry, timeout)

    def cron[F: Callable[..., Any]](
        self,
        expression: str,
        timezone: str = "UTC",
        *,
        name: str = "",
        retry: Retry | None = None,
        timeout: Duration | None = None,
    ) -> Callable[[F], F]:
        """Run a function at certain times: `@app.cron("0 6 * * MON-FRI", "Europe/Berlin")`. Everything else is as for
        `every`.

        Args:
            expression: Minute, hour, day of month, month and day of week.
            timezone: The name of a time zone. When its clocks change, each time of day still occurs once a day.
            name: The name by which the group recognises the function after a deployment; by default its own.
            retry: What happens when it fails. The next run takes place in any case.
            timeout: How long a run may take, as for `listen`.

        Raises:
            AppError: The function, the expression or the time zone is invalid.
        """
        try:
            times = Cron.of(expression, timezone)
        except CronError as error:
            raise AppError(str(error)) from None
        return self._schedule(times, name, retry, timeout)

    def _schedule[F: Callable[..., Any]](
        self, times: Interval | Cron, name: str, retry: Retry | None, timeout: Duration | None
    ) -> Callable[[F], F]:
        check_type("retry", retry, Retry | None, "a Retry, such as Retry(attempts=5)")
        limit_s = None if timeout is None else seconds(timeout, "timeout")

        def define(function: F, group: str, _schemas: Schemas | None) -> list[HandlerSubscription]:
            schedule = Schedule(name or getattr(function, "__name__", repr(function)), times)
            return [scheduled(group, function, schedule, retry or Retry(), limit_s)]

        return self._decorator(define)
