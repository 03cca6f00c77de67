"""The steps of a call of ottla.v1, in their order. `table.py` says what each step does for each method.

A gRPC listener enters at `serve_unary` or `serve_stream`, and so do the simulator and the calls that a console
forwards. The HTTP listener has its own logins, formats, metrics and status codes, and enters at `answer_request`.

Steps and handlers refuse a call by raising an OttlaError, which the last step sends to the client. A call is cancelled
at any step when its client leaves or its deadline passes.
"""

from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack, closing, nullcontext
from typing import Any, Protocol

from google.protobuf.message import Message

from ottla.cluster.grpc_transport.headers import StatusError
from ottla.cluster.grpc_transport.server_call import IncomingCall
from ottla.cluster.limits.call_queue import Origin
from ottla.cluster.limits.call_throttle import DELAY_MAX_S, CallThrottle
from ottla.cluster.limits.quota_buckets import ClientQuotas
from ottla.cluster.limits.request_bounds import check_entries, check_nested_limits
from ottla.cluster.limits.request_decoding import decode_request
from ottla.cluster.limits.stream_limiter import StreamLimiter
from ottla.cluster.listeners.grpc.admission import Queue, Queues
from ottla.cluster.listeners.grpc.calls import Call, Stream
from ottla.cluster.listeners.grpc.errors import call_status
from ottla.cluster.listeners.grpc.full_disks import FullDisks, name_in_error, name_in_response
from ottla.cluster.listeners.grpc.guards import CallHandler
from ottla.cluster.listeners.grpc.logins import Logins
from ottla.cluster.listeners.grpc.metrics import NO_METRICS, CallMetrics, topic_of
from ottla.cluster.listeners.grpc.table import Limits, Method, NoGuard
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.request_access import RequestAccess
from ottla.cluster.security.caller import ANONYMOUS, Caller
from ottla.errors import OttlaError

UnaryHandler = Callable[[Any, Call], Coroutine[Any, Any, Message]]
StreamHandler = Callable[..., Coroutine[Any, Any, None]]
"""Takes a Stream. If the dispatcher checks the limits of the only request, that comes first."""


