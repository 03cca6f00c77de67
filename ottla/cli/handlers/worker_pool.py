"""Runs an app in several processes."""

import asyncio
import signal
import sys
from contextlib import suppress
from typing import Protocol

import msgspec
from msgspec import structs

from ottla.app.lifecycle.blocked_loop import BLOCKED_MAX_S
from ottla.app.lifecycle.health import Health
from ottla.app.monitoring.metrics import AppReport, HandlerCounts, summed
from ottla.cli.handlers.worker import REPORT, STOP, ExitCode
from ottla.cli.terminal import echo
from ottla.common.child_process import KILL, ChildProcess, RestartBackoff
from ottla.common.concurrency import run_until_first_ends, wait_for_event, wait_for_futures

RESPONSE_S = 1.0
"""How long a process may take to report its state."""
REPORT_MAX_BYTES = 64 << 20
RESTART_PAUSES_S = (0.5, 1, 2, 4, 8, 16, 30)
BACKOFF_RESET_S = 60.0
"""A process that has run for this long did not fail at startup."""


class ServedApp(Protocol):
    """An app that runs in other processes: a WorkerPool, or a Reloader that has one."""

    async def run(self) -> ExitCode:
        """Run until stopped. Return whether everything succeeded."""
        ...

    async def report(self) -> AppReport:
        """Return the health and metrics of all processes together."""
        ...

    def stop(self) -> None:
        """Let handlers finish, and stop."""
        ...

    def kill(self) -> None:
        """Stop at once."""
        ...


