"""Restarts an app when its source changes."""

import asyncio
from pathlib import Path

from ottla.app.monitoring.metrics import AppReport
from ottla.cli.handlers.worker import ExitCode
from ottla.cli.handlers.worker_pool import WorkerPool
from ottla.cli.terminal import echo
from ottla.errors import ErrorCode, OttlaError


class NoWatcherError(OttlaError):
    """The library that watches files is missing."""

    code = ErrorCode.INVALID_CONFIG


class Reloader:
    """Runs a worker pool, and replaces it after each change of a .py file below a directory."""

    def __init__(self, target: str, count: int, folder: Path) -> None:
        """Prepare to watch `folder`. Raises NoWatcherError."""
        try:
            import watchfiles
        except ImportError:
            raise NoWatcherError("--reload needs watchfiles: pip install 'ottla[reload]'") from None
        self._target = target
        self._count = count
        self._folder = folder
        self._stopped = asyncio.Event()
        self._changes = watchfiles.awatch(folder, watch_filter=watchfiles.PythonFilter(), stop_event=self._stopped)
        self._pool = WorkerPool(target, count)

    async def run(self) -> ExitCode:
        """Run until stopped. If the app cannot be loaded, wait for the next change."""
        while True:
            # This task is awaited below. A TaskGroup would wrap the watcher's errors, and cancel the pool without
            # stopping its processes.
            serving = asyncio.create_task(self._pool.run())  # noqa: TID251
            changes = await anext(self._changes, None)
            self._pool.stop()
            ended = await serving
            if changes is None:
                return ended
            names = sorted({str(Path(path).relative_to(self._folder)) for _, path in changes})
            echo(f"ottla: {', '.join(names)} changed, restarting", err=True)
            self._pool = WorkerPool(self._target, self._count)

    async def report(self) -> AppReport:
        """Return the health and metrics of the current processes."""
        return await self._pool.report()

    def stop(self) -> None:
        """Stop the current worker pool and the watcher."""
        self._stopped.set()
        self._pool.stop()

    def kill(self) -> None:
        """Kill the processes of the current worker pool."""
        self._pool.kill()
