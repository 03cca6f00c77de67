"""Reads and writes the messages of one call. Both of its ends do that in the same way.

    the socket ──► inbox ──► read()          write() ──► HTTP/2's queue ──► the socket
         ◄── credit ──┘                                        └─ as the receiver's window allows

The sender gets credit for the bytes that a reader has taken or waits for, so a stream that nobody reads holds one
window. The window starts small, because most streams are idle or slow. It doubles whenever the reader has taken a whole
window within half a second, and grows at once for a message that is larger.
"""

import asyncio
import zlib
from typing import Protocol

from grpc import StatusCode

from ottla.cluster.grpc_transport.call_memory import CallMemory
from ottla.cluster.grpc_transport.framing import PREFIX, WINDOW_BITS, Inbox, frame
from ottla.cluster.grpc_transport.headers import Headers, Status, StatusError
from ottla.cluster.grpc_transport.http2 import FIRST_WINDOW_BYTES, Http2
from ottla.common.rounds import yield_to_loop
from ottla.errors import ErrorCode, OttlaError

FAST_READER_S = 0.5
"""Longer than any round trip."""
INFLATED_PER_STEP = 256 << 10
CLOSED = Status(StatusCode.UNAVAILABLE, "the stream was reset, or its connection has ended")


class MessageTooLargeError(OttlaError):
    """A message is larger than its reader accepts. The stream cannot be read any further."""

    code = ErrorCode.RECORD_LIST_TOO_LARGE

    def __init__(self, size: str, max_bytes: int) -> None:
        super().__init__(
            f"the message has {size}, but the maximum is {max_bytes}: shorten it, or split it into several requests"
        )


class StreamConnection(Protocol):
    """What a stream uses of its `Connection`."""

    loop: asyncio.AbstractEventLoop
    memory: CallMemory
    http2: Http2
    address: str
    held_bytes: int

    def flush_soon(self) -> None:
        """Write the output after the callbacks that are ready now."""

    def is_behind(self, stream: Stream) -> bool:
        """Return whether the writer of a stream must wait."""

    def wait_until_sent(self, stream: Stream) -> asyncio.Future[None]:
        """Wait until a stream's queue is empty, or was dropped."""


