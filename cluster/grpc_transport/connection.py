"""Moves bytes between a socket and the streams of its HTTP/2 connection."""

import asyncio
from typing import cast

from ottla.cluster.grpc_transport.call_memory import CallMemory
from ottla.cluster.grpc_transport.headers import Headers, Status
from ottla.cluster.grpc_transport.http2 import Http2
from ottla.cluster.grpc_transport.stream import CLOSED, Stream

READ_BYTES = WRITE_BYTES = 256 << 10
"""The most that one system call moves."""
WRITE_AHEAD_BYTES = 64 << 10
"""Writers do not wait while a connection has queued less. Beyond it, each waits for its own bytes, which it counts."""


class Connection(asyncio.BufferedProtocol):
    """What both ends of a connection share."""

    def __init__(self, memory: CallMemory, scratch: memoryview, *, is_client: bool) -> None:
        """The connections of a listener share the receive buffer `scratch`."""
        self.loop = asyncio.get_running_loop()
        self.memory = memory
        self.http2 = Http2(is_client=is_client)
        self.streams: dict[int, Stream] = {}
        """The open ones, oldest first."""
        self.address = ""
        self.held_bytes = 0
        self.is_socket_full = False
        self.transport: asyncio.Transport
        self._scratch = scratch
        self._flush: asyncio.Handle | None = None
        self._writers: list[tuple[Stream, asyncio.Future[None]]] = []

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the first settings."""
        self.transport = cast("asyncio.Transport", transport)
        self.flush()

    def get_buffer(self, _sizehint: int) -> memoryview:
        """Return the buffer for the next bytes."""
        return self._scratch

    def receive(self, data: memoryview) -> None:
        """Pass received bytes to their streams."""
        if not self.http2.failure:
            self.http2.receive(data, self)
        if self.http2.failure:
            self.close()
        elif self._writers or self.http2.has_output:
            self.flush_soon()

    def on_headers(self, stream_id: int, headers: Headers, is_last: bool) -> None:
        """Pass headers to their stream."""
        self.streams[stream_id].on_headers(headers, is_last)

    def on_data(self, stream_id: int, data: bytes, is_last: bool) -> None:
        """Pass bytes to their stream."""
        if (stream := self.streams.get(stream_id)) is not None:
            stream.on_data(data, is_last)
        else:
            self.http2.acknowledge(stream_id, len(data))

    def on_closed(self, stream_id: int) -> None:
        """Forget a stream. The library also reports those whose headers it has refused."""
        if (stream := self.streams.pop(stream_id, None)) is not None:
            stream.on_closed(CLOSED)

    def flush_soon(self) -> None:
        """Write the output after the callbacks that are ready now."""
        self._flush = self._flush or self.loop.call_soon(self._flush_when_due)

    def _flush_when_due(self) -> None:
        self._flush = None
        self.flush()

    def flush(self) -> None:
        """Write as much as the windows and the socket take."""
        while not (self.is_socket_full or self.transport.is_closing()):
            if data := self.http2.take_output(WRITE_BYTES, self):
                self.transport.write(data)
            if len(data) < WRITE_BYTES:
                break
        if self.http2.failure:
            self.close()
        elif self._writers:
            self._wake_writers()

    def pause_writing(self) -> None:
        """Leave further output in the streams' queues."""
        self.is_socket_full = True

    def resume_writing(self) -> None:
        """Write again."""
        self.is_socket_full = False
        self.flush_soon()

    def is_behind(self, stream: Stream) -> bool:
        """Return whether the writer of a stream must call `wait_until_sent`."""
        return self.http2.unsent_bytes() > WRITE_AHEAD_BYTES and self.http2.unsent_bytes(stream.id) > 0

    def wait_until_sent(self, stream: Stream) -> asyncio.Future[None]:
        """Wait until a stream's queue is empty, or was dropped."""
        self._writers.append((stream, sent := self.loop.create_future()))
        return sent

    def _wake_writers(self) -> None:
        writers, self._writers = self._writers, []
        for stream, sent in writers:
            if sent.done():
                continue
            if stream.id in self.streams and self.http2.unsent_bytes(stream.id):
                self._writers.append((stream, sent))
            else:
                sent.set_result(None)

    def close(self) -> None:
        """End all streams now, and the connection when the socket has taken its last bytes."""
        self.end_streams(CLOSED)
        self.transport.close()

    def abort(self) -> None:
        """End all streams and the connection now."""
        self.end_streams(CLOSED)
        self.transport.abort()

    def end_streams(self, status: Status) -> None:
        """Give all calls this status, unless they have one. Nothing can be sent afterwards."""
        self.http2.failure = self.http2.failure or status.message
        streams, self.streams = self.streams, {}
        for stream in streams.values():
            stream.on_closed(status)
        self._wake_writers()
