"""Clients that use Read, and continue with their cursors at other nodes."""

import asyncio
import random
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Any, cast

import grpc.aio
from google.rpc.error_details_pb2 import ErrorInfo
from grpc_status.rpc_status import from_call

from ottla.chaos.clients.messaging import KEEPALIVE_MS, SILENCE_S, MessagingClient, polled_values
from ottla.chaos.clients.ports import ClientSetup, MemberPositions
from ottla.chaos.history import Polled, ReadOp
from ottla.client.errors import ClientError
from ottla.v1 import messaging_pb2 as pb

CALL_SECONDS = (0, 0.5, 0.5, 2, 2, 30)
"""Short calls test the cursors. Long ones meet faults, and show a stream that stands still."""
PAUSE_MAX_S = 0.2
"""Between two calls, so that the next one has records to catch up with. It is too short to count as downtime."""


class OutOfRangeError(ClientError):
    """A node says that a reader cannot continue at its position."""

    def __init__(self, error: grpc.aio.AioRpcError) -> None:
        super().__init__(error.details() or "")
        status, info = from_call(cast("Any", error)), ErrorInfo()
        has_info = status is not None and any(detail.Unpack(info) for detail in status.details)
        self.reason: str = info.reason if has_info else error.code().name


class ReadClient(MessagingClient):
    """Makes each call at the next node."""

    async def read_responses(self, request: pb.ReadRequest) -> AsyncGenerator[pb.ReadResponse]:
        """Yield the responses of one call, whose end is an error. Raises OutOfRangeError, ClientError."""
        request.topic, request.keepalive_ms = self._setup.topic, KEEPALIVE_MS
        async with self._node() as stub:
            self._stubs.append(self._stubs.pop(0))
            stream = stub.Read(request)
            try:
                while True:
                    async with asyncio.timeout(SILENCE_S):
                        response = await stream.read()
                    if not isinstance(response, pb.ReadResponse):
                        raise EOFError
                    yield response
            except grpc.aio.AioRpcError as error:
                if error.code() is grpc.StatusCode.OUT_OF_RANGE:
                    raise OutOfRangeError(error) from error
                raise
            finally:
                stream.cancel()


class ReadWorkloadConsumer(ReadClient):
    """Implements WorkloadConsumer. After OUT_OF_RANGE, it starts again at the beginning."""

    def __init__(self, setup: ClientSetup, positions: MemberPositions) -> None:
        super().__init__(setup)
        self._name, self._recorder = positions.client, positions.recorder
        self._rng = random.Random(setup.seed)
        self._cursor = ""
        self._call = self._recorded_call()

    async def disconnect(self) -> None:
        await self._call.aclose()
        await super().disconnect()

    async def poll_values(self) -> list[Polled]:
        while (values := await anext(self._call, None)) is None:
            await asyncio.sleep(self._rng.uniform(0, PAUSE_MAX_S))
            self._call = self._recorded_call()
        return values

    async def _recorded_call(self) -> AsyncGenerator[list[Polled]]:
        now = self._recorder.now
        start, seconds = now(), self._rng.choice(CALL_SECONDS)
        records, caught_up_after, reason = list[Polled](), -1, ""
        request = pb.ReadRequest(cursor=self._cursor, skip_deleted=self._setup.skips_deleted)
        if self._cursor and not seconds:
            # The next call must continue in the other partitions, too. A longer call would look like their downtime.
            request.partitions.append(self._rng.randrange(self._setup.partitions))
        try:
            async with aclosing(self.read_responses(request)) as responses:
                async for response in responses:
                    self._cursor, values = response.cursor, polled_values(response.records)
                    records += values
                    if response.caught_up and caught_up_after < 0:
                        caught_up_after = len(records)
                    yield values
                    if now() >= start + seconds:
                        return
        except OutOfRangeError as error:
            self._cursor, reason = "", error.reason
            raise
        finally:
            topic = self._setup.topic
            self._recorder.record(ReadOp(now(), start, self._name, topic, tuple(records), caught_up_after, reason))
