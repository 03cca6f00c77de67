"""Makes the fuzzer's calls: in the node's own process, straight to the handlers, or over a socket."""

import asyncio
from collections import deque
from collections.abc import Coroutine, Sequence
from typing import Any, ClassVar, NoReturn, Protocol

import grpc
import grpc.aio
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from ottla.cluster.grpc_server.method_handlers import find_handler, function_of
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
    """Calls the handlers directly, as grpc.aio would."""

    BEGIN: ClassVar[str] = ""

    def __init__(self, services: Sequence[grpc.GenericRpcHandler], members: Members) -> None:
        self._services = services
        self._members = members

    def make(self, call: Call) -> Coroutine[Any, Any, grpc.StatusCode | None]:
        """Call the handler. If the caller leaves first, the handler is cancelled and must end."""
        # The context encodes the requests, which is the client's work and must not count as the node's.
        return self._serve(call, _Context(call))

    async def _serve(self, call: Call, context: _Context) -> grpc.StatusCode | None:
        handler = function_of(find_handler(self._services, METHODS[call.method.name].path))
        leaving = asyncio.timeout(call.max_wait_s)
        try:
            async with leaving:
                answer = await handler(None, context)
                if not call.method.server_streaming:
                    answer.SerializeToString()
                    self._members.answered(call.requests[0], answer)
        except grpc.aio.AbortError:
            return context.status
        except TimeoutError:
            if not leaving.expired():
                raise
            return None
        return grpc.StatusCode.OK


class _Context:
    """The part of grpc.aio's ServicerContext that the handlers use."""

    def __init__(self, call: Call) -> None:
        self._call = call
        self._messages = deque(request.SerializeToString() for request in call.requests)
        self._loop = asyncio.get_running_loop()
        self._ends_s = self._loop.time() + call.max_wait_s
        self._taken = 0
        self.status: grpc.StatusCode | None = None

    def time_remaining(self) -> float:
        return max(self._ends_s - self._loop.time(), 0.0)

    def invocation_metadata(self) -> tuple[tuple[str, str], ...]:
        return ()

    def peer(self) -> str:
        return "ipv4:127.0.0.1:50000"

    async def abort(self, code: grpc.StatusCode, details: str = "", trailing_metadata: object = ()) -> NoReturn:
        self.status = code
        raise grpc.aio.AbortError(f"{code} {details} {trailing_metadata}")

    async def read(self) -> object:
        await asyncio.sleep(0)
        if self._messages:
            return self._messages.popleft()
        if not self._call.ends_side:
            await self._silence()
        return grpc.aio.EOF

    async def write(self, answer: Message) -> None:
        answer.SerializeToString()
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
