"""Calls librdkafka in a child process, so that the test can kill it with SIGKILL."""

import asyncio
import json
import signal
from contextlib import suppress
from typing import Any, Literal

from ottla.chaos.clients import kafka_child
from ottla.chaos.clients.settings import SETTINGS
from ottla.chaos.errors import ChaosError
from ottla.client.errors import ClientError
from ottla.client.kafka.client import KafkaClient
from ottla.common.child_process import ChildProcess

REPLY_BYTES = 4096


def process_settings(bootstrap: str) -> dict[str, Any]:
    """Return the settings for a client in a child process. Raises ChaosError."""
    # Without a connection to each broker, the library looks for a coordinator only twice a second.
    settings = SETTINGS | KafkaClient(bootstrap).librdkafka_settings() | {"enable.sparse.connections": False}
    if "oauth_cb" in settings:
        raise ChaosError("`kafka` in [transactions] or [shares] cannot use a token: use a password or a certificate")
    return settings


class KafkaProcess:
    """Runs an application of `kafka_child.py`."""

    def __init__(self, application: Literal["transactions", "shares"], timeout_s: float) -> None:
        # The settings follow in a call. On the command line, other users could read a password.
        self._process = ChildProcess.spawn("-P", kafka_child.__file__, application, str(timeout_s))
        self._process.connection.setblocking(False)

    async def kill(self) -> None:
        """End the process with SIGKILL."""
        with self._process.connection:
            await self._process.stop(signal.SIGKILL)

    async def call(self, method: str, *arguments: object) -> Any:
        """Return the result of a method. Raises ClientError, and ChaosError if the process has ended."""
        loop, connection, reply = asyncio.get_running_loop(), self._process.connection, b""
        with suppress(ConnectionError):
            await loop.sock_sendall(connection, json.dumps([method, *arguments]).encode() + b"\n")
            while not reply.endswith(b"\n") and (data := await loop.sock_recv(connection, REPLY_BYTES)):
                reply += data
        if not reply.endswith(b"\n"):
            raise ChaosError(f"librdkafka's process ended with code {await self._process.exit_code()} in {method}")
        result, error = json.loads(reply)
        if error:
            raise ClientError(error)
        return result
