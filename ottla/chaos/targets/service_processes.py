"""The instances of a service that the test starts with a shell command, and stops at its end."""

import asyncio
import signal
from collections import deque
from typing import NamedTuple

from ottla.chaos.errors import ChaosError
from ottla.chaos.scenario import AppWorkload
from ottla.chaos.targets.ports import LINE_MAX, LOG_LINES_MAX, ChaosTarget, LogLine
from ottla.chaos.targets.shell import ShellResult, client_environment, run_shell, signal_group
from ottla.common.concurrency import wait_for_futures
from ottla.test_cluster.nodes import Action

STOP_TIMEOUT_S = 10.0
"""The time from SIGTERM to SIGKILL, as with `docker stop`."""
READ_BYTES = 1 << 16


class _Instance(NamedTuple):
    process: asyncio.subprocess.Process
    logging: asyncio.Task[None]
    """It ends when all processes of the instance have closed their output, which the shell alone does not show."""


class ServiceProcesses:
    """Implements ServiceInstances. Signals go to the process group of an instance's shell."""

    def __init__(self, app: AppWorkload) -> None:
        self._command = app.command
        self.names = tuple(f"instance-{number}" for number in range(1, app.instances + 1))
        self._environment: dict[str, str] = {}
        self._instances: dict[str, _Instance] = {}
        self._logs = {name: deque[tuple[float, bytes]](maxlen=LOG_LINES_MAX) for name in self.names}

    async def open(self, target: ChaosTarget) -> None:
        self._environment = client_environment(target.kafka, target.grpc)
        for name in self.names:
            await self.perform("start", name)

    async def close(self) -> None:
        await asyncio.gather(*(self.perform("stop", name) for name in self._instances))

    async def perform(self, action: Action, instance: str) -> None:
        if action == "start":
            await self._start(instance)
            return
        process, logging = self._instances[instance]
        if action in ("pause", "resume"):
            signal_group(process, signal.SIGSTOP if action == "pause" else signal.SIGCONT)
            return
        for number in (signal.SIGTERM, signal.SIGKILL) if action == "stop" else (signal.SIGKILL,):
            signal_group(process, number)
            await wait_for_futures([logging], timeout_s=STOP_TIMEOUT_S)
        if not logging.done():
            logging.cancel()
            raise ChaosError(f"a process of {instance} has left its group and still runs: keep it in the foreground")
        logging.result()

    async def _start(self, name: str) -> None:
        if name in self._instances:
            # A shell that has ended may have left programs behind.
            await self.perform("kill", name)
        process = await asyncio.create_subprocess_shell(
            self._command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            env=self._environment | {"INSTANCE": str(self.names.index(name) + 1)},
            start_new_session=True,
        )
        # The task must outlive the cancellation of the test, because a full pipe would block a graceful stop.
        self._instances[name] = _Instance(process, asyncio.create_task(self._log(name, process)))  # noqa: TID251

    async def _log(self, name: str, process: asyncio.subprocess.Process) -> None:
        assert process.stdout is not None
        loop, rest = asyncio.get_running_loop(), b""
        while chunk := await process.stdout.read(READ_BYTES):
            *lines, rest = (rest[:READ_BYTES] + chunk).split(b"\n")
            self._logs[name].extend((loop.time(), line[:LINE_MAX]) for line in lines)
        if rest:
            self._logs[name].append((loop.time(), rest[:LINE_MAX]))
        await process.wait()

    async def ended(self) -> list[str]:
        return [name for name, instance in self._instances.items() if instance.process.returncode is not None]

    async def log_lines(self, instance: str) -> list[LogLine]:
        now = asyncio.get_running_loop().time()
        return [LogLine(now - time, line.decode(errors="replace")) for time, line in self._logs[instance]]

    async def run_command(self, command: str, service: str, timeout_s: float) -> ShellResult:
        assert not service
        return await run_shell(command, timeout_s, self._environment)
