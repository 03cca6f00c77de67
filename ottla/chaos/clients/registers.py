"""Uses a committed offset and topic settings as registers, for the linearizability checker."""

import asyncio
import itertools
import random
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Literal, Protocol

import grpc.aio

from ottla.chaos.clients.offset_stores import TIMEOUT_S, GrpcOffsetStore, KafkaOffsetStore
from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.history import OpStatus, RegisterOp
from ottla.chaos.recorder import HistoryRecorder
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import BrokerError, ClientError
from ottla.v1 import admin_pb2, admin_pb2_grpc

PAUSE_MAX_S = 1.0
SETTINGS = ("delete.retention.ms", "min.compaction.lag.ms")
"""They have no effect on a topic that is not compacted."""
FIRST_SETTING = 10**9


class OffsetStore(Protocol):
    """The committed offset of partition 0. Each request is sent once, because a hidden retry could write a value twice.

    `fetch_offset` and `commit_offset` raise ClientError.
    """

    async def find_coordinator(self) -> None:
        """Find the coordinator, unless the last request to it has succeeded. Raises ClientError."""
        ...

    async def fetch_offset(self) -> int: ...
    async def commit_offset(self, offset: int) -> None: ...
    async def disconnect(self) -> None: ...


class OffsetRegisterClient:
    """Commits and fetches an offset, with the protocol of its setup."""

    def __init__(self, name: str, setup: ClientSetup, values: Iterator[int], recorder: HistoryRecorder) -> None:
        self._name = name
        self._values = values
        """All clients of the register share it, so that each write is unique."""
        self._recorder = recorder
        self._rng = random.Random(setup.seed)
        self._store: OffsetStore = (
            KafkaOffsetStore(setup, self._rng) if setup.kind == "kafka" else GrpcOffsetStore(setup, self._rng)
        )

    async def run(self) -> None:
        """Read and write until cancelled."""
        try:
            while True:
                await asyncio.sleep(self._rng.uniform(0, PAUSE_MAX_S))
                # The history has a failed operation with an unknown result.
                with suppress(ClientError):
                    await self._store.find_coordinator()
                    await self._operate("read" if self._rng.random() < 0.6 else "write")
        finally:
            await self._store.disconnect()

    async def _operate(self, function: Literal["read", "write"]) -> None:
        start, value = self._recorder.now(), None
        status: OpStatus = "info"
        try:
            if function == "read":
                offset = await self._store.fetch_offset()
                value = offset if offset >= 0 else None
            else:
                value = next(self._values)
                await self._store.commit_offset(value)
            status = "ok"
        finally:
            end = self._recorder.now()
            self._recorder.record(RegisterOp(end, start, self._name, "the committed offset", function, value, status))


class MetadataRegisterClient:
    """Changes its own setting of the topic on a random node, and then reads the settings of all clients there.

    As in Kafka, a node describes settings from its own copy of the metadata, which may be old. But it confirms a change
    only when that copy has it, so the read must see every change that was confirmed before this one began.
    """

    def __init__(self, name: str, setup: ClientSetup, setting: str, recorder: HistoryRecorder) -> None:
        self._name = name
        self._setting = setting
        self._recorder = recorder
        self._topic = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_TOPIC, name=setup.topic)
        self._rng = random.Random(setup.seed)
        self._view = ClusterView(setup.bootstrap)

    async def run(self) -> None:
        """Write and read until cancelled."""
        stubs = [admin_pb2_grpc.AdminServiceStub(self._view.channel(address)) for address in self._view.known_addresses]
        try:
            for value in itertools.count():
                await asyncio.sleep(self._rng.uniform(0, 3 * PAUSE_MAX_S))
                stub, start = self._rng.choice(stubs), self._recorder.now()
                # The history has a failed write with an unknown result, and a failed read proves nothing.
                with suppress(ClientError, grpc.aio.AioRpcError):
                    await self._write_setting(stub, start, value)
                    await self._read_settings(stub, start)
        finally:
            await self._view.close()

    async def _write_setting(self, stub: Any, start: float, value: int) -> None:
        change = admin_pb2.ConfigChange(resource=self._topic, set={self._setting: str(FIRST_SETTING + value)})
        status: OpStatus = "info"
        try:
            response = await stub.AlterConfigs(admin_pb2.AlterConfigsRequest(changes=[change]), timeout=TIMEOUT_S)
            if response.resources[0].HasField("error"):
                raise BrokerError(response.resources[0].error)
            status = "ok"
        finally:
            end = self._recorder.now()
            self._recorder.record(RegisterOp(end, start, self._name, self._setting, "write", value, status))

    async def _read_settings(self, stub: Any, start: float) -> None:
        response = await stub.DescribeConfigs(
            admin_pb2.DescribeConfigsRequest(resources=[self._topic]), timeout=TIMEOUT_S
        )
        for entry in response.resources[0].entries:
            if entry.name in SETTINGS:
                value = int(entry.value) - FIRST_SETTING if int(entry.value) >= FIRST_SETTING else None
                self._recorder.record(
                    RegisterOp(self._recorder.now(), start, self._name, entry.name, "read", value, "ok")
                )
