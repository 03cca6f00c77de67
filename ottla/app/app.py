"""`ottla.App`, a consumer application made of handlers."""

import asyncio
from collections.abc import Coroutine, Mapping, Sequence
from contextlib import nullcontext
from datetime import datetime
from typing import TYPE_CHECKING, Any, ClassVar, Literal, Protocol, Self

from ottla.app.call_limits import check_concurrency
from ottla.app.handlers import call_scopes
from ottla.app.handlers.errors import AppError
from ottla.app.handlers.handler_threads import run_in_handler_thread
from ottla.app.handlers.options import check_app, check_type
from ottla.app.interrupted_program import InterruptedProgram
from ottla.app.lifecycle.blocked_loop import BLOCKED_MAX_S, BlockedLoop
from ottla.app.lifecycle.health import FAILED, Health
from ottla.app.lifecycle.process_end import OwnProcess
from ottla.app.monitoring.metrics import AppReport
from ottla.app.monitoring.metrics_text import metrics_text
from ottla.app.ports import ClusterPort
from ottla.app.record_memory import fetch_bytes
from ottla.app.route import Middleware
from ottla.app.router import Definition, Router
from ottla.app.sdk import SdkCluster
from ottla.app.serving import AppDefinition, AppRunner, BackgroundWork, Lifespan
from ottla.app.subscriptions import HandlerSubscription, check_reachable, subscribed_topics, subscriptions_of
from ottla.client.delayed.due import DeliveryTime
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.client.tracing.context import tracing
from ottla.common.concurrency import wait_for_futures
from ottla.common.durations import Duration, seconds
from ottla.common.stop_signals import on_stop_signal
from ottla.payloads.decoding import Decoder
from ottla.payloads.encoding import Encoder
from ottla.payloads.schemas import Schemas
from ottla.records.record import Header
from ottla.retries.outbox_ages import outbox_ages

if TYPE_CHECKING:
    # SQLAlchemy is optional.
    from ottla.database import Database


class AppHost(Protocol):
    """Runs apps on a test's in-memory cluster. Any event loop may call it."""

    async def enter(self, app: App) -> None:
        """Start an app, unless it is running there."""
        ...

    async def exit(self, app: App) -> None:
        """Stop an app that `enter` has started."""
        ...


