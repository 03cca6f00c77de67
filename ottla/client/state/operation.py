"""The requests of one `get` or `update`. Each is repeated unchanged until a node answers or refuses it for good."""

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from math import inf
from typing import Any

import grpc.aio

from ottla.client.cluster_view import ClusterView
from ottla.client.delayed.sender import may_be_stored
from ottla.client.errors import ClientError, NoBrokerError
from ottla.client.records import ConsumerRecord
from ottla.client.table.reader import error_of_call
from ottla.common.backoff import Backoff
from ottla.common.concurrency import cancelled_by_us
from ottla.errors import ErrorCode, OttlaError
from ottla.v1 import messaging_pb2 as pb
from ottla.v1 import messaging_pb2_grpc

ATTEMPT_S = 3.0
PAUSE_S, MAX_PAUSE_S = 0.05, 1.0


class Operation:
    """Makes requests, and knows whether a write may be stored. They need `time_limit` around them."""

    def __init__(self, view: ClusterView, rng: random.Random) -> None:
        self._view = view
        self._rng = rng
        self.is_in_doubt = False
        """Whether an attempt to write is on its way, or has got no final answer."""
        self.obstacle = "the cluster is slow; raise timeout_s"
        """Why the operation has not ended yet."""

    @asynccontextmanager
    async def time_limit(self, deadline_s: float, error: type[ClientError], what: str) -> AsyncIterator[None]:
        """Raise `error` at a time of the event loop."""
        try:
            async with asyncio.timeout_at(deadline_s) as limit:
                yield
        except TimeoutError:
            if not limit.expired():
                raise
            raise error(f"{what}: {self.obstacle}") from None

    async def learn_of(self, topic: str) -> None:
        """Put a topic into the view. Raises BrokerError if it does not exist."""
        await self._repeat(lambda: self._view.require(topic))

    async def get(self, request: pb.GetRequest) -> pb.GetResponse:
        """Raises ClientError."""
        return await self._ask(lambda stub, timeout_s: stub.Get(request, timeout=timeout_s))

    async def write(self, request: pb.PublishConditionalRequest | pb.PublishAtomicConditionalRequest) -> None:
        """Raises ClientError. After that, the request is or will be stored only if `is_in_doubt`."""

        async def attempt(stub: Any, timeout_s: float) -> None:
            is_atomic = isinstance(request, pb.PublishAtomicConditionalRequest)
            method = stub.PublishAtomicConditional if is_atomic else stub.PublishConditional
            was_in_doubt, self.is_in_doubt = self.is_in_doubt, True
            try:
                await method(request, timeout=timeout_s)
            except grpc.aio.AioRpcError as error:
                self.is_in_doubt = was_in_doubt or may_be_stored(error)
                raise

        try:
            await self._ask(attempt)
        except ClientError as error:
            # This is the only refusal that also holds for the earlier attempts.
            if error.code is ErrorCode.KEY_CONFLICT:
                self.is_in_doubt = False
            raise

    async def _ask[Reply](
        self, attempt: Callable[[messaging_pb2_grpc.MessagingServiceAsyncStub, float], Awaitable[Reply]]
    ) -> Reply:
        return await self._repeat(lambda: self._view.ask_messaging(attempt, timeout_s=ATTEMPT_S))

    async def _repeat[Reply](self, call: Callable[[], Awaitable[Reply]]) -> Reply:
        async def attempt() -> Reply:
            try:
                return await call()
            except grpc.aio.AioRpcError as error:
                raise error_of_call("a node", error) from None
            except asyncio.CancelledError:
                if cancelled_by_us():
                    raise
                raise NoBrokerError("the connection was closed") from None

        def is_temporary(error: OttlaError) -> bool:
            self.obstacle = str(error)
            return error.retriable and error.code is not ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

        return await Backoff(PAUSE_S, MAX_PAUSE_S, rng=self._rng).retry(attempt, inf, is_temporary)


def found_record(view: ClusterView, topic: str, response: pb.GetResponse) -> ConsumerRecord | None:
    """Return the record of a response as it is stored, so possibly with a claim check."""
    if not response.HasField("record"):
        return None
    record = response.record
    headers = tuple((each.key, each.value if each.HasField("value") else None) for each in record.headers)
    position = topic, response.partition, record.offset, record.timestamp_ms
    return ConsumerRecord(*position, record.key, record.value, headers, view.topic_id(topic))
