"""Makes the fuzzer's calls: in the node's own process, straight to the handlers, or over a socket."""

import asyncio
from collections import deque
from collections.abc import Coroutine
from typing import Any, ClassVar, Protocol

import grpc
import grpc.aio
from google.protobuf.message_factory import GetMessageClass

from ottla.cluster.grpc_transport.headers import StatusError
from ottla.cluster.grpc_transport.stream import MessageTooLargeError
from ottla.cluster.listeners.grpc.registration import RpcHandlers
from ottla.cluster.listeners.grpc.table import METHODS
from tests.fuzz.grpc_listener.calls import Call
from tests.fuzz.grpc_listener.loop_time import OWN
from tests.fuzz.grpc_listener.members import Members

# grpc.aio raises these on a write to a call that the node has ended.
WRITTEN_TOO_LATE = (asyncio.InvalidStateError, grpc.aio.InternalError, grpc.aio.UsageError)

OWN_ERROR = "Internal error from Core"
"""After such a write, grpc.aio reports this error, whatever the node has returned."""


class Caller(Protocol):
    """Makes a call and returns its status, or None if the caller left first. Raises the node's unhandled errors."""

    BEGIN: ClassVar[str]
    """The prefix of its tasks' names. It starts with OWN if the node's work runs in other tasks."""

    def make(self, call: Call) -> Coroutine[Any, Any, grpc.StatusCode | None]: ...


class Insider:
    """Calls the handlers directly, as the server would."""

    BEGIN: ClassVar[str] = ""

    def __init__(self, services: RpcHandlers, members: Members) -> None:
        self._services = services
        self._members = members

    def make(self, call: Call) -> Coroutine[Any, Any, grpc.StatusCode | None]:
        """Call the handler. If the caller leaves first, the handler is cancelled and must end."""
        # This encodes the requests, which is the client's work and must not count as the node's.
        return self._serve(call, _Incoming(call))

    async def _serve(self, call: Call, incoming: _Incoming) -> grpc.StatusCode | None:
        handler = self._services[METHODS[call.method.name].path]
        leaving = asyncio.timeout(call.max_wait_s)
        try:
            async with leaving:
                if (answer := await handler(incoming)) is not None:
                    self._members.answered(
                        call.requests[0], GetMessageClass(call.method.output_type).FromString(answer)
                    )
        except StatusError as error:
            return error.status.code
        except TimeoutError:
            if not leaving.expired():
                raise
            return None
        return grpc.StatusCode.OK


class _Incoming:
    """Implements IncomingCall."""

    host = client = "127.0.0.1"
    peer = f"{host}:50000"

    def __init__(self, call: Call) -> None:
        self._call = call
        self._messages = deque(request.SerializeToString() for request in call.requests)
        self._loop = asyncio.get_running_loop()
        self._ends_s = self._loop.time() + call.max_wait_s
        self._taken = 0

    def time_remaining(self) -> float:
        return max(self._ends_s - self._loop.time(), 0.0)

    def header(self, _name: bytes) -> str:
        return ""

    async def next_size(self) -> int | None:
        await asyncio.sleep(0)
        if self._messages:
            return len(self._messages[0])
        if not self._call.ends_side:
            await self._silence()
        return None

    async def read(self, max_bytes: int) -> bytes | None:
        if (size := await self.next_size()) is None:
            return None
        if size > max_bytes:
            raise MessageTooLargeError(f"{size} bytes", max_bytes)
        return self._messages.popleft()

    async def write(self, _answer: bytes) -> None:
        self._taken += 1
        if self._taken > self._call.reads:
            await self._silence()

    async def _silence(self) -> None:
        """Block until the caller leaves."""
        await asyncio.Event().wait()


class Outsider:
    """Calls over a socket."""

    BEGIN: ClassVar[str] = f"{OWN} "

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._channel = channel

    async def make(self, call: Call) -> grpc.StatusCode | None:
        """Make the call, with `max_wait_s` as its deadline."""
        method = call.method
        path = f"/{method.containing_service.full_name}/{method.name}"
        written = GetMessageClass(method.input_type).SerializeToString
        read = GetMessageClass(method.output_type).FromString
        # gRPC does not send a call whose deadline has already passed.
        max_wait_s = max(call.max_wait_s, 0.001)
        try:
            if method.client_streaming:
                stream = self._channel.stream_stream(path, written, read)(timeout=max_wait_s)
                try:
                    await _talk(stream, call)
                except WRITTEN_TOO_LATE:
                    own = await stream.details() == OWN_ERROR
                    return None if own else _status(await stream.code())
            elif method.server_streaming:
                answers = self._channel.unary_stream(path, written, read)
                async for _ in answers(call.requests[0], timeout=max_wait_s):
                    pass
            else:
                ask = self._channel.unary_unary(path, written, read)
                await ask(call.requests[0], timeout=max_wait_s)
        except grpc.aio.AioRpcError as error:
            return None if error.details() == OWN_ERROR else _status(error.code())
        return grpc.StatusCode.OK


def _status(code: grpc.StatusCode) -> grpc.StatusCode | None:
    return None if code is grpc.StatusCode.DEADLINE_EXCEEDED else code


async def _talk(stream: Any, call: Call) -> None:
    for request in call.requests:
        await stream.write(request)
    if call.ends_side:
        await stream.done_writing()
    for _ in range(call.reads):
        if await stream.read() is grpc.aio.EOF:
            return
    stream.cancel()