class App(Router):
    """Calls handlers with the records of topics. When a handler fails, only later records with the same key wait.

    ```python
    app = ottla.App("billing")

    @app.listen("orders")
    async def charge(order: Order) -> None: ...

    app.run()
    ```

    Args:
        group: The consumer group of all handlers.
        bootstrap: The gRPC addresses of some nodes, as "host:port,host:port" or a list, or a `ClientConfig`. None uses
            `OTTLA_BOOTSTRAP`, the file in `OTTLA_CLIENT_CONFIG`, or a local cluster.
        auto_offset_reset: Where a new group starts.
        drain_timeout: How long running handlers may take to finish when the app stops or their partition moves to
            another worker. Then they are cancelled.
        middleware: Functions that wrap each call of a handler. They get the message, or the list of messages of a
            batch, and the next function.
        lifespan: Returns an async context manager that is open while the app serves.
        dead_letters: A database that keeps a searchable copy of the dead letters.
        schemas: A schema registry for decoding values.
        encoders: Encoders by topic, for values that are not sent as JSON.
        max_buffer_bytes: The memory for records that wait for their handlers, in all partitions together. Each
            partition may always hold one record.
        max_concurrency: The limit for the running calls of all handlers of single records.

    Raises:
        AppError: An option is invalid.
    """

    test_host: ClassVar[AppHost | None] = None
    """Set while a `TestApp` is open, so that `async with app` uses its cluster."""

    def __init__(
        self,
        group: str,
        *,
        bootstrap: BootstrapOrConfig = None,
        auto_offset_reset: Literal["earliest", "latest"] = "earliest",
        drain_timeout: Duration = "5m",
        middleware: Sequence[Middleware] = (),
        lifespan: Lifespan | None = None,
        dead_letters: "Database | None" = None,  # noqa: UP037 - `inspect.signature` must work without SQLAlchemy
        schemas: Schemas | None = None,
        encoders: Mapping[str, Encoder] | None = None,
        max_buffer_bytes: int = 64 << 20,
        max_concurrency: int | None = None,
    ) -> None:
        super().__init__()
        check_concurrency("App(max_concurrency)", max_concurrency)
        self._max_concurrency = max_concurrency
        self.group = group
        self._middleware = middleware
        self._lifespan = lifespan or nullcontext
        self._schemas = schemas
        self._encoders = encoders or {}
        self._dead_letters = dead_letters
        self._max_buffer_bytes = max_buffer_bytes
        self._subscriptions: list[HandlerSubscription] = []
        self._bootstrap = bootstrap
        self._reset: Literal["earliest", "latest"] = auto_offset_reset
        self._drain_s = seconds(drain_timeout, "App(drain_timeout)")
        check_app(auto_offset_reset, self._drain_s, middleware, lifespan)
        check_type("App(max_buffer_bytes)", max_buffer_bytes, int, "a whole number of bytes")
        self._serving: AppRunner | None = None
        self._has_failed = False
        self._blocked_loop: BlockedLoop | None = None
        self._host: AppHost | None = None
        self._program: InterruptedProgram | None = None

    def add_definition(self, definition: Definition) -> None:
        """Subscribe a handler to its topics. Raises AppError if it conflicts with the app or its other handlers."""
        subscriptions = definition(self.group, self._schemas)
        for subscription in subscriptions:
            name, settings = subscription.handler.name, subscription.settings
            if settings.limits.priority and self._max_concurrency is None:
                raise AppError(f"{name}: priority= divides the app's capacity, so set App(..., max_concurrency=...)")
            if settings.schedule and any(other.topics == subscription.topics for other in self._subscriptions):
                raise AppError(
                    f"two scheduled functions have the name {settings.schedule.name}: give one of them another name="
                )
            for topic in subscription.topics:
                if isinstance(topic, str):
                    subscriptions_of(topic, [*self._subscriptions, *subscriptions])
            check_reachable(subscription, self._subscriptions)
        subscribed_topics([*self._subscriptions, *subscriptions])
        self._subscriptions += subscriptions

    def check(self) -> None:
        """Raise AppError if `run` would have nothing to do: the app has neither a handler nor a lifespan."""
        if not self._subscriptions and self._lifespan is nullcontext:
            raise AppError("this app has no handler: define one with @app.listen('orders') or @app.every('5m')")

    def redirect(self, bootstrap: str, middleware: Middleware) -> None:
        """Use a test's cluster from the next start on, and run its middleware around the app's own."""
        self._bootstrap = bootstrap
        self._middleware = [middleware, *self._middleware]

    async def send(
        self,
        topic: str,
        value: Any,
        *,
        key: bytes | str | None = None,
        headers: Sequence[Header] = (),
        delay: Duration | None = None,
        deliver_at: datetime | None = None,
        ttl: Duration | None = None,
    ) -> None:
        """Send a record, and wait until all in-sync replicas have it. The app must be running.

        The cluster keeps a delayed record, so neither the app nor its workers need to run until it is due.

        Args:
            topic: The name of the topic.
            value: Bytes, text, None, or an object that is encoded as JSON or by the topic's encoder.
            key: Records with the same key keep their order.
            headers: Pairs of a name and a value, which is bytes or None.
            delay: The same as a duration: seconds, a timedelta, or text such as "5m".
            deliver_at: A time with a time zone, before which no consumer gets the record.
            ttl: How long the record stays valid once it is visible. Handlers skip it afterwards.

        Raises:
            AppError: The app is not running.
            PayloadError: The value cannot be encoded.
        """
        due = DeliveryTime.of(deliver_at, delay)
        await self._in_own_loop(self._running().publisher.publish(topic, value, key, headers, due=due, ttl=ttl))

    async def request(
        self,
        topic: str,
        value: Any,
        reply_type: Any = bytes,
        *,
        key: bytes | str | None = None,
        timeout: Duration = 10.0,
    ) -> Any:
        """Send a record and return the reply of its handler, which may be in another program. The app must be running.

        Args:
            topic: The name of the topic.
            value: The request, encoded as for `send`.
            reply_type: The type of the reply, like the annotation of a handler's parameter.
            key: Requests with the same key keep their order.
            timeout: How long to wait for the reply. No call of the handler begins after that time.

        Raises:
            ReplyError: The handler has given the request up.
            NoReplyError: No reply has arrived within `timeout`.
        """
        decoder, timeout_s = Decoder(reply_type, self._schemas), seconds(timeout, "request(timeout)")
        return await self._in_own_loop(self._running().requests.call(topic, value, key, decoder, timeout_s))

    async def _in_own_loop[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Await work in the app's event loop. In a test, a web application has another one."""
        loop = self._running().loop
        if loop is asyncio.get_running_loop():
            return await work
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, loop))

    def run(self) -> None:
        """Serve until SIGTERM or Ctrl-C, then let running handlers finish.

        If one does not finish within `drain_timeout`, or blocks the event loop for more than five minutes, this ends
        the process with exit code 1.
        """
        self.check()
        asyncio.run(self._run())

    async def _run(self) -> None:
        stopped = asyncio.Event()
        # No task group: a signal cancels only the start. It is awaited below.
        beginning = asyncio.create_task(self._start(OwnProcess()))  # noqa: TID251

        def stop() -> None:
            beginning.cancel()
            stopped.set()

        # A second Ctrl-C ends the process, even if a handler hangs.
        with on_stop_signal(stop):
            await wait_for_futures([beginning])
            if beginning.cancelled():
                return
            serving = beginning.result()
            try:
                await serving.until(stopped)
            finally:
                await self.stop()

    async def _start(self, process: OwnProcess | None) -> AppRunner:
        beside: list[BackgroundWork] = []
        if self._dead_letters is not None:
            from ottla.database.copier import Copier

            beside.append(Copier(self._dead_letters, self.group, self._bootstrap))
        members = len({subscription.suffix for subscription in self._subscriptions})
        fetched = fetch_bytes(self._max_buffer_bytes) // max(1, members)
        cluster = SdkCluster(self._bootstrap, self._reset, self._drain_s, fetched)
        serving = await self.serve(cluster, beside, process)
        self._blocked_loop = BlockedLoop(self.group, process)
        self._blocked_loop.start()
        return serving

    async def __aenter__(self) -> Self:
        """Start the app. If the cluster is unavailable, wait for it."""
        self._host = App.test_host
        if self._host is not None:
            await self._host.enter(self)
            return self
        serving = await self._start(None)
        self._program = InterruptedProgram(serving)
        return self

    async def __aexit__(self, *_: object) -> None:
        """Let running handlers finish, and commit. If an error has stopped the app, the program was cancelled, and this
        raises the error.
        """
        if self._host is not None:
            await self._host.exit(self)
            return
        program, self._program = self._program, None
        if program is not None:
            await program.resume()
        await self.stop()

    async def serve(
        self, cluster: ClusterPort, beside: Sequence[BackgroundWork] = (), process: OwnProcess | None = None
    ) -> AppRunner:
        """Start the app on a given cluster, for example the in-memory one of `ottla.testing`.

        Args:
            cluster: The topics, groups and clock to use.
            beside: Work that runs in the background while the app serves.
            process: It is ended if handlers cannot be stopped; None if the process must live on.
        """
        if self._serving is not None:
            raise AppError(f"app {self.group} is already running")
        plan = AppDefinition(
            group=self.group,
            subscriptions=self._subscriptions,
            middleware=self._middleware,
            lifespan=self._lifespan,
            encoders=self._encoders,
            beside=beside,
            drain_s=self._drain_s,
            max_buffer_bytes=self._max_buffer_bytes,
            max_concurrency=self._max_concurrency,
        )
        tracing.start()
        try:
            self._serving = AppRunner(plan, cluster, process)
            self._has_failed = False
            await self._serving.start()
        except BaseException as error:
            self._note_end(error)
            self._serving = None
            raise
        return self._serving

    async def stop(self) -> None:
        """Let running handlers finish, and commit. Raises the error that stopped the app, if any."""
        serving = self._running()
        try:
            await serving.stop()
        except BaseException as error:
            self._note_end(error)
            raise
        finally:
            self._serving = None
            if self._blocked_loop is not None:
                self._blocked_loop.stop()
            if call_scopes.on_stop is not None:
                await run_in_handler_thread(call_scopes.on_stop)

    def _note_end(self, error: BaseException) -> None:
        self._has_failed = not isinstance(error, asyncio.CancelledError)

    def health(self) -> Health:
        """Return whether the app works, for a health check. Other threads may call it."""
        if self._blocked_loop is not None and self._blocked_loop.blocked_s > BLOCKED_MAX_S:
            return Health(live=False, ready=False, reason="a handler blocks the event loop")
        serving = self._serving
        if serving is not None:
            return serving.health._replace(outbox_age_s=max(outbox_ages().values(), default=None))
        return FAILED if self._has_failed else Health(live=True, ready=False, reason="it is not running")

    def report(self) -> AppReport:
        """Return health and metrics as data. Other threads may call it."""
        health, serving = self.health(), self._serving
        return AppReport(health) if serving is None else AppReport(health, serving.counts, serving.lags, outbox_ages())

    def metrics(self) -> str:
        """Return the metrics of this process in Prometheus' text format. Other threads may call it."""
        return metrics_text(self.report())

    def _running(self) -> AppRunner:
        if self._serving is None:
            raise AppError(f"app {self.group} is not running: start it with app.run() or `async with app:`")
        return self._serving
