"""One request of PublishConditional, shared by the updates that compute values for a partition at the same moment.

The request is stored or refused as a whole, so its answer and its doubt hold for each of them. It has no task: one of
the updates sends it, and another takes over if that one is cancelled.
"""

import asyncio
import random
import uuid
from typing import Any

import grpc.aio

from ottla.client.channels import call_timeout_s
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import ClientError, NoBrokerError
from ottla.client.table.reader import RETRY_S, TableReader, error_of_call
from ottla.client.table.state import Update
from ottla.common.concurrency import cancelled_by_us
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Record
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub

ATTEMPT_TIMEOUT_S = 3.0
SHARED_BYTES_MAX = 64 << 10


class ConditionalWrite:
    """Repeats a request until a node stores or refuses it."""

    def __init__(
        self, view: ClusterView, reader: TableReader, rng: random.Random, publish: pb.PublishRequest, cursor: str
    ) -> None:
        self._view = view
        self._reader = reader
        self._rng = rng
        self.request = pb.PublishConditionalRequest(publish=publish, cursor=cursor)
        self.request.publish.request_id = publish.request_id or str(uuid.UUID(int=rng.getrandbits(128), version=4))
        self.is_in_doubt = False
        """Whether an attempt has got no final answer."""
        self._updates: list[Update] = []
        self._free_bytes = SHARED_BYTES_MAX
        """What further records may add; 0 from the first attempt on."""
        self._answer: pb.PublishedRecord | ClientError | None = None
        self._sender_left: asyncio.Event | None = None
        """Exists while an update sends."""

    @property
    def is_shared(self) -> bool:
        """Whether a refusal may be due to another update's record."""
        return len(self._updates) > 1

    def has_room_for(self, record: Record) -> bool:
        """Return whether a record can still join."""
        return record.ByteSize() < self._free_bytes

    async def store(self, record: Record, update: Update) -> pb.PublishedRecord:
        """Add a record, and return the position of the request's last one. Raises the ClientError of a refusal."""
        self.request.publish.records.append(record)
        self._updates.append(update)
        self._free_bytes -= record.ByteSize()
        while self._answer is None:
            if self._sender_left is not None:
                await self._sender_left.wait()
                continue
            self._sender_left = left = asyncio.Event()
            try:
                self._answer = await self._send()
            finally:
                self._sender_left = None
                left.set()
        if isinstance(self._answer, ClientError):
            raise self._answer
        return self._answer

    async def _send(self) -> pb.PublishedRecord | ClientError:
        # The other updates of this turn of the event loop join now.
        await asyncio.sleep(0)
        self._free_bytes = 0
        while True:
            was_in_doubt, self.is_in_doubt = self.is_in_doubt, True
            try:
                return await self._attempt()
            except ClientError as error:
                for update in self._updates:
                    update.last_error = str(error)
                if not error.retriable:
                    self.is_in_doubt = was_in_doubt
                    return error
            await asyncio.sleep(RETRY_S * self._rng.uniform(0.5, 1.5))

    async def _attempt(self) -> pb.PublishedRecord:
        """Send the request once. Raises ClientError, which is `retriable` if the request may be stored."""
        self._reader.check()
        address = self._view.choose_address(self._rng)

        async def publish(channel: grpc.aio.Channel) -> Any:
            stub: Any = MessagingServiceStub(channel)
            timeout_s = call_timeout_s(ATTEMPT_TIMEOUT_S + self._view.patience.extra_s)
            return await stub.PublishConditional(self.request, timeout=timeout_s)

        try:
            published: pb.PublishedRecord = (await self._view.call_node(address, publish)).published.records[-1]
        except grpc.aio.AioRpcError as cause:
            error = error_of_call(address, cause)
            if error.retriable:
                self._view.note_failure(address)
            raise error from None
        except asyncio.CancelledError:
            if cancelled_by_us():
                raise
            raise NoBrokerError(f"the connection to {address} was closed") from None
        return published
