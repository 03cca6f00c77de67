"""The gRPC services of a simulated broker, and the calls that they serve."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

import grpc
import grpc.aio

from ottla.cluster.counters import RequestDurations
from ottla.cluster.grpc_transport.headers import StatusError
from ottla.cluster.grpc_transport.server_call import IncomingCall
from ottla.cluster.grpc_transport.stream import MessageTooLargeError
from ottla.cluster.limits.request_memory import RequestMemory
from ottla.cluster.limits.stream_limiter import StreamLimiter
from ottla.cluster.listeners.grpc.dispatcher import Dispatcher
from ottla.cluster.listeners.grpc.logins import AnonymousLogins
from ottla.cluster.listeners.grpc.registration import rpc_handlers
from ottla.cluster.node.broker import Broker
from ottla.cluster.node.listener_services import grpc_services
from ottla.cluster.services.log_dirs import LogDirService
from ottla.cluster.settings.endpoints import PEER
from ottla.common.concurrency import without_cycles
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
    """A call on the broker's side. Implements IncomingCall."""

    host = client = "127.0.0.1"
    peer = f"{host}:50000"

    def __init__(self, path: str, timeout_s: float | None) -> None:
        self.path = path
        self.requests: asyncio.Queue[bytes] = asyncio.Queue()
        """The messages that have arrived."""
        self.answers: asyncio.Queue[bytes | CallEnd] = asyncio.Queue()
        """The messages to deliver to the client, and finally a CallEnd."""
        self._ends_s = None if timeout_s is None else asyncio.get_running_loop().time() + timeout_s
        self._next: bytes | None = None

    async def answer(self, handler: Callable[[IncomingCall], Awaitable[bytes | None]]) -> None:
        """Serve the call with the handler of its method."""
        end = CallEnd(grpc.StatusCode.UNAVAILABLE, "Socket closed")
        try:
            if (response := await without_cycles(handler(self))) is not None:
                await self.write(response)
            end = CallEnd(grpc.StatusCode.OK)
        except StatusError as error:
            end = CallEnd(error.status.code, error.status.message, error.status.metadata)
        finally:
            self.answers.put_nowait(end)

    async def next_size(self) -> int:
        """Return the size of the next request."""
        if self._next is None:
            self._next = await self.requests.get()
        return len(self._next)

    async def read(self, max_bytes: int) -> bytes | None:
        """Return the next request. Raises MessageTooLargeError."""
        if (size := await self.next_size()) > max_bytes:
            raise MessageTooLargeError(f"{size} bytes", max_bytes)
        request, self._next = self._next, None
        return request

    async def write(self, message: bytes) -> None:
        """Send a response."""
        self.answers.put_nowait(message)

    def screen_similar_calls(self, _rule: object) -> None:
        """Do nothing: a simulated refusal costs no time."""

    def header(self, _name: bytes) -> str:
        """Return nothing: simulated clients send no headers."""
        return ""

    def time_remaining(self) -> float | None:
        """Return the seconds until the client's timeout."""
        return None if self._ends_s is None else self._ends_s - asyncio.get_running_loop().time()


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
        await call.answer(self._handlers[call.path])
