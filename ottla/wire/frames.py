"""Extracts frames from a byte stream: four bytes of length, then the content.

An idle connection has no buffer of its own: data is received into a scratch buffer that all connections of a process
share (they receive one after the other). Only an incomplete frame gets its own memory, in proportion to the data
received so far.
"""

import struct

from ottla.wire.errors import WireError

_LENGTH = struct.Struct(">i")
SCRATCH_BYTES = 256 * 1024
INITIAL_BYTES = 64 * 1024
GROWTH_FACTOR = 16
"""A frame gets at most this many times the memory of the data received so far."""


class FrameAssembler:
    """The receiving side of one connection. `scratch` is shared; `max_bytes` is the maximum size of a frame."""

    __slots__ = (
        "_filled",
        "_frame",
        "_head",
        "_length",
        "_max_bytes",
        "_retained_bytes",
        "_scratch",
        "_setting",
        "_truncate_up_to",
    )

    def __init__(self, scratch: bytearray, max_bytes: int) -> None:
        self._scratch = scratch
        self.limit_frames(max_bytes)
        self._head = b""
        self._frame: bytearray | None = None
        self._filled = 0
        self._length = 0
        self._retained_bytes = 0

    def limit_frames(self, max_bytes: int, setting: str = "socket.request.max.bytes", truncate_up_to: int = 0) -> None:
        """Set the maximum size of later frames. Errors name the `setting` that chooses it.

        A longer frame of at most `truncate_up_to` bytes is received, so that it can be answered with an error. Only its
        beginning is returned, which is still longer than `max_bytes`.
        """
        self._truncate_up_to = truncate_up_to
        self._max_bytes = max_bytes
        self._setting = setting

    @property
    def held_bytes(self) -> int:
        """The memory of the incomplete frame."""
        return len(self._frame) if self._frame is not None else 0

    def buffer(self) -> memoryview:
        """Return the buffer into which the next data must be received."""
        if self._frame is None:
            return memoryview(self._scratch)
        if self._filled >= self._retained_bytes:
            return memoryview(self._scratch)[: self._length - self._filled]
        if self._filled == len(self._frame):
            # Allocate a new buffer: a caller may still have a view of the old one, which therefore cannot grow.
            grown = bytearray(min(self._retained_bytes, GROWTH_FACTOR * self._filled))
            grown[: self._filled] = self._frame
            self._frame = grown
        return memoryview(self._frame)[self._filled :]

    def received(self, count: int) -> list[memoryview]:
        """Process `count` bytes received into `buffer()`. Returns the complete frames. Raises WireError."""
        if self._frame is None:
            data = memoryview(self._scratch)[:count]
            return self._split(data if not self._head else memoryview(self._head + data))
        self._filled += count
        if self._filled < self._length:
            return []
        frame, self._frame = self._frame, None
        return [memoryview(frame)]

    def _split(self, data: memoryview) -> list[memoryview]:
        frames: list[memoryview] = []
        position, end = 0, len(data)
        self._head = b""
        while end - position >= _LENGTH.size:
            (length,) = _LENGTH.unpack_from(data, position)
            if not (0 < length <= self._max_bytes or 0 < length <= self._truncate_up_to):
                raise WireError(self._describe_bad_frame(data[position : position + 4], length))
            position += _LENGTH.size
            if end - position < length:
                self._begin(data[position:], length)
                return frames
            frames.append(memoryview(bytearray(data[position : position + length])))
            position += length
        self._head = bytes(data[position:])
        return frames

    def _begin(self, part: memoryview, length: int) -> None:
        received_bytes = len(part)
        self._retained_bytes = min(length, max(self._max_bytes + 1, received_bytes))
        frame = bytearray(min(self._retained_bytes, max(INITIAL_BYTES, GROWTH_FACTOR * received_bytes)))
        # Assigning to the bytearray itself would first copy `part`.
        memoryview(frame)[:received_bytes] = part
        self._frame, self._filled, self._length = frame, received_bytes, length

    def _describe_bad_frame(self, first: memoryview, length: int) -> str:
        raw = bytes(first)
        if raw[:2] == b"\x16\x03":
            return "this looks like TLS, but this listener expects plaintext"
        if raw in (b"GET ", b"POST", b"PUT ", b"HEAD"):
            return "this looks like HTTP, but this listener expects the Kafka protocol"
        if raw == b"PRI ":
            return "this looks like gRPC, but this listener expects the Kafka protocol"
        return f"a frame of {length} bytes; {self._setting} is {self._max_bytes}"
