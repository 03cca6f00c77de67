"""A StreamFetch stream from one broker."""

import asyncio
from collections.abc import Callable
from itertools import islice

import grpc
import grpc.aio

from ottla.client.errors import NoBrokerError, plain_reason
from ottla.client.offsets import ISOLATION_LEVELS, IsolationLevel
from ottla.common.concurrency import cancelled_by_us, run_until_first_ends
from ottla.v1 import common_pb2, log_pb2_grpc
from ottla.v1 import log_pb2 as pb

Call = grpc.aio.StreamStreamCall[pb.StreamFetchRequest, pb.StreamFetchResponse]
Fetched = Callable[["FetchLink", pb.PartitionFetched, int], None]
Broken = Callable[["FetchLink", Exception], None]

MAX_PARTITIONS_PER_MESSAGE = 5000
"""Half of a node's limit for one message."""


class FetchLink:
    """Sends subscriptions and receives records, limited by the granted credit."""

    def __init__(
        self,
        node_id: int,
        address: str,
        channel: grpc.aio.Channel,
        credit_bytes: int,
        fetched: Fetched,
        broken: Broken,
        isolation_level: IsolationLevel = "read_committed",
    ) -> None:
        self.node_id = node_id
        self._node = f"node {node_id} at {address}"
        self._stub: log_pb2_grpc.LogServiceAsyncStub = log_pb2_grpc.LogServiceStub(channel)
        self._credit_bytes = credit_bytes
        self._isolation_level = ISOLATION_LEVELS[isolation_level]
        self._fetched = fetched
        self._broken = broken
        self._subscribe: dict[tuple[str, int], pb.FetchPartition] = {}
        self._unsubscribe: list[common_pb2.TopicPartition] = []
        self._returned_bytes = 0
        self._wake = asyncio.Event()
        self.heard_s = asyncio.get_running_loop().time()
        """When the stream was opened or got its last response, apart from keepalives."""

    def subscribe(
        self, topic: str, partition: int, offset: int, leader_epoch: int, subscription_id: int, topic_id: str = ""
    ) -> None:
        """Subscribe to a partition, or restart its subscription at another offset.

        Args:
            subscription_id: Returned with the data.
            topic_id: A topic with another id refuses the subscription.
        """
        self._subscribe[topic, partition] = pb.FetchPartition(
            topic=topic,
            partition=partition,
            offset=offset,
            leader_epoch=leader_epoch,
            subscription_id=subscription_id,
            topic_id=topic_id,
        )
        self._wake.set()

    def unsubscribe(self, topic: str, partition: int) -> None:
        """End the subscription to a partition."""
        self._subscribe.pop((topic, partition), None)
        self._unsubscribe.append(common_pb2.TopicPartition(topic=topic, partition=partition))
        self._wake.set()

    def give_back(self, credit_bytes: int) -> None:
        """Return credit for consumed records, so that the broker can send more."""
        self._returned_bytes += credit_bytes
        # Return half a window at a time, so that credit does not need a message per response.
        if self._returned_bytes * 2 >= self._credit_bytes:
            self._wake.set()

    async def run_fetch_stream(self) -> None:
        """Run the stream until it breaks, and report that."""
        error: Exception = NoBrokerError(f"{self._node} ended the stream")
        call: Call | None = None
        try:
            call = self._stub.StreamFetch()
            await run_until_first_ends(self._write(call), self._read(call))
        except grpc.aio.AioRpcError as cause:
            error = NoBrokerError(f"the connection to {self._node} broke: {plain_reason(cause)}")
        except (NoBrokerError, asyncio.InvalidStateError) as cause:
            error = NoBrokerError(f"the connection to {self._node} broke: {cause}")
        finally:
            if call is not None:
                call.cancel()
        self._broken(self, error)

    async def _write(self, call: Call) -> None:
        credit = self._credit_bytes
        while True:
            await self._wake.wait()
            self._wake.clear()
            message = self._next_message(credit)
            credit = 0
            await call.write(message)

    def _next_message(self, credit: int) -> pb.StreamFetchRequest:
        """Return the next message, up to a node's limit. Ends old subscriptions before it restarts them."""
        left, self._unsubscribe = (
            self._unsubscribe[:MAX_PARTITIONS_PER_MESSAGE],
            self._unsubscribe[MAX_PARTITIONS_PER_MESSAGE:],
        )
        room = 0 if self._unsubscribe else MAX_PARTITIONS_PER_MESSAGE
        message = pb.StreamFetchRequest(
            subscribe=[self._subscribe.pop(key) for key in list(islice(self._subscribe, room))],
            unsubscribe=left,
            credit_bytes=credit + self._returned_bytes,
            isolation_level=self._isolation_level,
        )
        self._returned_bytes = 0
        if self._subscribe or self._unsubscribe:
            self._wake.set()
        return message

    async def _read(self, call: Call) -> None:
        while True:
            try:
                message = await call.read()
            except asyncio.CancelledError:
                if cancelled_by_us():
                    raise
                raise NoBrokerError("the call was cancelled") from None
            if not isinstance(message, pb.StreamFetchResponse):
                raise NoBrokerError(f"{self._node} ended the stream")
            if message.partitions:
                self.heard_s = asyncio.get_running_loop().time()
            for partition in message.partitions:
                self._fetched(self, partition, len(partition.batches))
