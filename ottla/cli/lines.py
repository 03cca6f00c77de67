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

CHUNK_BYTES = 1 << 16


async def lines(file: Path | None = None) -> AsyncIterator[bytes]:
    """Yield each line of a file, or of standard input, without its LF, or its CRLF on Windows. Raises OSError."""
    rest = b""
    async for chunk in _standard_input() if file is None else _chunks(file):
        *whole, rest = (rest + chunk).split(b"\n")
        for line in whole:
            yield line.removesuffix(b"\r") if sys.platform == "win32" else line
    if rest:
        yield rest


async def _chunks(file: Path) -> AsyncIterator[bytes]:
    async with aiofiles.open(file, "rb") as opened:
        while chunk := await opened.read(CHUNK_BYTES):
            yield chunk


async def _standard_input() -> AsyncIterator[bytes]:
    loop = asyncio.get_running_loop()
    chunks: asyncio.Queue[bytes] = asyncio.Queue(1)

    def read() -> None:
        take = _input()
        while True:
            chunk = take()
            try:
                asyncio.run_coroutine_threadsafe(chunks.put(chunk), loop).result()
            except RuntimeError:
                # The event loop has ended.
                return
            if not chunk:
                return

    # A daemon thread, because a read from a terminal cannot be interrupted.
    threading.Thread(target=read, name="standard input", daemon=True).start()
    while chunk := await chunks.get():
        yield chunk


def _input() -> Callable[[], bytes]:
    """Read without Python's buffered reader, whose lock would be held at exit."""
    if sys.platform == "win32" and sys.stdin.isatty():
        # `os.read` would return the console's code page instead of UTF-8.
        return partial(open(0, "rb", buffering=0, closefd=False).read, CHUNK_BYTES)
    try:
        return partial(os.read, sys.stdin.fileno(), CHUNK_BYTES)
    except io.UnsupportedOperation:
        return partial(sys.stdin.buffer.read, CHUNK_BYTES)
