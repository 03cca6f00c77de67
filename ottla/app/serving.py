"""Runs an app.

Each state of an app has one owner, which alone decides when it begins and ends:

    starting, ended             `AppRunner`: it waits for the cluster as long as necessary, and raises the final error
    serving                     `GroupWorker` for the group, and `PartitionWorker` for each partition
    the cluster is unavailable  the code that has called it, with `through_outages`; handlers continue
    draining                    `PartitionWorkers.drain`, for each partition: no handler starts, running ones finish
    the event loop is blocked   `BlockedHeartbeats` for the member, and `BlockedLoop` for the app
"""

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from typing import NamedTuple, Protocol

from ottla.app.call_limits import Limiters
from ottla.app.handlers.handler_threads import has_running_threads
from ottla.app.lifecycle.health import FAILED, Health
from ottla.app.lifecycle.process_end import OwnProcess
from ottla.app.monitoring.metrics import HandlerCounts, PartitionLag
from ottla.app.partition_workers import Drain
from ottla.app.ports import ClusterPort
from ottla.app.record_memory import BufferMemory, fetch_bytes
from ottla.app.request_reply import RequestReply
from ottla.app.route import Middleware
from ottla.app.subscriptions import HandlerSubscription
from ottla.app.value_publisher import ValuePublisher
from ottla.app.worker import GroupWorker
from ottla.common.concurrency import wait_for_futures
from ottla.payloads.encoding import Encoder
from ottla.retries.outage import is_outage, through_outages

Lifespan = Callable[[], AbstractAsyncContextManager[object]]


log = logging.getLogger("ottla")

LIFESPAN_MAX_S = 10.0


class BackgroundWork(Protocol):
    """A task that runs while the app serves."""

    async def run(self) -> None:
        """Run until cancelled."""
        ...


class AppDefinition(NamedTuple):
    """The parts of an app."""

    group: str
    subscriptions: Sequence[HandlerSubscription]
    middleware: Sequence[Middleware]
    lifespan: Lifespan
    encoders: Mapping[str, Encoder]
    beside: Sequence[BackgroundWork]
    drain_s: float
    max_buffer_bytes: int
    max_concurrency: int | None


