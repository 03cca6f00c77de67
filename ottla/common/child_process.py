"""Supervises child processes: starts, signals, awaits and stops them, and spaces out their restarts."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import ExitStack, suppress
from typing import Any

from ottla.common.concurrency import wait_for_futures

if sys.platform == "win32":
    KILL = signal.SIGTERM
    """Windows cannot send signals: `os.kill` ends the process at once."""
else:
    KILL = signal.SIGKILL


class ChildProcess:
    """Controls one process. The child must end when `connection` closes, so that it does not outlive its parent."""

    def __init__(self, pid: int, connection: socket.socket, reap: Callable[[], int]) -> None:
        """`reap` blocks until the process has ended and returns its exit code. The caller closes `connection`."""
        self.pid = pid
        self.connection = connection
        self.was_stopped = False
        """Whether this process has sent it SIGTERM or SIGKILL."""
        self._exit_code = Future[int]()
        # A running future cannot be cancelled by one of its waiters.
        self._exit_code.set_running_or_notify_cancel()
        threading.Thread(target=lambda: self._exit_code.set_result(reap()), name="reaper", daemon=True).start()

    @classmethod
    def spawn(cls, *arguments: str, **options: Any) -> ChildProcess:
        """Start Python, which gets its end of the connection from `parent_connection`. Raises OSError.

        `options` are passed to Popen. Any thread may call this.
        """
        parent_end, child_end = socket.socketpair()
        with child_end, ExitStack() as on_failure:
            on_failure.enter_context(parent_end)
            process = _start(arguments, child_end, options)
            on_failure.pop_all()
        return cls(process.pid, parent_end, process.wait)

    @property
    def has_ended(self) -> bool:
        """Whether the exit code is known."""
        return self._exit_code.done()

    def exit_code(self) -> asyncio.Future[int]:
        """Return a future for the exit code; a negative one is the signal that ended the process."""
        return asyncio.wrap_future(self._exit_code)

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal unless the process has ended."""
        if not self.has_ended:
            self.was_stopped |= number in (signal.SIGTERM, KILL)
            # Windows denies access to a process that has just ended.
            with suppress(PermissionError if sys.platform == "win32" else ProcessLookupError):
                os.kill(self.pid, number)

    async def stop(self, number: signal.Signals, grace_s: float | None = None) -> bool:
        """Send a signal, and SIGKILL after `grace_s`. Returns whether the process has ended before that."""
        self.send_signal(number)
        ended, _ = await wait_for_futures([self.exit_code()], timeout_s=grace_s)
        self.send_signal(KILL)
        return bool(ended)


def _start(arguments: Sequence[str], connection: socket.socket, options: dict[str, Any]) -> subprocess.Popen[bytes]:
    """Start Python in a process group of its own, which keeps Ctrl-C away."""
    if sys.platform == "win32":
        # A socket cannot be inherited there, only shared with one process. A virtual environment's python.exe starts
        # a second process, so this starts the real interpreter in its place, as multiprocessing does.
        process = subprocess.Popen(
            [getattr(sys, "_base_executable", sys.executable), *arguments],
            stdin=subprocess.PIPE,
            creationflags=subprocess.CREATE_NEW_PROCESS_GROUP,
            env=options.pop("env", os.environ) | {"__PYVENV_LAUNCHER__": sys.executable},
            **options,
        )
        assert process.stdin is not None
        with process.stdin:
            process.stdin.write(connection.share(process.pid))
        return process
    # If the parent is killed, the kernel ends a paused orphaned group.
    return subprocess.Popen([sys.executable, *arguments], stdin=connection.fileno(), process_group=0, **options)


def parent_connection() -> socket.socket:
    """Return the connection in a process that `ChildProcess.spawn` has started. Its standard input is then empty."""
    if sys.platform == "win32":
        return socket.fromshare(sys.stdin.buffer.read())
    connection = socket.socket(fileno=os.dup(0))
    devnull = os.open(os.devnull, os.O_RDONLY)
    os.dup2(devnull, 0)
    os.close(devnull)
    return connection


class RestartBackoff:
    """Keeps a process that fails again and again from using up the processor. Pure."""

    def __init__(self, pauses_s: Sequence[float], reset_s: float) -> None:
        """The last pause repeats. They begin again with the first if no failure follows a pause within `reset_s`."""
        self._pauses_s = pauses_s
        self._reset_s = reset_s
        self.failures = 0
        self.restart_at_s = 0.0

    def note_failure(self, now_s: float) -> float:
        """Count a failure, and return the pause before the next start."""
        self.failures = self.failures + 1 if now_s - self.restart_at_s < self._reset_s else 1
        pause_s = self._pauses_s[: self.failures][-1]
        self.restart_at_s = now_s + pause_s
        return pause_s
