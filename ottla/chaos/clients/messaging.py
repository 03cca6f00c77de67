"""Clients without an SDK, which use Publish, Consume and Pull as docs/grpc/connect.md describes them."""

import asyncio
import math
import random
from collections import deque
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from typing import Any

import grpc.aio

from ottla.chaos.clients.job_ledger import JobLedger
from ottla.chaos.clients.ports import ClientSetup, NotSentError, as_text
from ottla.chaos.history import Polled
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import ClientError, plain_reason
from ottla.v1 import log_pb2, messaging_pb2_grpc
from ottla.v1 import messaging_pb2 as pb

CALL_TIMEOUT_S = 5.0
RETRY_S = 0.2
CALLS_MAX = 128
"""With too few, the backlog of a fault would stay in the test's own queue, and count as the cluster's delay."""
KEEPALIVE_MS, SILENCE_S = 1000, 3.0
"""The client asks for a response every second, and leaves a node that is silent for three."""
LEASE_S, JOB_S = 5.0, 2.0
"""The deadline of a pulled record, and how long the client keeps it. So a fault nearly always meets some leases."""


class MessagingClient:
    """Calls one node, and changes to another after an error."""

    def __init__(self, setup: ClientSetup) -> None:
        self._setup = setup
        self._ledger = setup.ledger or JobLedger()
        self._view = ClusterView(setup.bootstrap)
        self._stubs: list[Any] = []

    async def connect(self) -> None:
        channels = map(self._view.channel, self._view.known_addresses)
        self._stubs = [messaging_pb2_grpc.MessagingServiceStub(channel) for channel in channels]
        random.Random(self._setup.seed).shuffle(self._stubs)

    async def disconnect(self) -> None:
        await self._view.close()

    @asynccontextmanager
    async def _node(self) -> AsyncIterator[Any]:
        stub = self._stubs[0]
        try:
            yield stub
        except (grpc.aio.AioRpcError, TimeoutError, EOFError, asyncio.InvalidStateError) as error:
            self._stubs.sort(key=lambda candidate: candidate is stub)
            reason = plain_reason(error) if isinstance(error, grpc.aio.AioRpcError) else "the stream has ended"
            raise ClientError(reason) from error

    async def _call_with_retries(self, method: str, request: object) -> Any:
        last_error = "no node has responded"
        try:
            async with asyncio.timeout(self._setup.delivery_timeout_s / 2):
                while True:
                    try:
                        async with self._node() as stub:
                            return await getattr(stub, method)(request, timeout=CALL_TIMEOUT_S)
                    except ClientError as error:
                        last_error = str(error)
                    await asyncio.sleep(RETRY_S)
        except TimeoutError:
            raise ClientError(last_error) from None


class PublishWorkloadProducer(MessagingClient):
    """Implements WorkloadProducer. A request id prevents duplicates, but concurrent calls have no order."""

    def __init__(self, setup: ClientSetup) -> None:
        super().__init__(setup)
        self._calls = asyncio.Semaphore(CALLS_MAX)

    async def send_value(self, partition: int, value: str) -> int:
        record = log_pb2.Record(value=value.encode())
        request = pb.PublishRequest(topic=self._setup.topic, partition=partition, records=[record], request_id=value)
        # The wait has its own timeout. With a common one, a long queue would leave no call enough time to succeed.
        try:
            async with asyncio.timeout(self._setup.delivery_timeout_s / 2):
                await self._calls.acquire()
        except TimeoutError:
            raise NotSentError("too many calls are in progress") from None
        try:
            return int((await self._call_with_retries("Publish", request)).records[0].offset)
        finally:
            self._calls.release()


class PullWorkloadConsumer(MessagingClient):
    """Implements WorkloadConsumer. Each poll acknowledges the records that the client has had for JOB_S."""

    def __init__(self, setup: ClientSetup) -> None:
        super().__init__(setup)
        self._jobs: deque[tuple[float, str]] = deque()
        """When each job is finished, and its ack id."""

    async def poll_values(self) -> list[Polled]:
        group, now_s = self._setup.group, asyncio.get_running_loop().time
        acks = [ack_id for finished_s, ack_id in self._jobs if finished_s <= now_s()]
        request = pb.PullRequest(
            group=group,
            topics=[self._setup.topic],
            max_records=100,
            max_wait_ms=1000,
            ack_deadline_ms=round(1000 * LEASE_S),
        )
        for _ in acks:
            self._jobs.popleft()
        async with self._node() as stub:
            if acks:
                self._ledger.on_acknowledge(acks)
                settled = await stub.Acknowledge(pb.AcknowledgeRequest(group=group, ack=acks), timeout=CALL_TIMEOUT_S)
                self._ledger.on_confirm(set(acks).difference(settled.ack_lost))
            pulled_s = now_s()
            response = await stub.Pull(request, timeout=CALL_TIMEOUT_S)
        self._ledger.on_receive(response.records, pulled_s + LEASE_S, now_s() + LEASE_S)
        self._jobs.extend((now_s() + JOB_S, received.ack_id) for received in response.records)
        return polled_values(response.records)


class StreamWorkloadConsumer(MessagingClient):
    """Implements WorkloadConsumer with Consume. Each poll acknowledges the records of the one before."""

    def __init__(self, setup: ClientSetup) -> None:
        super().__init__(setup)
        self._stream: Any = None
        self._acks: list[str] = []

    async def disconnect(self) -> None:
        self._end_stream()
        await super().disconnect()

    def _end_stream(self) -> None:
        if self._stream is not None:
            self._stream.cancel()
        self._stream, self._acks = None, []

    async def poll_values(self) -> list[Polled]:
        try:
            async with self._node() as stub, asyncio.timeout(SILENCE_S):
                if self._stream is None:
                    self._stream = stub.Consume()
                    subscription = pb.Subscription(
                        group=self._setup.group, topics=[self._setup.topic], keepalive_ms=KEEPALIVE_MS
                    )
                    await self._stream.write(pb.ConsumeRequest(subscribe=subscription))
                if self._acks:
                    self._ledger.on_acknowledge(self._acks)
                    await self._stream.write(pb.ConsumeRequest(ack=self._acks))
                response = await self._stream.read()
                if not isinstance(response, pb.ConsumeResponse):
                    raise EOFError
        except ClientError:
            self._end_stream()
            raise
        self._ledger.on_confirm(response.acked)
        self._ledger.on_receive(response.records, 0, math.inf)
        self._acks = [received.ack_id for received in response.records]
        return polled_values(response.records)


def polled_values(records: Iterable[pb.ReceivedRecord | pb.PartitionRecord]) -> list[Polled]:
    """Return records as the history has them."""
    return [(received.partition, received.record.offset, as_text(received.record.value)) for received in records]
