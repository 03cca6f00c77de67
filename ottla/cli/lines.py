"""Reads a file or standard input line by line. The program can end while a read is pending."""

import asyncio
import io
import os
import sys
import threading
from collections.abc import AsyncIterator, Callable
from functools import partial
from pathlib import Path

import aiofiles
import webencodings

from ottla.client.errors import ClientError
from ottla.common.wording import human_size

CHUNK_BYTES = 1 << 19
LINE_BYTES_MAX = 32 << 20
"""Unless records may be larger."""


class LineSplitter:
    """Splits text as editors save it: a byte order mark names its encoding, and lines end with LF or CRLF. Without
    such a mark, all other bytes stay as they are. Pure.
    """

    def __init__(self, name: str, max_bytes: int) -> None:
        self._name = name
        self._max_bytes = max_bytes
        self._decoder = webencodings.IncrementalDecoder("utf-8", errors="surrogateescape")
        self._unfinished = bytearray()
        self.count = 0

    def split(self, chunk: bytes) -> list[bytes]:
        """Return the lines that a chunk completes. An empty one is the end. Raises ClientError."""
        # The decoder would hold back a first line that is shorter than a mark.
        is_final = not chunk or (self._decoder.encoding is None and len(chunk) < 3 and chunk.endswith(b"\n"))
        try:
            data = self._decoder.decode(chunk, is_final).encode(errors="surrogateescape")
        except UnicodeDecodeError as error:
            raise ClientError(
                f"{self._name} begins as {error.encoding}, but is not after line {self.count}: save it as UTF-8"
            ) from None
        first, *lines = data.split(b"\n")
        self._unfinished += first
        if len(self._unfinished) > self._max_bytes:
            raise ClientError(
                f"line {self.count + 1} of {self._name} is longer than {human_size(self._max_bytes)}: put one record "
                "on each line"
            )
        if lines:
            lines[:], self._unfinished = [bytes(self._unfinished), *lines[:-1]], bytearray(lines[-1])
        if not chunk and self._unfinished:
            lines.append(bytes(self._unfinished))
        self.count += len(lines)
        return [line.removesuffix(b"\r") for line in lines]


async def lines(
    file: Path | None = None, max_bytes: int = LINE_BYTES_MAX, on_read: Callable[[int], None] = lambda _: None
) -> AsyncIterator[list[bytes]]:
    """Yield the lines of a file, or of standard input, as they arrive. Raises OSError and ClientError.

    `on_read` is told the size of each chunk.
    """
    splitter = LineSplitter("standard input" if file is None else str(file), max_bytes)
    async for chunk in _standard_input() if file is None else _chunks(file):
        yield splitter.split(chunk)
        on_read(len(chunk))
    yield splitter.split(b"")


async def _chunks(file: Path) -> AsyncIterator[bytes]:
    async with aiofiles.open(file, "rb") as opened:
        while chunk := await opened.read(CHUNK_BYTES):
            yield chunk


async def _standard_input() -> AsyncIterator[bytes]:
    loop = asyncio.get_running_loop()
    chunks: asyncio.Queue[bytes | OSError] = asyncio.Queue(1)
    has_room, has_ended = threading.Semaphore(), threading.Event()

    def read() -> None:
        take = _input()
        chunk: bytes | OSError | None = None
        while chunk != b"":
            try:
                chunk = take()
            except OSError as error:
                chunk = error
            has_room.acquire()
            if has_ended.is_set():
                return
            try:
                loop.call_soon_threadsafe(chunks.put_nowait, chunk)
            except RuntimeError:
                # The event loop has ended.
                return

    # A daemon thread, because a read from a terminal cannot be interrupted.
    threading.Thread(target=read, name="standard input", daemon=True).start()
    try:
        while chunk := await chunks.get():
            if isinstance(chunk, OSError):
                raise chunk
            has_room.release()
            yield chunk
    finally:
        has_ended.set()
        has_room.release()


def _input() -> Callable[[], bytes]:
    """Read without Python's buffered reader, whose lock would be held at exit."""
    if sys.platform == "win32" and sys.stdin.isatty():
        # `os.read` would return the console's code page instead of UTF-8.
        return partial(open(0, "rb", buffering=0, closefd=False).read, CHUNK_BYTES)
    try:
        return partial(os.read, sys.stdin.fileno(), CHUNK_BYTES)
    except io.UnsupportedOperation:
        return partial(sys.stdin.buffer.read, CHUNK_BYTES)
