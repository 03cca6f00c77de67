"""MessagingService of ottla.v1, for clients that do not need to know the cluster's nodes."""

import asyncio
from collections.abc import Coroutine
from typing import Any

from ottla.cluster.grpc_transport.call_memory import CALL_BYTES
from ottla.cluster.limits.send_budget import SendBudget, UnreadResponsesError
from ottla.cluster.listeners.grpc.calls import Call, Stream
from ottla.cluster.listeners.grpc.handlers.messaging import stream_publish
from ottla.cluster.listeners.grpc.handlers.messaging.consume import GrpcConsume
from ottla.cluster.listeners.grpc.handlers.messaging.get import GrpcGet
from ottla.cluster.listeners.grpc.handlers.messaging.publish import GrpcPublish
from ottla.cluster.listeners.grpc.handlers.messaging.publish_atomic import GrpcPublishAtomic
from ottla.cluster.listeners.grpc.handlers.messaging.publish_conditional import GrpcPublishConditional
from ottla.cluster.listeners.grpc.handlers.messaging.pull import GrpcPull
from ottla.cluster.listeners.grpc.handlers.messaging.read import GrpcRead
from ottla.cluster.listeners.grpc.handlers.messaging.scheduled import GrpcScheduled
from ottla.v1 import messaging_pb2 as pb


class GrpcMessaging:
    """Serves MessagingService on one listener."""

    def __init__(
        self,
        publish: GrpcPublish,
        atomic: GrpcPublishAtomic,
        conditional: GrpcPublishConditional,
        get: GrpcGet,
        pull: GrpcPull,
        consume: GrpcConsume,
        read: GrpcRead,
        scheduled: GrpcScheduled,
        unsent: SendBudget,
    ) -> None:
        self._unsent = unsent
        self._publish = publish
        self._atomic = atomic
        self._conditional = conditional
        self._get = get
        self._pull = pull
        self._consume = consume
        self._read = read
        self._scheduled = scheduled

    def Publish(self, request: pb.PublishRequest, call: Call) -> Coroutine[Any, Any, pb.PublishResponse]:
        """Publish the records of one request."""
        call.refuse_repeat_without_id(request.request_id)
        return self._publish.publish(call.caller, request, call.time_remaining())

    async def PublishAtomic(self, request: pb.PublishAtomicRequest, call: Call) -> pb.PublishAtomicResponse:
        """Publish the records of one request in a transaction."""
        call.refuse_repeat_without_id(request.request_id)
        return await self._atomic.publish(call.caller, request, call.time_remaining())

    async def PublishConditional(
        self, request: pb.PublishConditionalRequest, call: Call
    ) -> pb.PublishConditionalResponse:
        """Publish the records of one request unless their keys were written since a cursor."""
        return await self._conditional.publish(call.caller, request, call.time_remaining())

    async def PublishAtomicConditional(
        self, request: pb.PublishAtomicConditionalRequest, call: Call
    ) -> pb.PublishAtomicConditionalResponse:
        """Publish the records of one request in a transaction if its condition holds."""
        return await self._atomic.publish_conditional(call.caller, request, call.time_remaining())

    async def Get(self, request: pb.GetRequest, call: Call) -> pb.GetResponse:
        """Return the latest record of a key."""
        response = await self._get.get(call.caller, request, call.time_remaining())
        if (size := response.ByteSize()) > CALL_BYTES:
            self._unsent.reserve(call.caller.principal, call.peer()).release_after_task().resize_or_refuse(size)
        return response

    async def StreamPublish(self, stream: Stream[pb.StreamPublishRequest, pb.StreamPublishResponse]) -> None:
        """Publish the records of many requests on one stream."""
        await stream_publish.serve(self._publish, stream.caller, stream)

    async def Read(self, stream: Stream[pb.ReadRequest, pb.ReadResponse]) -> None:
        """Stream a topic's records to a client that keeps its own cursor."""
        request = await stream.read() or pb.ReadRequest()
        stream.raise_decoding_error()
        reservation = self._unsent.reserve(stream.caller.principal, stream.peer())
        await self._read.serve(stream.caller, request, reservation, stream.write)

    async def Consume(self, stream: Stream[pb.ConsumeRequest, pb.ConsumeResponse]) -> None:
        """Serve a group member's stream."""
        await self._consume.serve(stream.caller, stream)

    async def Pull(self, request: pb.PullRequest, call: Call) -> pb.PullResponse:
        """Lease some records to the client."""
        caller = call.caller
        response = await self._pull.pull(caller, request, call.time_remaining())
        if response.records:
            reservation = self._unsent.reserve(caller.principal, call.peer()).release_after_task()
            self._pull.trim(caller, request, response, reservation.room_bytes)
            if not response.records:
                raise UnreadResponsesError
            reservation.resize(response.ByteSize())

        def sent(task: asyncio.Task[Any]) -> None:
            if task.cancelled() or task.exception() is not None:
                self._pull.undelivered(caller, request, response)

        # The server sends the response in the same task.
        task = asyncio.current_task()
        assert task is not None
        task.add_done_callback(sent)
        return response

    async def Acknowledge(self, request: pb.AcknowledgeRequest, call: Call) -> pb.AcknowledgeResponse:
        """Process acknowledgements of pulled records."""
        return await self._pull.acknowledge(call.caller, request, call.time_remaining())

    async def Schedule(self, request: pb.ScheduleRequest, call: Call) -> pb.ScheduleResponse:
        """Store a record under a name until it is due."""
        call.refuse_repeat_without_id(request.request_id)
        return await self._scheduled.schedule(call.caller, request, call.time_remaining())

    async def CancelScheduled(self, request: pb.CancelScheduledRequest, call: Call) -> pb.CancelScheduledResponse:
        """Remove records that wait for their time."""
        return await self._scheduled.cancel(call.caller, request, call.time_remaining())

    async def ListScheduled(self, request: pb.ListScheduledRequest, call: Call) -> pb.ListScheduledResponse:
        """Return a page of the records that wait for a topic."""
        return await self._scheduled.list_page(call.caller, request, call.time_remaining())

    async def CountScheduled(self, request: pb.CountScheduledRequest, call: Call) -> pb.CountScheduledResponse:
        """Count the records that wait for topics."""
        return await self._scheduled.count(call.caller, request, call.time_remaining())
