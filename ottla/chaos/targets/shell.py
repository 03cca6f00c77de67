"""Runs the shell commands of a user: hooks, and the commands that drive and query a service."""

import asyncio
import os
import signal
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

from ottla.common.concurrency import run_uncancelled

OUTPUT_MAX = 16 << 20
MESSAGE_MAX = 500


class ShellResult(NamedTuple):
    """A command that has ended. An output of OUTPUT_MAX bytes or more is incomplete."""

    code: int
    output: bytes
    errors: bytes

    @property
    def failure(self) -> str:
        """The end of a sentence about the command, if its code is not 0."""
        text = (self.errors or self.output)[-MESSAGE_MAX:].decode(errors="replace").strip()
        return f"ended with code {self.code}: {text or 'no output'}"


async def run_shell(command: str, timeout_s: float, environment: Mapping[str, str] | None = None) -> ShellResult:
    """Run a command to its end. A cancellation or a TimeoutError first kills it, with its children."""
    # A pipe would stay open as long as a broker that a hook starts.
    with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
        process = await asyncio.create_subprocess_shell(
            command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=output,
            stderr=errors,
            env=environment,
            start_new_session=True,
        )
        try:
            async with asyncio.timeout(timeout_s):
                code = await process.wait()
        except BaseException:
            signal_group(process, signal.SIGKILL)
            await run_uncancelled(process.wait())
            raise
        output.seek(0)
        errors.seek(0)
        return ShellResult(code, output.read(OUTPUT_MAX), errors.read(OUTPUT_MAX))


def signal_group(process: asyncio.subprocess.Process, number: int) -> None:
    """Signal a shell that leads its session, and the programs that it has started, unless all have ended."""
    # macOS refuses to signal a group that has only zombies.
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, number)


def client_environment(kafka: str, grpc: str) -> dict[str, str]:
    """Return the test's environment with the addresses of the cluster, for the commands of a service."""
    return {**os.environ, "KAFKA_BOOTSTRAP": kafka, "OTTLA_BOOTSTRAP": grpc}
