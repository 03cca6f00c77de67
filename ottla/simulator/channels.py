"""Connects SDK clients to the brokers of a simulated cluster. Messages take the simulated network instead of gRPC.

The clients and the services of the brokers are the real ones. Their connection behaves as gRPC over TCP does: the
messages of a call arrive in order, and a broken connection ends its calls. When a client cancels a call, the broker
learns of it only after everything that was sent before. By then the client may have sent the same request to another
broker.
"""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, NamedTuple, cast

import grpc
import grpc.aio

from ottla.client.kafka.connection import BrokerConnection
from ottla.cluster.peers.network import PeerGoneError
from ottla.common.concurrency import run_until_first_ends
from ottla.simulator.cluster import SimCluster, SimNode
from ottla.simulator.kafka import SimSocket
from ottla.simulator.services import CallEnd, SimCall

CLIENT = 0
"""The node id of the clients' machine in the simulated network: `network.links.cut(CLIENT, 1)`."""
RETRANSMIT_AFTER_S = 0.2
"""TCP retransmits after this time without an acknowledgement."""
PAUSED_CHECK_S, PAUSED_CHECKS = 3.0, 3
"""The SDK's channels send a ping after 6 s, and wait 3 s for the answer."""

Write = Callable[[Any], bytes]
Read = Callable[[bytes], Any]

CANCELLED = CallEnd(grpc.StatusCode.CANCELLED, "Locally cancelled by application!")


class SimChannels:
    """Implements BrokerChannels for a simulated cluster, and opens Kafka connections to it."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._rng = cluster.stream("gRPC")
        self._tasks: dict[asyncio.Task[None], None] = {}

    def open(self, address: str) -> grpc.aio.Channel:
        # Only the host counts: a real node keeps its port for clients when that for its peers changes.
        host = address.partition(":")[0]
        node = next(node for node in self._cluster.nodes if node.address.startswith(f"{host}:"))
        return cast("grpc.aio.Channel", SimChannel(self, node))

    async def connect_kafka(self, address: str) -> BrokerConnection:
        """Open a connection to a Kafka listener. Raises ConnectionRefusedError."""
        node = next(node for node in self._cluster.nodes if node.kafka.address == address)
        await self.travel(CLIENT, node.node_id, 0)
        client, server = SimSocket(), SimSocket()
        requests, responses = asyncio.StreamReader(), asyncio.StreamReader()
        node.accept_kafka(server, requests)
        self.spawn(self._carry_bytes(client, requests, CLIENT, node.node_id))
        self.spawn(self._carry_bytes(server, responses, node.node_id, CLIENT))
        protocol = asyncio.StreamReaderProtocol(responses)
        return BrokerConnection(
            responses, asyncio.StreamWriter(client, protocol, responses, asyncio.get_running_loop())
        )

    async def _carry_bytes(self, socket: SimSocket, reader: asyncio.StreamReader, source: int, target: int) -> None:
        with suppress(PeerGoneError):
            while data := await socket.sent.get():
                await self.travel(source, target, len(data))
                reader.feed_data(data)
        reader.feed_eof()

    async def travel(self, source: int, target: int, size: int) -> None:
        """Wait as long as a message takes to arrive. Raises PeerGoneError when the connection breaks.

        TCP retransmits lost data after pauses that double each time, so delivery may take up to twice as long as the
        link was cut. Messages on newer connections may arrive earlier.
        """
        network = self._cluster.network
        began_s = asyncio.get_running_loop().time()
        await network.travel(source, target, size)
        waited_s = asyncio.get_running_loop().time() - began_s
        if waited_s > RETRANSMIT_AFTER_S:
            await asyncio.sleep(self._rng.uniform(0, waited_s))

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Deliver messages in the background, even after the client has closed, as the kernel of its machine does."""
        # No owner lives long enough for a TaskGroup. `simulate` cancels what is left, and reports errors.
        task = asyncio.create_task(work)  # noqa: TID251
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)


class Method(NamedTuple):
    """A service method, as the generated stubs describe it."""

    path: str
    write: Write
    read: Read


