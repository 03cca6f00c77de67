"""Runs the apps of all open `TestApp`s on one in-memory cluster."""

import asyncio
import os
import sys
from collections.abc import Iterable, Mapping
from functools import cache
from typing import Any

from ottla.app.app import App
from ottla.app.serving import AppRunner
from ottla.client.channels import BROKERS, process_channels
from ottla.common.clock import RealTimeLoop, real_time
from ottla.common.durations import Duration, milliseconds
from ottla.common.wording import counted
from ottla.dead_letters.open_dead_letters import OpenDeadLetters
from ottla.errors import OttlaError
from ottla.payloads.encoding import encode, encode_key
from ottla.retries.core.key_scheduler import NEVER_MS
from ottla.retries.ports import NewRecord
from ottla.test_cluster.loop_thread import LoopThread
from ottla.test_cluster.waiting import TimedOutError
from ottla.testing.memory_channels import MemoryChannels
from ottla.testing.memory_cluster import MemoryCluster

IDLE_ITERATIONS = 5
"""After this many iterations of the event loop without activity, the apps are considered idle."""
HANDLER_S = 30.0
SENDER_S = 5.0
"""A producer that delivers nothing for this long is not running: its event loop has ended."""


class RunningApps:
    """Runs apps on an event loop of their own. Call all methods but `enter` and `exit` there.

    The loop lives as long as the process, because objects that are created at import, such as the engine of a database,
    belong to the loop in which they are first used.
    """

    def __init__(self) -> None:
        loop = RealTimeLoop()
        self.thread = LoopThread(loop, "ottla-test-apps")
        self._channels = MemoryChannels(loop)
        self._open = 0
        self._runners: dict[App, AppRunner] = {}
        self._entered: set[App] = set()

    @property
    def cluster(self) -> MemoryCluster:
        """The cluster that the open apps share."""
        return self._channels.cluster

    async def start(self, app: App) -> MemoryCluster:
        """Start an app, and return its cluster: a new one, unless other apps are open. Raises an error if the app
        cannot start.
        """
        if not self._open:
            self._channels.cluster = MemoryCluster()
            process_channels.current, App.test_host = self._channels, self
        self._open += 1
        try:
            self._runners[app] = await app.serve(self.cluster)
        except BaseException:
            self._closed()
            raise
        return self.cluster

    async def stop(self, app: App) -> None:
        """Stop an app. Raises the error that stopped it, if any."""
        del self._runners[app]
        try:
            await app.stop()
        finally:
            self._closed()

    async def enter(self, app: App) -> None:
        """Start an app for `async with app`, unless a `TestApp` runs it."""
        if app not in self._runners:
            await self.thread.run_beside(self.start(app))
            self._entered.add(app)

    async def exit(self, app: App) -> None:
        """Stop an app that `enter` has started."""
        if app in self._entered:
            self._entered.remove(app)
            await self.thread.run_beside(self.stop(app))

    def _closed(self) -> None:
        self._open -= 1
        if not self._open:
            self.cluster.discard_delayed()
            process_channels.current, App.test_host = BROKERS, None

    async def topic(self, name: str, partitions: int) -> str:
        """Give a topic several partitions."""
        if any(partition.end for partition in self.cluster.topics[name]):
            raise OttlaError(f"topic {name} already has records: call `topic` before the first `send`")
        self.cluster.widen(name, partitions)
        return name

    async def send(self, topic: str, values: Iterable[Any]) -> None:
        """Send records."""
        if isinstance(values, str | bytes | Mapping):
            raise OttlaError(f"{values!r:.60} is a single record; `send` takes a list: [{values!r:.60}]")
        for item in values:
            key, value = item if isinstance(item, tuple) else (None, item)
            await self.cluster.publish(topic, NewRecord(encode_key(key), encode(value), ()))

    async def redrive(self, app: App, filters: Mapping[str, Any]) -> int:
        """Redrive dead letters. Returns their number."""
        dead_letters = OpenDeadLetters(self.cluster, app.group)
        return await dead_letters.redrive(await dead_letters.find(**filters))

    async def settle(self, limit: Duration) -> None:
        """Run the apps until nothing is left to do. Raises TimedOutError if that takes longer than `limit`, in
        simulated time.
        """
        limit_ms = milliseconds(limit, "settle(limit)")
        due_ms = await self._run_until(self.cluster.clock.now_ms() + limit_ms, settles=True)
        if due_ms < NEVER_MS:
            raise TimedOutError(
                f"after {counted(round(limit_ms / 3_600_000, 6), 'hour')} of simulated time records are still being "
                "retried; raise settle(limit=...), or use advance(...)"
            )

    async def advance(self, duration: Duration) -> None:
        """Advance the time, and run what is due."""
        ends_ms = self.cluster.clock.now_ms() + milliseconds(duration, "advance(duration)")
        await self._run_until(ends_ms)
        self.cluster.clock.advance_to(ends_ms)
        await self._until_idle()

    async def _run_until(self, ends_ms: int, *, settles: bool = False) -> int:
        """Run everything that is due until then. Returns when the next task is due.

        Args:
            settles: Return as soon as there are only scheduled functions to wait for.
        """
        clock = self.cluster.clock
        while True:
            await self._until_idle()
            due_ms = clock.next_work_ms if settles else clock.next_due_ms
            if due_ms > ends_ms:
                return due_ms
            clock.advance_to(clock.next_due_ms)

    @property
    def _activity(self) -> int:
        """A number that grows with each read, write and call. A call may end before it ever looks busy."""
        workers = (worker for runner in self._runners.values() for worker in runner.workers)
        return self.cluster.moves + sum(sum(counts.calls) for worker in workers for counts in worker.partitions.counts)

    async def _until_idle(self) -> None:
        """Wait until no handler is running, no record is being sent or read, and nothing changes."""
        cluster = self.cluster
        moves, still = -1, 0
        since_s = sending_since_s = real_time.monotonic()
        while True:
            for runner in self._runners.values():
                runner.check()
            await asyncio.sleep(0)
            waited_s = real_time.monotonic() - since_s
            workers = [worker for runner in self._runners.values() for worker in runner.workers]
            busy = any(worker.partitions.busy for worker in workers)
            sending = self._are_sending(real_time.monotonic() - sending_since_s)
            activity = self._activity
            if not sending or activity != moves:
                sending_since_s = real_time.monotonic()
            if busy or sending or activity != moves or not all(worker.partitions.ready.is_set() for worker in workers):
                if waited_s > HANDLER_S and busy:
                    raise TimedOutError(f"a handler has not finished within {HANDLER_S:g} s of real time")
                if activity != moves:
                    since_s = real_time.monotonic()
                moves, still = activity, 0
                if busy or sending:
                    await asyncio.sleep(0.0005)
                continue
            still += 1
            if any(member.will_receive_records() for member in cluster.members):
                if waited_s > HANDLER_S:
                    raise TimedOutError(f"an app has not read its records within {HANDLER_S:g} s of real time")
            elif still >= IDLE_ITERATIONS:
                await _until_outboxes_are_empty()
                if self._activity == moves:
                    return

    def _are_sending(self, waited_s: float) -> bool:
        pending = [
            sender for sender in process_channels.senders if sender.channels is self._channels and not sender.idle
        ]
        if waited_s > SENDER_S:
            for sender in pending:
                process_channels.stopped(sender)
        return bool(pending)


async def _until_outboxes_are_empty() -> None:
    """Wait until the running outboxes have sent all committed records."""
    relays = sys.modules.get("ottla.database.relay")
    if relays is None:
        return
    for relay, loop in tuple(relays.running.items()):
        waiting = asyncio.run_coroutine_threadsafe(relay.until_empty(), loop)
        try:
            async with asyncio.timeout(HANDLER_S):
                await asyncio.wrap_future(waiting)
        except TimeoutError:
            raise TimedOutError(f"an outbox has not sent its records within {HANDLER_S:g} s of real time") from None


@cache
def _running_apps(process: int) -> RunningApps:  # noqa: ARG001 - a forked process has no copy of the thread
    return RunningApps()


def running_apps() -> RunningApps:
    """Return the object for the apps of this process."""
    return _running_apps(os.getpid())