class Stream:
    """One end of a call. One task at a time may read it."""

    __slots__ = (
        "_fast_bytes", "_fast_since_s", "_has_all_input", "_inbox", "_prefix", "_reader", "_unacknowledged", "_window",
        "client", "connection", "encoding", "held_bytes", "id", "status",
    )  # fmt: skip

    def __init__(self, connection: StreamConnection, stream_id: int) -> None:
        self.connection = connection
        self.id = stream_id
        self.client = connection.address
        """Whose share of the memory for incomplete messages it uses."""
        self.encoding = b""
        self.status: Status | None = None
        """None until the call has ended. Its HTTP/2 stream may close later."""
        self.held_bytes = 0
        self._inbox = Inbox()
        self._has_all_input = False
        self._prefix: tuple[int, int] | None = None
        """That of the next message, once it has left the inbox."""
        self._reader: asyncio.Future[None] | None = None
        self._unacknowledged = 0
        self._window = FIRST_WINDOW_BYTES
        self._fast_bytes, self._fast_since_s = 0, 0.0
        """What was acknowledged since that time, up to one window."""

    # What the connection reports.

    def on_headers(self, _headers: Headers, is_last: bool) -> None:
        """Handle headers or trailers."""
        self.on_data(b"", is_last)

    def on_data(self, data: bytes, is_last: bool) -> None:
        """Keep bytes for the reader, or drop them if the call has ended."""
        self._has_all_input = is_last
        if data:
            self._unacknowledged += len(data)
            self.hold(len(data))
            if self.status is None:
                self._inbox.add(data)
            else:
                self._acknowledge(self._unacknowledged)
        self.resume_reading()

    def on_closed(self, status: Status) -> None:
        """Release the stream's memory and credit. `status` applies unless the call has one."""
        self.status = self.status or status
        self._acknowledge(self._unacknowledged)
        self.hold(-self.held_bytes)
        self.connection.memory.release_window(self._window - FIRST_WINDOW_BYTES)

    def hold(self, count: int) -> None:
        """Count more bytes in the listener's memory, or fewer."""
        self.held_bytes += count
        self.connection.held_bytes += count
        self.connection.memory.held_bytes += count

    def fail(self, status: Status) -> None:
        """End the call, because the other end has broken gRPC's rules."""
        raise NotImplementedError

    # Reading.

    async def next_size(self) -> int | None:
        """Wait until the next message begins, and return its size; None if none follows. Raises StatusError."""
        if self._prefix is None:
            while self._inbox.size < PREFIX.size:
                if self._has_all_input and not self._inbox.size and self.status is None:
                    return None
                await self._wait_for_input()
            self._prefix = PREFIX.unpack(self._inbox.take(PREFIX.size))
        return self._prefix[1]

    async def read(self, max_bytes: int) -> bytes | None:
        """Return the next message; None if none follows. Raises MessageTooLargeError, StatusError."""
        if self._prefix is None and await self.next_size() is None:
            return None
        assert self._prefix is not None
        is_compressed, size = self._prefix
        if size > max_bytes:
            raise MessageTooLargeError(f"{size} bytes", max_bytes)
        if is_compressed and (is_compressed != 1 or self.encoding not in WINDOW_BITS):
            raise self._failure("a message is marked as compressed, but its call has no grpc-encoding")
        if is_compressed or self._inbox.size < size:
            message = await self._read_within_budget(size, max_bytes, is_compressed=bool(is_compressed))
        else:
            message, self._prefix = self._inbox.take(size), None
        self._give_credit(self._unacknowledged - self._inbox.size)
        return message

    async def _read_within_budget(self, size: int, max_bytes: int, *, is_compressed: bool) -> bytes:
        """A message keeps its place in the budget until it is decompressed, or many would pile up in between."""
        incomplete = self.connection.memory.incomplete
        self._widen_window(PREFIX.size + size)
        try:
            while self._inbox.size < size:
                if incomplete.update(self, self.client, self._inbox.size):
                    self._give_credit(self._unacknowledged)
                await self._wait_for_input()
            message, self._prefix = self._inbox.take(size), None
            return await self._decompress(message, max_bytes) if is_compressed else message
        finally:
            incomplete.update(self, self.client, 0)

    async def _decompress(self, message: bytes, max_bytes: int) -> bytes:
        """Work in steps, each of which needs room: a message may grow to a thousand times its size."""
        incomplete, inflater = self.connection.memory.incomplete, zlib.decompressobj(WINDOW_BITS[self.encoding])
        pieces, size, rest = list[bytes](), 0, memoryview(message)
        try:
            while not inflater.eof:
                while not incomplete.update(self, self.client, len(message) + size + INFLATED_PER_STEP):
                    await self._wait()
                given = rest[:INFLATED_PER_STEP]
                pieces.append(inflater.decompress(given, INFLATED_PER_STEP))
                rest, size = rest[len(given) - len(inflater.unconsumed_tail) :], size + len(pieces[-1])
                if size > max_bytes:
                    raise MessageTooLargeError(f"{size} bytes or more after decompression", max_bytes)
                if not (given or pieces[-1] or inflater.eof):
                    raise zlib.error("its end is missing")
                if not inflater.eof:
                    await yield_to_loop()
            if rest or inflater.unused_data:
                raise zlib.error("more bytes follow its end")
        except zlib.error as error:
            raise self._failure(f"a message is not valid {self.encoding.decode()}: {error}") from None
        return b"".join(pieces)

    def _wait_for_input(self) -> asyncio.Future[None]:
        if self._has_all_input and self.status is None:
            raise self._failure("the stream has ended in the middle of a message")
        return self._wait()

    def _wait(self) -> asyncio.Future[None]:
        if self.status is not None:
            raise StatusError(self.status)
        self._reader = self.connection.loop.create_future()
        return self._reader

    def resume_reading(self) -> None:
        """Wake the reader: bytes have arrived, or there is memory for more."""
        reader, self._reader = self._reader, None
        if reader is not None and not reader.done():
            reader.set_result(None)

    def _failure(self, reason: str) -> StatusError:
        self.fail(status := Status(StatusCode.INTERNAL, reason))
        return StatusError(status)

    def _give_credit(self, count: int) -> None:
        self._acknowledge(count)
        self._fast_bytes += count
        if self._fast_bytes >= self._window:
            now_s = self.connection.loop.time()
            if now_s - self._fast_since_s < FAST_READER_S:
                self._widen_window(2 * self._window)
            self._fast_bytes, self._fast_since_s = 0, now_s

    def _acknowledge(self, count: int) -> None:
        if count > 0:
            self._unacknowledged -= count
            self.hold(-count)
            if self.connection.http2.acknowledge(self.id, count):
                self.connection.flush_soon()

    def _widen_window(self, wanted_bytes: int) -> None:
        if wanted_bytes > self._window and self.status is None and not self._has_all_input:
            self._window = self.connection.memory.reserve_window(self._window, wanted_bytes)
            self.connection.http2.widen_window(self.id, self._window)
            self.connection.flush_soon()

    # Writing.

    def send(self, message: bytes) -> None:
        """Queue a message, however many wait. Raises StatusError if the call has ended."""
        if self.status is not None:
            raise StatusError(self.status)
        self.connection.http2.send_data(self.id, frame(message))

    async def write(self, message: bytes) -> None:
        """Send a message, and wait if the receiver is behind. Raises StatusError if the call has ended.

        All that is written in one iteration of the loop shares a system call.
        """
        self.send(message)
        self.connection.flush_soon()
        if self.connection.is_behind(self):
            await self.connection.wait_until_sent(self)
            if self.status is not None:
                raise StatusError(self.status)
