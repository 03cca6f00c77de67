"""Sends many small requests to one peer over one stream, several of them in one frame."""

import asyncio
from collections.abc import Sequence
from copy import copy
from itertools import count
from typing import NamedTuple

import msgspec

from ottla.cluster.peers.network import (
    FRAME_BYTES_MAX,
    Peer,
    PeerGoneError,
    PeerNetwork,
    PeerRefusedError,
    PeerRequestTooLargeError,
    PeerService,
    PeerStream,
)
from ottla.common.concurrency import run_until_first_ends, wait_for_futures
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError

log = get_logger("peers")

FRAME_BYTES = 1 << 20
"""Size of the requests in one frame, unless a single request is longer."""
REQUEST_BYTES_MAX = FRAME_BYTES_MAX - FRAME_BYTES
MAX_IN_FLIGHT = 10_000
"""With this many unanswered requests of one stream, no more are read."""


class StreamRequest(NamedTuple):
    """One request on the stream."""

    number: int
    method: str
    data: bytes


class StreamReply(NamedTuple):
    """The reply to the request with the same number."""

    number: int
    data: bytes
    refusal: str
    """The reason why there is no data; empty after a success."""


_request_decoder = msgspec.msgpack.Decoder(Sequence[StreamRequest])
_reply_decoder = msgspec.msgpack.Decoder(Sequence[StreamReply])


class _Outbox:
    """The messages to send on a stream."""

    def __init__(self) -> None:
        self._waiting: dict[int, StreamRequest | StreamReply] = {}
        self._has_messages = asyncio.Event()

    def put(self, message: StreamRequest | StreamReply) -> None:
        """Send a message with the next frame."""
        self._waiting[message.number] = message
        self._has_messages.set()

    def discard(self, number: int) -> None:
        """Drop a message that is still queued: its caller has given up, and it only takes memory."""
        self._waiting.pop(number, None)

    async def send(self, stream: PeerStream) -> None:
        """Send messages until the stream breaks. Raises PeerGoneError."""
        while True:
            while not self._waiting:
                self._has_messages.clear()
                await self._has_messages.wait()
            await stream.send(msgspec.msgpack.encode(self._next()))

    def _next(self) -> list[StreamRequest | StreamReply]:
        """Return as many messages as fit into a frame, and at least one."""
        messages: list[StreamRequest | StreamReply] = []
        size = 0
        for message in self._waiting.values():
            size += len(message.data)
            if messages and size > FRAME_BYTES:
                break
            messages.append(message)
        for message in messages:
            del self._waiting[message.number]
        return messages


class RequestStream:
    """Sends requests to one peer over a stream that is opened on demand."""

    def __init__(self, network: PeerNetwork, peer: Peer, stream: str) -> None:
        """`stream` is the method that the stream is opened with."""
        self._network = network
        self._peer = peer
        self._stream = stream
        self._numbers = count()
        self._pending: dict[int, asyncio.Future[bytes]] = {}
        self._outbox = _Outbox()
        self._task: asyncio.Task[None] | None = None

    async def call(self, method: str, request: bytes, timeout_s: float) -> bytes:
        """Send one request and return the reply. Raises PeerGoneError, PeerRequestTooLargeError."""
        if len(request) > REQUEST_BYTES_MAX:
            raise PeerRequestTooLargeError(
                f"a {method} request of {len(request)} bytes is too large; nodes accept at most {REQUEST_BYTES_MAX}"
            )
        loop = asyncio.get_running_loop()
        number = next(self._numbers)
        self._pending[number] = loop.create_future()

        def expired() -> None:
            self._complete(number, PeerGoneError(f"{self._peer} did not answer in {timeout_s:.3g} s"))

        timer = loop.call_later(timeout_s, expired)
        self._outbox.put(StreamRequest(number, method, request))
        self.ensure_open()
        try:
            # A variable for the future would form a reference cycle with the error's traceback. On a slow host, the
            # requests that have timed out would then fill the node's memory.
            return await self._pending[number]
        finally:
            timer.cancel()
            del self._pending[number]
            self._outbox.discard(number)

    def _complete(self, number: int, result: bytes | OttlaError) -> None:
        """Give a call its reply or its error, unless it has already ended.

        Calls must not share an error: its traceback would keep all their requests in memory.
        """
        future = self._pending.get(number)
        if future is None or future.done():
            return
        if isinstance(result, OttlaError):
            future.set_exception(result)
        else:
            future.set_result(result)

    def ensure_open(self) -> None:
        """Begin to open the stream, unless it is open."""
        if self._task is None:
            # No task group: the stream outlives the call that opens it. `close` awaits the task.
            self._task = asyncio.create_task(self._run())  # noqa: TID251

    async def _run(self) -> None:
        reason: OttlaError = PeerGoneError(f"the stream to {self._peer} has ended")
        try:
            async with self._network.open_stream(self._peer, self._stream) as stream:
                await run_until_first_ends(self._outbox.send(stream), self._receive(stream))
        except (PeerGoneError, PeerRefusedError) as error:
            reason = error
        finally:
            self._task = None
            self._outbox = _Outbox()
            for number in self._pending:
                self._complete(number, copy(reason))

    async def _receive(self, stream: PeerStream) -> None:
        while True:
            for number, data, refusal in _reply_decoder.decode(await stream.receive()):
                self._complete(number, PeerGoneError(refusal) if refusal else data)

    async def close(self) -> None:
        """End the stream. Waiting callers get a PeerGoneError, and no calls are allowed after this."""
        if self._task is not None:
            self._task.cancel()
            await wait_for_futures((self._task,))


async def serve(service: PeerService, stream: PeerStream, share_bytes: int) -> None:
    """Answer a peer's requests concurrently until its stream ends. Raises PeerGoneError.

    Requests that do not fit into `share_bytes` of memory stay with the peer, which drops them when they time out.
    """
    # A request is in memory twice: as it was sent, and decoded.
    max_bytes = share_bytes // 2
    outbox = _Outbox()
    answering: dict[asyncio.Task[None], int] = {}
    held_bytes = 0

    def answered(task: asyncio.Task[None]) -> None:
        nonlocal held_bytes
        held_bytes -= answering.pop(task)

    async def read() -> None:
        nonlocal held_bytes
        while True:
            for request in _request_decoder.decode(await stream.receive()):
                # No task group: the stream's end cancels these tasks below, and must not wait for their handlers.
                # `_answer` reports every error to the peer.
                task = asyncio.create_task(_answer(service, stream.peer_id, request, outbox))  # noqa: TID251
                answering[task] = len(request.data)
                held_bytes += len(request.data)
                task.add_done_callback(answered)
            while len(answering) >= MAX_IN_FLIGHT or held_bytes >= max_bytes:
                await wait_for_futures(answering, until_first=True)

    try:
        await run_until_first_ends(outbox.send(stream), read())
    finally:
        for task in tuple(answering):
            task.cancel()


async def _answer(service: PeerService, source: int, request: StreamRequest, outbox: _Outbox) -> None:
    number, method, data = request
    try:
        outbox.put(StreamReply(number, await service.call(source, method, data), ""))
    except OttlaError as error:
        outbox.put(StreamReply(number, b"", str(error) or type(error).__name__))
    except Exception as error:
        # A bug must only fail this one call.
        log.exception("a peer's call failed", peer=source, method=method)
        outbox.put(StreamReply(number, b"", f"{method} failed: {error!r}"))