class Dispatcher:
    """Takes the calls of one listener through their steps."""

    def __init__(
        self,
        authorizer: Authorizer,
        quotas: ClientQuotas,
        capacity: Capacity,
        streams: StreamLimiter,
        metrics: CallMetrics | None = None,
        full_disks: FullDisks = tuple,
        *,
        queues: Queues | None = None,
    ) -> None:
        """A node's gRPC listeners share `capacity` and `streams`. Without `queues`, no call waits for its turn."""
        self._queues = queues or {}
        self.streams = streams
        self._authorizer = authorizer
        self._quotas = quotas
        self._capacity = capacity
        self._metrics = metrics or NO_METRICS
        self._full_disks = full_disks

    async def serve_unary(self, logins: Logins, method: Method, handler: UnaryHandler, incoming: IncomingCall) -> bytes:
        """Serve a call with one request and one response."""
        client = request = ticket = None
        try:
            # 1. Login. It comes first, so that the node never reads the request of a stranger.
            caller, login = await logins.log_in_call(method.name, incoming)
            client = self._metrics.count_call(caller, incoming)

            # 2. Admission: the call waits for its turn. If the node is overloaded, it ends here with a StatusError.
            if (queue := self._queues.get(method.queue)) is not None:
                owner = incoming.peer if caller.principal == ANONYMOUS else caller.principal
                origin, size = Origin(incoming.client, incoming.peer, owner), await incoming.next_size() or 0
                ticket = queue.join(incoming, origin, size)
                await ticket.wait_for_turn()

            # 3. Decoding, unless the request is too large. The bytes are freed, because the call may take long.
            data = await incoming.read(method.max_bytes)
            request = await decode_request(method.request_type, data)
            if ticket is not None and method.queue is Queue.LONG_POLL:
                ticket.leave()
            self._metrics.count_received(client, len(data or b""))
            del data

            # 4. Limits, 5. quota, 6. authorization and 7. handler follow below. The queue counts neither a long poll
            # nor a response that its client does not read, so these count like streams. A long poll also ends
            # with its user's password, as a stream does.
            self.streams.check_unread_responses(caller.principal)
            call = Call(caller, incoming)
            slot = self.streams.open_slot(caller.principal) if method.queue is Queue.LONG_POLL else None
            try:
                async with logins.session(caller, login) if slot is not None and login.user else nullcontext():
                    response = await self.answer_request(
                        method, caller, request, lambda allowed: handler(allowed, call)
                    )
            finally:
                if slot is not None:
                    slot.close()

            # 8. Metrics: the response with the errors of its items, or else the error of steps 2 to 7.
            data = response.SerializeToString()
            self.streams.count_response(caller.principal, len(data))
            self._metrics.count_response(client, response, len(data))
        except OttlaError as error:
            if client is not None:
                self._metrics.count_error(client, error, topic_of(request))
            # 9. Translation of errors, to a gRPC status with details.
            raise StatusError(call_status(error)) from None
        finally:
            if ticket is not None:
                ticket.leave()
        return data

    async def answer_request(self, method: Method, caller: Caller, request: Message, handler: CallHandler) -> Message:
        """Return the response to a decoded request, for gRPC and for HTTP. Raises OttlaError."""
        # 4. Limits: for this request's lists and strings, and then for all running requests together.
        check_entries(request)
        if method.limits is Limits.NESTED:
            await check_nested_limits(request)
        size = request.ByteSize()
        self._capacity.take_or_refuse(caller.principal, size)
        try:
            # 5. Quota. A client above its quota waits, or is refused if that would take too long.
            throttle = None if self._quotas.is_empty else CallThrottle(self._quotas, caller, method.quota)
            if throttle is not None:
                await throttle.wait_for_quota(DELAY_MAX_S)

            # 6. Authorization. The guard calls the handler, because it may remove denied items from the request and
            # hidden ones from the response. A row without a guard says who checks the rights instead.
            if self._authorizer.enabled and not isinstance(method.guard, NoGuard):
                work = method.guard(RequestAccess(self._authorizer, caller, method.name), request, handler)
            else:
                work = handler(request)

            # 7. Handler. Its time and the call's bytes count towards the quota.
            response: Message = await (work if throttle is None else throttle.run_and_charge(request, work))
        except OttlaError as error:
            name_in_error(error, self._full_disks())
            raise
        finally:
            self._capacity.release(caller.principal, size)
        if node_ids := self._full_disks():
            name_in_response(response, node_ids)
        return response

    async def serve_stream(
        self, logins: Logins, method: Method, handler: StreamHandler, incoming: IncomingCall
    ) -> None:
        """Serve a call with a stream of responses. It waits in no queue, because it may stay open for days."""
        client = stream = None
        try:
            # 1. Login.
            caller, login = await logins.log_in_call(method.name, incoming)
            client = self._metrics.count_call(caller, incoming)

            async with AsyncExitStack() as held:
                # 2. Memory, and the session, which ends the stream when the credentials expire or are revoked.
                slot = held.enter_context(closing(self.streams.open_slot(caller.principal)))
                await held.enter_async_context(logins.session(caller, login))

                # 3. Quota and 4. decoding, for each message: the stream does these when the handler reads or writes.
                stream = Stream[Message, Message](caller, incoming, method, self._quotas, slot)
                stream.count_messages(self._metrics, client)

                if method.limits is not Limits.BY_HANDLER:
                    # The only request takes steps 3 to 7 of a unary call instead.
                    request = await decode_request(method.request_type, await stream.read_first_bytes())
                    await self.answer_request(method, caller, request, lambda allowed: handler(allowed, stream))
                    return

                # 5. Metrics: the open stream now, and its error when it ends.
                self._metrics.count_stream(caller, incoming)

                # 6. Handler. It checks limits and rights for each message, because a right may end at any time.
                await handler(stream)
                # The handler took an invalid message for the end, so that it could answer the earlier ones.
                stream.raise_decoding_error()
        except OttlaError as error:
            if client is not None:
                self._metrics.count_error(client, error, "" if stream is None else stream.topic)
            # 7. Translation of errors, to a gRPC status with details.
            if stream is not None:
                name_in_error(error, self._full_disks())
            raise StatusError(call_status(error)) from None


class Capacity(Protocol):
    """Limits the running requests: by their size for gRPC, and by their number for HTTP."""

    def take_or_refuse(self, principal: str, size: int, /) -> None:
        """Count a request. Raises OttlaError if there is no room for it."""

    def release(self, principal: str, size: int, /) -> None:
        """Stop counting a request."""
