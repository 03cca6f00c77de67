"""The file that the demo streams. It is read piece by piece, so it may be larger than the memory."""

import hashlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import NamedTuple

import aiofiles

CHUNK_BYTES = 256 * 1024


class Content(NamedTuple):
    """The size and hash of a stream of records."""

    records: int
    size: int
    sha256: str


class ContentCounter:
    """Counts records and hashes their bytes."""

    def __init__(self) -> None:
        self._records = self._size = 0
        self._hash = hashlib.sha256()

    def add(self, record: bytes) -> None:
        """Count the next record."""
        self._records += 1
        self._size += len(record)
        self._hash.update(record)

    def content(self) -> Content:
        """Return the content so far."""
        return Content(self._records, self._size, self._hash.hexdigest())


async def records_of(file: Path) -> AsyncIterator[bytes]:
    """Yield the lines of a file with their line endings, and longer lines in pieces. Raises OSError."""
    async with aiofiles.open(file, "rb") as opened:
        rest = b""
        while chunk := await opened.read(CHUNK_BYTES):
            *lines, rest = (rest + chunk).splitlines(keepends=True)
            if rest.endswith(b"\n") or len(rest) >= CHUNK_BYTES:
                lines.append(rest)
                rest = b""
            for line in lines:
                yield line
        if rest:
            yield rest


async def content_of(file: Path) -> Content:
    """Read a file once, and return what its records will contain. Raises OSError."""
    counter = ContentCounter()
    async for record in records_of(file):
        counter.add(record)
    return counter.content()
