"""Runs librdkafka's transactional producer in a child process, so that the test can kill it with SIGKILL."""

import asyncio
import json
import signal
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from ottla.chaos.clients.kafka import SETTINGS
from ottla.chaos.errors import ChaosError
from ottla.chaos.history import TransactionWrite
from ottla.chaos.transactions import kafka_process
from ottla.chaos.transactions.ports import CALL_TIMEOUT_S, ProcessorSetup
from ottla.client.errors import ClientError
from ottla.client.kafka.client import KafkaClient
from ottla.common.child_process import ChildProcess

REPLY_BYTES = 4096


class KafkaTransactionalProducer:
    """Implements TransactionalProducer."""

    def __init__(self, setup: ProcessorSetup) -> None:
        self._input = setup.client.topic, setup.partition
        # Without a connection to each broker, the library looks for a coordinator only twice a second.
        common = (
            SETTINGS | KafkaClient(setup.client.bootstrap).librdkafka_settings() | {"enable.sparse.connections": False}
        )
        if "oauth_cb" in common:
            raise ChaosError("the processor `kafka` cannot log in with a token: use a password or a certificate")
        timeout_ms = round(1000 * setup.workload.timeout_seconds)
        producer = common | {"transactional.id": setup.transactional_id, "transaction.timeout.ms": timeout_ms}
        consumer = common | {"group.id": setup.client.group, "enable.auto.commit": False}
        # Not on the command line, where other users could read a password.
        self._settings = producer, consumer
        self._process = ChildProcess.spawn("-P", kafka_process.__file__, str(CALL_TIMEOUT_S))
        self._process.connection.setblocking(False)

    async def connect(self) -> None:
        await self._call("connect", *self._settings)

    async def kill(self) -> None:
        with self._process.connection:
            await self._process.stop(signal.SIGKILL)

    async def committed_offset(self) -> int:
        return int(await self._call("committed_offset", *self._input))

    async def begin_transaction(self) -> None:
        await self._call("begin")

    async def send_records(self, writes: Sequence[TransactionWrite]) -> list[int]:
        return list(await self._call("send_records", writes))

    async def send_offset(self, offset: int) -> None:
        await self._call("send_offset", *self._input, offset)

    async def end_transaction(self, *, commit: bool) -> None:
        await self._call("commit" if commit else "abort")

    async def _call(self, method: str, *arguments: object) -> Any:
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
