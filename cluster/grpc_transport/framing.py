"""Divides the bytes of a stream into gRPC's messages. Pure."""

import struct
import zlib

PREFIX = struct.Struct(">BI")
"""Stands before each message: 1 if it is compressed, or else 0, and its length."""
WINDOW_BITS = {b"gzip": 16 + zlib.MAX_WBITS, b"deflate": zlib.MAX_WBITS}
"""How zlib reads each `grpc-encoding`."""
SMALL_CHUNK_BYTES = 1024
"""A smaller chunk is joined with the next one. An object for every few bytes would take many times their size."""


def frame(message: bytes) -> tuple[bytes, bytes]:
    """Return the pieces to send for a message. A node compresses none: batches have their own compression."""
    return PREFIX.pack(0, len(message)), message


class Inbox:
    """The bytes of one stream that have arrived, in their chunks, so that a message is copied only once."""

    __slots__ = ("_chunks", "_position", "size")

    def __init__(self) -> None:
        self._chunks: list[bytes] = []
        self._position = 0
        """The bytes of the first chunk that were taken."""
        self.size = 0

    def add(self, data: bytes) -> None:
        """Append bytes."""
        if self._chunks and len(self._chunks[-1]) < SMALL_CHUNK_BYTES:
            self._chunks[-1] += data
        else:
            self._chunks.append(data)
        self.size += len(data)

    def take(self, count: int) -> bytes:
        """Remove the first bytes, which must have arrived."""
        assert count <= self.size, (count, self.size)
        if not count:
            return b""
        chunks, start = self._chunks, self._position
        end, last = start + count, 0
        while end > len(chunks[last]):
            end -= len(chunks[last])
            last += 1
        if last:
            data = b"".join((memoryview(chunks[0])[start:], *chunks[1:last], memoryview(chunks[last])[:end]))
        else:
            data = chunks[0][start:end]
        is_used_up = end == len(chunks[last])
        del chunks[: last + is_used_up]
        self._position = 0 if is_used_up else end
        self.size -= count
        return data
