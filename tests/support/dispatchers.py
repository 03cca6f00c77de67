"""The steps of a gRPC call without a broker."""

import asyncio
from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any

from google.protobuf.message import Message

from ottla.cluster.limits.request_memory import RequestMemory
from ottla.cluster.limits.stream_limiter import StreamLimiter, StreamSlot
from ottla.cluster.listeners.grpc.calls import Stream
from ottla.cluster.listeners.grpc.dispatcher import Dispatcher
from ottla.cluster.listeners.grpc.table import METHODS
from ottla.cluster.security.authorization.authorizer import AllowAll
from tests.support.callers import ANYBODY

NO_QUOTAS: Any = SimpleNamespace(is_empty=True)


class ScriptedCall:
    """An IncomingCall whose requests a test provides."""

    host = client = "127.0.0.1"
    peer = f"{host}:50000"

    def __init__(self, requests: Iterable[Message | None] = ()) -> None:
        self.requests = asyncio.Queue[bytes | None]()
        """None ends them."""
        self.responses: list[tuple[float, bytes]] = []
        """Each has the seconds since the call's start."""
        self._began_s = asyncio.get_running_loop().time()
        for request in requests:
            self.requests.put_nowait(None if request is None else request.SerializeToString())

    async def read(self, _max_bytes: int) -> bytes | None:
        return await self.requests.get()

    async def write(self, message: bytes) -> None:
        self.responses.append((round(asyncio.get_running_loop().time() - self._began_s, 6), message))

    def header(self, _name: bytes) -> str:
        return ""


def any_slot() -> StreamSlot:
    """Return the slot of a stream that has a node to itself."""
    return StreamLimiter().open_slot(ANYBODY.principal)


def stream_of(method: str, incoming: Any) -> Stream[Any, Any]:
    """Return what the handler of a stream gets for a call."""
    return Stream(ANYBODY, incoming, METHODS[method], NO_QUOTAS, any_slot())


def open_dispatcher() -> Dispatcher:
    """Return a dispatcher without ACLs and quotas."""
    return Dispatcher(AllowAll(), NO_QUOTAS, RequestMemory(), StreamLimiter())
