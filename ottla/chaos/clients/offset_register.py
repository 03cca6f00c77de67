"""Uses one committed offset as a register, for the linearizability checker."""

import asyncio
import random
from collections.abc import Iterator
from typing import Any, Literal

import grpc.aio

from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.history import OpStatus, RegisterOp
from ottla.chaos.recorder import HistoryRecorder
from ottla.client.cluster_view import ClusterView
from ottla.client.coordinator_link import CoordinatorLink
from ottla.client.errors import BrokerError, ClientError
from ottla.v1 import common_pb2, groups_pb2_grpc
from ottla.v1 import groups_pb2 as pb

PAUSE_MAX_S = 1.0
TIMEOUT_S = 3.0


class OffsetRegisterClient:
    """Commits and fetches an offset. It sends each request once, because a hidden retry could write a value twice."""

    def __init__(self, name: str, setup: ClientSetup, values: Iterator[int], recorder: HistoryRecorder) -> None:
        """values: shared by all clients of the register, so that each write is unique."""
        self._name = name
        self._setup = setup
        self._values = values
        self._recorder = recorder
        self._rng = random.Random(setup.seed)
        self._view = ClusterView(setup.bootstrap)

    async def run(self) -> None:
        """Read and write until cancelled."""
        link, stub = CoordinatorLink(self._view, self._setup.group, self._rng), None
        try:
            while True:
                await asyncio.sleep(self._rng.uniform(0, PAUSE_MAX_S))
                try:
                    stub = stub or groups_pb2_grpc.GroupServiceStub(self._view.channel(await link.find()))
                    await self._operate(stub, "read" if self._rng.random() < 0.6 else "write")
                except (ClientError, grpc.aio.AioRpcError):
                    # The history has the operation with an unknown result.
                    stub = None
        finally:
            await self._view.close()

    async def _operate(self, stub: Any, function: Literal["read", "write"]) -> None:
        start, value = self._recorder.now(), None
        status: OpStatus = "info"
        try:
            if function == "read":
                value = await self._fetch(stub)
            else:
                value = next(self._values)
                await self._commit(stub, value)
            status = "ok"
        finally:
            end = self._recorder.now()
            self._recorder.record(RegisterOp(end, start, self._name, "the committed offset", function, value, status))

    async def _fetch(self, stub: Any) -> int | None:
        partitions = [common_pb2.TopicPartition(topic=self._setup.topic)]
        request = pb.FetchOffsetsRequest(group_id=self._setup.group, partitions=partitions)
        reply = await stub.FetchOffsets(request, timeout=TIMEOUT_S)
        if reply.HasField("error"):
            raise BrokerError(reply.error)
        return int(reply.offsets[0].offset) if reply.offsets[0].offset >= 0 else None

    async def _commit(self, stub: Any, value: int) -> None:
        offsets = [pb.OffsetToCommit(topic=self._setup.topic, offset=value)]
        request = pb.CommitOffsetsRequest(group_id=self._setup.group, offsets=offsets)
        (result,) = (await stub.CommitOffsets(request, timeout=TIMEOUT_S)).offsets
        if result.HasField("error"):
            raise BrokerError(result.error)
