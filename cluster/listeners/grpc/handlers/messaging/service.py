"""MessagingService of ottla.v1, for clients that do not need to know the cluster's nodes."""

import asyncio
from typing import Any

import grpc.aio

from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.listeners.grpc.caller import caller_of
from ottla.cluster.listeners.grpc.errors import abort, or_abort
from ottla.cluster.listeners.grpc.handlers.messaging import stream_publish
from ottla.cluster.listeners.grpc.handlers.messaging.consume import GrpcConsume
from ottla.cluster.listeners.grpc.handlers.messaging.publish import GrpcPublish
from ottla.cluster.listeners.grpc.handlers.messaging.publish_atomic import GrpcPublishAtomic
from ottla.cluster.listeners.grpc.handlers.messaging.pull import GrpcPull
from ottla.cluster.listeners.grpc.transport.open_calls import OpenCalls
from ottla.cluster.messaging.consumers.consumer_registry import NotServingError
from ottla.cluster.peers.grpc_departures import until_caller_leaves
from ottla.cluster.services.send_budget import SendBudget, UnreadResponsesError
from ottla.v1 import messaging_pb2 as pb
from ottla.v1 import messaging_pb2_grpc

Context = grpc.aio.ServicerContext[Any, Any]


class GrpcMessaging(messaging_pb2_grpc.MessagingServiceServicer):
    """Serves MessagingService on one listener."""

    def __init__(
        self,
        listener: str,
        publish: GrpcPublish,
        atomic: GrpcPublishAtomic,
        pull: GrpcPull,
        consume: GrpcConsume,
        lease: BrokerLease,
        unsent: SendBudget,
    ) -> None:
        self._unsent = unsent
        self._lease = lease
        self._listener = listener
        self._publish = publish
        self._atomic = atomic
        self._pull = pull
        self._consume = consume
        self._calls = OpenCalls()

    async def Publish(self, request: pb.PublishRequest, context: Context) -> pb.PublishResponse:
        """Publish the records of one request."""
        caller = caller_of(context, self._listener)
        work = self._publish.publish(caller, request, context.time_remaining())
        return await self._calls.serve(or_abort(work, context), context)

    async def PublishAtomic(self, request: pb.PublishAtomicRequest, context: Context) -> pb.PublishAtomicResponse:
        """Publish the records of one request in a transaction."""
        if self._lease.has_lost_cluster:
            # A transaction that this node cannot complete would hold up the readers of its partitions.
            await abort(context, NotServingError("this node has no lease from its cluster: try another one"))
        work = self._atomic.publish(caller_of(context, self._listener), request, context.time_remaining())
        return await self._calls.serve(or_abort(work, context), context)

    # Streams use the read/write API of grpc.aio, which the generated stubs do not declare.
    async def StreamPublish(self, _requests: object, context: Context) -> None:  # type: ignore[override]
        """Publish the records of many requests on one stream."""
        caller = caller_of(context, self._listener)
        work = stream_publish.serve(self._publish, caller, context)
        await self._calls.serve(until_caller_leaves(work), context)

    async def Consume(self, _requests: object, context: Context) -> None:  # type: ignore[override]
        """Serve a group member's stream."""
        caller = caller_of(context, self._listener)
        await self._calls.serve(until_caller_leaves(self._consume.serve(caller, context)), context)

    async def Pull(self, request: pb.PullRequest, context: Context) -> pb.PullResponse:
        """Lease some records to the client."""
        caller = caller_of(context, self._listener)
        work = self._pull.pull(caller, request, context.time_remaining())
        response = await self._calls.serve(or_abort(work, context), context)
        if response.records:
            reservation = self._unsent.reserve(caller.principal, context.peer()).release_after_task()
            self._pull.trim(caller, request, response, reservation.room_bytes)
            if not response.records:
                await abort(context, UnreadResponsesError())
            reservation.resize(response.ByteSize())

        def sent(call: asyncio.Task[Any]) -> None:
            if call.cancelled() or call.exception() is not None:
                self._pull.undelivered(caller, request, response)

        # gRPC sends the response in the same task.
        call = asyncio.current_task()
        assert call is not None
        call.add_done_callback(sent)
        return response

    async def Acknowledge(self, request: pb.AcknowledgeRequest, context: Context) -> pb.AcknowledgeResponse:
        """Process acknowledgements of pulled records."""
        caller = caller_of(context, self._listener)
        work = self._pull.acknowledge(caller, request, context.time_remaining())
        return await self._calls.serve(or_abort(work, context), context)

    async def close(self) -> None:
        """End all calls, so that their clients use other nodes."""
        await self._calls.close()