class SimChannel:
    """The part of grpc.aio.Channel that generated stubs use."""

    def __init__(self, channels: SimChannels, node: SimNode) -> None:
        self._channels = channels
        self._node = node

    def unary_unary(
        self, path: str, request_serializer: Write, response_deserializer: Read, **_: Any
    ) -> Callable[..., Coroutine[Any, Any, Any]]:
        """Return a callable for a method with one request and one response."""
        method = Method(path, request_serializer, response_deserializer)

        async def call(request: object, *, timeout: float | None = None) -> object:
            stream = SimStream(self._channels, self._node, method, timeout)
            try:
                async with asyncio.timeout(timeout):
                    await stream.write(request)
                    return await stream.read()
            except TimeoutError:
                late = CallEnd(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded")
                raise late.error() from None
            finally:
                stream.cancel()

        return call

    def unary_stream(
        self, path: str, request_serializer: Write, response_deserializer: Read, **_: Any
    ) -> Callable[[object], SimStream]:
        """Return a callable for a method with one request and a stream of responses."""

        def call(request: object) -> SimStream:
            method = Method(path, request_serializer, response_deserializer)
            stream = SimStream(self._channels, self._node, method, None)
            stream.write_now(request)
            return stream

        return call

    def stream_stream(
        self, path: str, request_serializer: Write, response_deserializer: Read, **_: Any
    ) -> Callable[[], SimStream]:
        """Return a callable for a method with a stream of requests and a stream of responses."""
        method = Method(path, request_serializer, response_deserializer)
        return lambda: SimStream(self._channels, self._node, method, None)

    async def close(self) -> None:
        """Do nothing: clients end their calls before they close the channel."""


class SimStream:
    """The part of grpc.aio.StreamStreamCall that clients use."""

    def __init__(self, channels: SimChannels, node: SimNode, method: Method, timeout_s: float | None) -> None:
        self._channels = channels
        self._node = node
        self._method = method
        self._timeout_s = timeout_s
        """The timeout that the broker is told."""
        self._sent: asyncio.Queue[bytes | None] = asyncio.Queue()
        self._arrived: asyncio.Queue[bytes | CallEnd] = asyncio.Queue()
        self._end: CallEnd | None = None
        channels.spawn(self._run())

    async def write(self, request: object) -> None:
        """Send one request. Raises AioRpcError, or asyncio.InvalidStateError, when the call has ended."""
        self.write_now(request)

    def write_now(self, request: object) -> None:
        """Do the same as `write`, which never has to wait."""
        if self._end is not None:
            if self._end.code is grpc.StatusCode.OK:
                raise asyncio.InvalidStateError("the call has ended")
            raise self._end.error()
        self._sent.put_nowait(self._method.write(request))

    async def read(self) -> object:
        """Return the next response, or grpc.aio.EOF. Raises AioRpcError, or CancelledError for a cancelled call."""
        message = await self._arrived.get()
        if isinstance(message, bytes):
            return self._method.read(message)
        self._arrived.put_nowait(message)
        if message.code is grpc.StatusCode.OK:
            return grpc.aio.EOF
        if message is CANCELLED:
            raise asyncio.CancelledError
        raise message.error()

    def __aiter__(self) -> SimStream:
        return self

    async def __anext__(self) -> object:
        response = await self.read()
        if response is grpc.aio.EOF:
            raise StopAsyncIteration
        return response

    def cancel(self) -> None:
        """Drop all further responses. The broker learns of it after everything that was sent before."""
        if self._end is None:
            while not self._arrived.empty():
                self._arrived.get_nowait()
            self._finish(CANCELLED)
        self._sent.put_nowait(None)

    def _finish(self, end: CallEnd) -> None:
        if self._end is None:
            self._end = end
            self._arrived.put_nowait(end)

    async def _run(self) -> None:
        """Connect, and carry messages in both directions until the call ends."""
        node_id = self._node.node_id
        try:
            await self._channels.travel(CLIENT, node_id, 0)
            call = SimCall(self._method.path, self._timeout_s)
            serving = self._node.serve(call)
            if serving is None:
                await self._channels.travel(node_id, CLIENT, 0)
                self._finish(CallEnd(grpc.StatusCode.UNAVAILABLE, "Connection refused"))
                return
            try:
                pings = [self._ping()] if self._timeout_s is None else []
                await run_until_first_ends(self._carry_requests(call), self._carry_answers(call), *pings)
            finally:
                serving.cancel()
        except PeerGoneError:
            self._finish(CallEnd(grpc.StatusCode.UNAVAILABLE, "Connection reset"))

    async def _ping(self) -> None:
        """Raise PeerGoneError when the node has been paused for as long as gRPC's keepalive needs to notice it."""
        missed = 0
        while missed < PAUSED_CHECKS:
            await asyncio.sleep(PAUSED_CHECK_S)
            missed = missed + 1 if self._node.is_paused else 0
        raise PeerGoneError("keepalive watchdog timeout")

    async def _carry_requests(self, call: SimCall) -> None:
        while (message := await self._sent.get()) is not None:
            await self._channels.travel(CLIENT, self._node.node_id, len(message))
            call.requests.put_nowait(message)
        await self._channels.travel(CLIENT, self._node.node_id, 0)

    async def _carry_answers(self, call: SimCall) -> None:
        while True:
            message = await call.answers.get()
            if isinstance(message, CallEnd):
                await self._channels.travel(self._node.node_id, CLIENT, 0)
                self._finish(message)
                return
            await self._channels.travel(self._node.node_id, CLIENT, len(message))
            if self._end is None:
                self._arrived.put_nowait(message)
