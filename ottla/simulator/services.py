"""The gRPC services of a simulated broker, and the calls that they serve."""

import asyncio
from collections.abc import Sequence
from typing import Any, NamedTuple

import grpc
import grpc.aio

from ottla.cluster.counters import RequestDurations
from ottla.cluster.grpc_server.method_handlers import find_handler
from ottla.cluster.limits.request_memory import RequestMemory
from ottla.cluster.limits.stream_limiter import StreamLimiter
from ottla.cluster.listeners.grpc.dispatcher import Dispatcher
from ottla.cluster.listeners.grpc.logins import AnonymousLogins
from ottla.cluster.listeners.grpc.registration import rpc_handlers
from ottla.cluster.node.broker import Broker
from ottla.cluster.node.listener_services import grpc_services
from ottla.cluster.services.log_dirs import LogDirService
from ottla.cluster.settings.endpoints import PEER
from ottla.storage.disk import Disk


class CallEnd(NamedTuple):
    """The status of a call, which gRPC sends after the last response."""

    code: grpc.StatusCode
    details: str = ""
    trailing_metadata: Sequence[tuple[str, str | bytes]] = ()

    def error(self) -> grpc.aio.AioRpcError:
        """Return the exception that the client raises."""
        trailing = grpc.aio.Metadata(*self.trailing_metadata)
        return grpc.aio.AioRpcError(self.code, grpc.aio.Metadata(), trailing, self.details)


class SimCall:
    """A call on the broker's side. It has the methods of grpc.aio.ServicerContext that the dispatcher uses."""

    def __init__(self, path: str, timeout_s: float | None) -> None:
        self.path = path
        self.requests: asyncio.Queue[bytes] = asyncio.Queue()
        """The messages that have arrived."""
        self.answers: asyncio.Queue[bytes | CallEnd] = asyncio.Queue()
        """The messages to deliver to the client, and finally a CallEnd."""
        self._ends_s = None if timeout_s is None else asyncio.get_running_loop().time() + timeout_s
        self._handler: Any = None

    async def answer(self, handler: Any) -> None:
        """Serve the call with a gRPC method handler."""
        self._handler = handler
        end = CallEnd(grpc.StatusCode.UNAVAILABLE, "Socket closed")
        try:
            if handler.response_streaming:
                await handler.stream_stream(None, self)
            else:
                await self.write(await handler.stream_unary(None, self))
            end = CallEnd(grpc.StatusCode.OK)
        except _AbortedError as aborted:
            end = aborted.end
        finally:
            self.answers.put_nowait(end)

    async def read(self) -> bytes:
        """Return the next request."""
        return await self.requests.get()

    async def write(self, message: object) -> None:
        """Send a response."""
        self.answers.put_nowait(self._handler.response_serializer(message))

    async def abort(self, code: grpc.StatusCode, details: str, trailing_metadata: Sequence[Any]) -> None:
        """End the call with an error. Raises AbortError."""
        raise _AbortedError(CallEnd(code, details, trailing_metadata))

    def peer(self) -> str:
        """Return the client's address."""
        return "ipv4:127.0.0.1:50000"

    def invocation_metadata(self) -> tuple[tuple[str, str], ...]:
        """Return the call's headers. Simulated clients send none."""
        return ()

    def time_remaining(self) -> float | None:
        """Return the seconds until the client's timeout."""
        return None if self._ends_s is None else self._ends_s - asyncio.get_running_loop().time()


class _AbortedError(grpc.aio.AbortError):
    def __init__(self, end: CallEnd) -> None:
        super().__init__()
        self.end = end


class SimServices:
    """All gRPC services of one broker, behind the same steps as on a real listener."""

    def __init__(self, broker: Broker, disk: Disk) -> None:
        log_dir = LogDirService(broker.config.log_dir, broker.replicas, disk, broker.repairs, broker.scrub)
        memory, streams = RequestMemory(), StreamLimiter()
        # Simulated gRPC clients use the peer address.
        services = grpc_services(broker, PEER, RequestDurations(), log_dir, memory, streams)
        dispatcher = Dispatcher(broker.authorizer, broker.quotas, memory, streams, None, broker.full_disks)
        self._handlers = rpc_handlers(services, dispatcher, AnonymousLogins(PEER))

    async def answer(self, call: SimCall) -> None:
        """Serve a call until it ends."""
        await call.answer(find_handler(self._handlers, call.path))