class AppRunner:
    """Runs the app's workers between `start` and `stop`."""

    def __init__(self, plan: AppDefinition, cluster: ClusterPort, process: OwnProcess | None = None) -> None:
        """If handlers cannot be stopped, `process` ends, unless it is None."""
        self.loop = asyncio.get_running_loop()
        self._group = plan.group
        self._cluster = cluster
        self._beside = plan.beside
        self._process = process
        self.publisher = ValuePublisher(cluster, plan.encoders)
        self.requests = RequestReply(cluster, plan.group, self.publisher)
        self._lifespan = plan.lifespan()
        memory = BufferMemory(plan.max_buffer_bytes - fetch_bytes(plan.max_buffer_bytes))
        limiters = Limiters(plan.max_concurrency, cluster.clock)
        suffixes = dict.fromkeys(subscription.suffix for subscription in plan.subscriptions)
        self.workers = [
            GroupWorker(
                group=plan.group + suffix,
                subscriptions=[subscription for subscription in plan.subscriptions if subscription.suffix == suffix],
                middleware=plan.middleware,
                cluster=cluster,
                publisher=self.publisher,
                drain=Drain(plan.drain_s, process is not None),
                memory=memory,
                limiters=limiters,
            )
            for suffix in suffixes
        ]
        self._work: asyncio.Task[None] | None = None
        self._stopping = asyncio.Event()

    @property
    def is_stopping(self) -> bool:
        """Whether `stop` was called."""
        return self._stopping.is_set()

    async def start(self) -> None:
        """Start the workers, and wait until they have joined their groups, however long the cluster is unavailable.
        Raises an error if the app cannot work.
        """
        try:
            await through_outages(f"group {self._group} cannot start", self._cluster.open)
            await self._lifespan.__aenter__()
        except BaseException:
            await self._cluster.close()
            raise
        # This task holds the app's task group, which outlives this call. `stop` awaits it.
        self._work = asyncio.create_task(self._run())  # noqa: TID251
        self._work.add_done_callback(self._log_failure)
        # This task only waits for events, and is cancelled below.
        begun = asyncio.create_task(self._begun())  # noqa: TID251
        try:
            await wait_for_futures((self._work, begun), until_first=True)
        except asyncio.CancelledError:
            await self.stop()
            raise
        finally:
            begun.cancel()
        if self._work.done():
            await self.stop()

    async def _run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            beside = [
                tasks.create_task(through_outages("work beside the app is interrupted", work.run))
                for work in self._beside
            ]
            workers = [tasks.create_task(worker.run()) for worker in self.workers]
            await (wait_for_futures(workers) if workers else self._stopping.wait())
            for task in beside:
                task.cancel()

    async def _begun(self) -> None:
        for worker in self.workers:
            await worker.begun.wait()

    def _log_failure(self, work: asyncio.Task[None]) -> None:
        """Log the error at once, because an app that runs next to other code may check its state much later."""
        error = None if work.cancelled() else work.exception()
        if error is not None:
            log.error("group %s has stopped because of an error: %r", self._group, _cause(error))

    def check(self) -> None:
        """Raise the error that stopped the app, if any."""
        if self._task.done():
            self._result()

    def _result(self) -> None:
        try:
            self._task.result()
        except BaseExceptionGroup as errors:
            raise _cause(errors) from None

    @property
    def _task(self) -> asyncio.Task[None]:
        assert self._work is not None, "it was started"
        return self._work

    def on_end(self, call: Callable[[], None]) -> None:
        """Call a function when the app ends by itself or after `stop`."""
        self._task.add_done_callback(lambda _: call())

    async def until(self, stopped: asyncio.Event) -> None:
        """Wait until the event is set or the app fails; `stop` then raises the error."""
        # This task only waits for the event, and is cancelled below.
        waiting = asyncio.create_task(stopped.wait())  # noqa: TID251
        await wait_for_futures((self._task, waiting), until_first=True)
        waiting.cancel()

    async def stop(self) -> None:
        """Let running handlers finish, and commit. Raises the error that stopped the app, if any."""
        self._stopping.set()
        if not self._task.done():
            for worker in self.workers:
                worker.stop()
        # This task only waits for events, and is cancelled below.
        drained = asyncio.create_task(self._drained())  # noqa: TID251
        await wait_for_futures((self._task, drained), until_first=True)
        drained.cancel()
        is_late = any(worker.partitions.is_late for worker in self.workers) or has_running_threads()
        if is_late and self._process is not None:
            log.warning("group %s: the process ends with code 1, because a handler cannot be stopped", self._group)
            # Other workers get the partitions of late handlers only after this process has ended.
            await self._leave_lifespan()
            self._process.end()
        try:
            await wait_for_futures([self._task])
            self._result()
        finally:
            try:
                await self._lifespan.__aexit__(None, None, None)
            finally:
                await self.requests.stop()
                await self._disconnect()

    @property
    def counts(self) -> list[HandlerCounts]:
        """The handlers' counters and gauges. Other threads may call it."""
        return [counts for worker in self.workers for counts in worker.partitions.counts]

    @property
    def lags(self) -> list[PartitionLag]:
        """The lag of each partition. Other threads may call it."""
        return [lag for worker in self.workers for lag in worker.lags]

    async def _disconnect(self) -> None:
        try:
            await self._cluster.close()
        except BaseException as error:
            if not is_outage(error):
                raise
            log.warning("group %s has stopped while the cluster was unavailable: %r", self._group, error)

    async def _drained(self) -> None:
        for worker in self.workers:
            await worker.partitions.drained.wait()

    async def _leave_lifespan(self) -> None:
        """Clean up as far as possible while handlers are still running."""
        with suppress(TimeoutError):
            async with asyncio.timeout(LIFESPAN_MAX_S):
                await self._lifespan.__aexit__(None, None, None)

    @property
    def health(self) -> Health:
        """Whether the app works."""
        if self._work is None:
            return Health(live=True, ready=False, reason="it is starting")
        if self._work.done() and (not self.is_stopping or self._work.cancelled() or self._work.exception()):
            return FAILED
        if self.is_stopping:
            return Health(live=True, ready=False, reason="it is stopping")
        reasons = [worker.trouble for worker in self.workers if worker.trouble]
        return Health(live=True, ready=not reasons, reason="; ".join(reasons))


def _cause(error: BaseException) -> BaseException:
    """Return the error itself instead of a task group's exception tree, unless there are several."""
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return error