class WorkerProcess:
    """A process that runs an app. It stops when this process ends."""

    def __init__(self, process: ChildProcess, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Take a started process and the connection to it."""
        self.process = process
        self._reader = reader
        self._writer = writer
        self._has_loaded = False
        self._report_request: asyncio.Task[None] | None = None
        self._requested_s = 0.0
        self.last = AppReport(Health(live=True, ready=False, reason="a process is starting"))
        """The last state that the process has reported."""

    @classmethod
    async def start(cls, target: str) -> WorkerProcess:
        """Start a process that loads the app."""
        process = ChildProcess.spawn("-m", "ottla.cli.handlers.worker", target)
        return cls(process, *await asyncio.open_connection(sock=process.connection, limit=REPORT_MAX_BYTES))

    async def loaded(self) -> bool:
        """Wait until the app is loaded. Return false if the process has ended."""
        # Windows resets the connections of a process that ends.
        with suppress(ConnectionError):
            self._has_loaded = await self._reader.read(1) != b""
        return self._has_loaded

    async def report(self) -> AppReport:
        """Return the app's state. Without a response, return the last known counts, and that the app is not ready."""
        if not self._has_loaded:
            return self.last
        loop = asyncio.get_running_loop()
        if self._report_request is None or self._report_request.done():
            # The request outlives this call if the process is blocked, so no TaskGroup here can own it. Later calls
            # wait for it, and it ends with the connection.
            self._report_request = asyncio.create_task(self._request_report())  # noqa: TID251
            self._requested_s = loop.time()
        await wait_for_futures([self._report_request], timeout_s=RESPONSE_S)
        if self._report_request.done():
            return self.last
        silent_s = loop.time() - self._requested_s
        health = Health(
            silent_s < BLOCKED_MAX_S, ready=False, reason=f"a process has not responded for {silent_s:.0f} s"
        )
        return structs.replace(self.last, health=health)

    async def _request_report(self) -> None:
        self._writer.write(REPORT)
        try:
            line = await self._reader.readuntil()
        except ConnectionError, asyncio.IncompleteReadError:
            self.last = structs.replace(self.last, health=Health(live=True, ready=False, reason="a process has ended"))
        else:
            self.last = msgspec.json.decode(line, type=AppReport)

    async def _kill_when_silent(self) -> None:
        """Kill the process if it stops responding. A call that holds the GIL also stops the process's own watchdog."""
        # This counts requests instead of reading the clock, because this process may have been suspended, too.
        unanswered = 0
        while unanswered * RESPONSE_S < BLOCKED_MAX_S:
            await self.report()
            if self._report_request is not None and not self._report_request.done():
                unanswered += 1
            else:
                unanswered = 0
                await asyncio.sleep(RESPONSE_S)
        echo(
            f"ottla: process {self.process.pid} has not responded for {BLOCKED_MAX_S:g} s and is killed. If a call "
            "holds the GIL for this long, run it in another process",
            err=True,
        )
        self.process.send_signal(KILL)

    def stop(self) -> None:
        """Let the process finish its running handlers, and end."""
        if sys.platform == "win32" and self._has_loaded:
            # SIGTERM would end it at once.
            self._writer.write(STOP)
        else:
            self.process.send_signal(signal.SIGTERM)

    async def ended(self) -> int:
        """Wait for the exit code; a negative one is the signal that ended the process. Kills a silent process."""
        await run_until_first_ends(self._exit(), self._kill_when_silent())
        code = await self.process.exit_code()
        self._writer.close()
        return code

    async def _exit(self) -> None:
        await self.process.exit_code()


class WorkerPool:
    """Runs several processes, and replaces any that ends, with increasing pauses.

    A record that crashes every process that handles it becomes a dead letter after its last attempt.
    """

    def __init__(self, target: str, count: int) -> None:
        """Prepare `count` processes for `target`, which names the app as `load` takes it."""
        self._target = target
        self._count = count
        self._workers: set[WorkerProcess] = set()
        self._loaded, self._stopping = asyncio.Event(), asyncio.Event()
        self._exit_code = ExitCode.OK
        self._past: list[HandlerCounts] = []
        """The counts of processes that have exited."""

    async def run(self) -> ExitCode:
        """Run until stopped, or until the app cannot be loaded and no process has loaded it before."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._supervise_worker())
            await self._loaded.wait()
            for _ in range(self._count - 1):
                tasks.create_task(self._supervise_worker())
        return self._exit_code

    async def report(self) -> AppReport:
        """Return the health and metrics of all processes together."""
        # A process that ends in the meantime must not be counted twice.
        past = self._past
        reports = await asyncio.gather(*(worker.report() for worker in self._workers))
        reasons = dict.fromkeys(report.health.reason for report in reports if not report.health.ready)
        missing = self._count - len(reports)
        if missing:
            reasons[f"{missing} of {self._count} processes are not running"] = None
        health = Health(all(report.health.live for report in reports), ready=not reasons, reason="; ".join(reasons))
        counts = summed((handler for report in reports for handler in report.handlers), past)
        ages = dict(sorted(age for report in reports for age in report.outbox_ages_s.items()))
        return AppReport(health, counts, [lag for report in reports for lag in report.lags], ages)

    def stop(self) -> None:
        """Ask all processes to stop."""
        if not self._stopping.is_set():
            self._stopping.set()
            self._loaded.set()
            for worker in self._workers:
                worker.stop()

    def kill(self) -> None:
        """Kill all processes."""
        for worker in self._workers:
            worker.process.send_signal(KILL)

    async def _supervise_worker(self) -> None:
        backoff = RestartBackoff(RESTART_PAUSES_S, BACKOFF_RESET_S)
        while not self._stopping.is_set():
            code = await self._run_worker()
            if self._stopping.is_set():
                return
            # Once the app has loaded, the cause may be temporary: a database that the module needs, or a handler.
            if code == ExitCode.UNSERVABLE and not self._loaded.is_set():
                self._exit_code = ExitCode.UNSERVABLE
                self.stop()
                return
            pause_s = backoff.note_failure(asyncio.get_running_loop().time())
            echo(f"ottla: a process has ended ({_cause(code)}); restarting in {pause_s:g} s", err=True)
            await wait_for_event(self._stopping, pause_s)

    async def _run_worker(self) -> int:
        worker = await WorkerProcess.start(self._target)
        self._workers.add(worker)
        if self._stopping.is_set():
            worker.stop()
        has_loaded = await worker.loaded()
        if has_loaded:
            self._loaded.set()
        code = await worker.ended()
        self._workers.discard(worker)
        # A sum that decreases would look like a restart of all processes.
        self._past = summed((), [*self._past, *worker.last.handlers])
        # SIGTERM itself ends a process only before or after its app runs.
        has_failed = has_loaded and code not in (ExitCode.OK, -signal.SIGTERM)
        if self._stopping.is_set() and has_failed and self._exit_code is ExitCode.OK:
            echo(f"ottla: a process has not stopped cleanly ({_cause(code)})", err=True)
            self._exit_code = ExitCode.FAILED
        return code


def _cause(code: int) -> str:
    return f"exit code {code}" if code >= 0 else signal.Signals(-code).name
