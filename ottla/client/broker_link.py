"""One StreamProduce stream to one broker."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from math import inf
from typing import NamedTuple

import grpc
import grpc.aio

from ottla.client.batches import Batch, PartitionQueue
from ottla.client.errors import NoBrokerError, plain_reason
from ottla.common.concurrency import cancelled_by_us, run_until_first_ends
from ottla.records.compression import Compression
from ottla.v1 import log_pb2 as pb
from ottla.v1 import log_pb2_grpc

LARGE_BYTES = 32 << 10
"""On a slow link, a longer request may keep the node silent until gRPC sends a ping. That would wait behind the data
and time out, so the node is asked for keepalives first.
"""
KEEPALIVES_RENEWAL_S = 20.0
"""The node sends keepalives for a minute after each request for them."""


class InFlightBatch(NamedTuple):
    """A batch in flight."""

    queue: PartitionQueue
    batch: Batch


class InFlightRequest(NamedTuple):
    """The batches of one request, and the event loop's time when it was queued, in seconds."""

    parts: Sequence[InFlightBatch]
    sent_s: float


Answered = Callable[[InFlightRequest, pb.ProduceResponse], None]
Broken = Callable[["BrokerLink", Sequence[InFlightRequest], Exception], None]


class BrokerLink:
    """Sends Produce requests in order. Reports the unanswered ones when the stream breaks."""

    def __init__(
        self,
        node_id: int,
        address: str,
        channel: grpc.aio.Channel,
        acks: pb.Acks.ValueType,
        timeout_s: float,
        answered: Answered,
        broken: Broken,
    ) -> None:
        self.node_id = node_id
        self._node = f"node {node_id} at {address}"
        self._stub: log_pb2_grpc.LogServiceAsyncStub = log_pb2_grpc.LogServiceStub(channel)
        self._acks = acks
        self._timeout_ms = int(timeout_s * 1000)
        self._answered = answered
        self._broken = broken
        self._outstanding: dict[int, InFlightRequest] = {}
        self._unsent: deque[pb.StreamProduceRequest] = deque()
        self._wake = asyncio.Event()
        self._correlation_id = 0
        self._call: grpc.aio.StreamStreamCall[pb.StreamProduceRequest, pb.StreamProduceResponse] | None = None
        self._reason: Exception | None = None
        self._asked_for_keepalives_s = -inf
        self.advanced_s = -inf
        """When the oldest request was last answered. Until then, the next one may have waited behind it on the link."""

    @property
    def oldest(self) -> InFlightRequest | None:
        """Return the request that has waited longest for its response."""
        return next(iter(self._outstanding.values()), None)

    @property
    def outstanding(self) -> Sequence[InFlightRequest]:
        """Return all requests without a response."""
        return list(self._outstanding.values())

    def send(self, parts: Sequence[InFlightBatch], compression: Compression, transactional_id: str) -> None:
        """Queue one request.

        Args:
            transactional_id: "" outside of transactions.
        """
        self._correlation_id += 1
        request = pb.ProduceRequest(acks=self._acks, timeout_ms=self._timeout_ms, transactional_id=transactional_id)
        for queue, batch in parts:
            batches = batch.sealed(compression, transactional=bool(transactional_id))
            request.partitions.add(
                topic=queue.topic, partition=queue.partition, batches=batches, topic_id=batch.topic_id
            )
        self._outstanding[self._correlation_id] = InFlightRequest(parts, asyncio.get_running_loop().time())
        self._unsent.append(pb.StreamProduceRequest(correlation_id=self._correlation_id, request=request))
        self._wake.set()

    def break_off(self, reason: Exception) -> None:
        """Close the stream. The unanswered requests fail with `reason`."""
        self._reason = reason
        if self._call is not None:
            self._call.cancel()

    async def run_produce_stream(self) -> None:
        """Send and receive until the stream breaks, then report the unanswered requests."""
        error: Exception = NoBrokerError(f"{self._node} ended the stream")
        try:
            self._call = self._stub.StreamProduce()
            await run_until_first_ends(self._write(self._call), self._read(self._call))
        except grpc.aio.AioRpcError as cause:
            error = NoBrokerError(f"the connection to {self._node} broke: {plain_reason(cause)}")
        except (NoBrokerError, asyncio.InvalidStateError) as cause:
            error = NoBrokerError(f"the connection to {self._node} broke: {cause}")
        finally:
            if self._call is not None:
                self._call.cancel()
        self._broken(self, self.outstanding, self._reason or error)

    async def _write(self, call: grpc.aio.StreamStreamCall[pb.StreamProduceRequest, pb.StreamProduceResponse]) -> None:
        now_s = asyncio.get_running_loop().time
        while True:
            await self._wake.wait()
            self._wake.clear()
            while self._unsent:
                is_due = now_s() - self._asked_for_keepalives_s > KEEPALIVES_RENEWAL_S
                if is_due and self._unsent[0].ByteSize() > LARGE_BYTES:
                    self._asked_for_keepalives_s = now_s()
                    await call.write(pb.StreamProduceRequest(send_keepalives=True))
                await call.write(self._unsent.popleft())

    async def _read(self, call: grpc.aio.StreamStreamCall[pb.StreamProduceRequest, pb.StreamProduceResponse]) -> None:
        while True:
            try:
                message = await call.read()
            except asyncio.CancelledError:
                if cancelled_by_us():
                    raise
                raise NoBrokerError("the call was cancelled") from None
            if not isinstance(message, pb.StreamProduceResponse):
                raise NoBrokerError(f"{self._node} ended the stream")
            if message.correlation_id == next(iter(self._outstanding), None):
                self.advanced_s = asyncio.get_running_loop().time()
            request = self._outstanding.pop(message.correlation_id, None)
            if request is not None:
                self._answered(request, message.response)
