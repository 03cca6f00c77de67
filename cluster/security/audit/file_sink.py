"""Writes the audit log to files of a bounded total size."""

import asyncio
import os
from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path

from ottla.common.concurrency import run_uncancelled
from ottla.common.fsync import sync_file


class AuditFile:
    """Appends lines to a file that only its owner can read. A full file becomes NAME.1, the one before NAME.2."""

    def __init__(self, path: Path, max_bytes: int, kept_files: int) -> None:
        """`kept_files` is the number of full files to keep. Raises OSError if the file cannot be written."""
        self._path = path
        self._max_bytes = max_bytes
        self._kept_files = kept_files
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._append(b"")

    async def write_lines(self, lines: Sequence[bytes]) -> None:
        """Make the lines durable. Raises OSError."""
        # A cancelled write must end before the next one begins.
        await run_uncancelled(asyncio.to_thread(self._write, lines))

    def _write(self, lines: Sequence[bytes]) -> None:
        size = self._path.stat().st_size if self._path.exists() else 0
        part: list[bytes] = []
        for line in lines:
            if size and size + len(line) >= self._max_bytes:
                self._append(b"".join(part))
                self._rotate()
                size, part = 0, []
            part += line, b"\n"
            size += len(line) + 1
        self._append(b"".join(part))

    def _append(self, data: bytes) -> None:
        """Open the file for each write, so that other programs may move or delete it."""
        with os.fdopen(os.open(self._path, os.O_RDWR | os.O_APPEND | os.O_CREAT, 0o600), "ab") as file:
            size = os.fstat(file.fileno()).st_size
            if size and os.pread(file.fileno(), 1, size - 1) != b"\n":
                # A crash or a full disk has truncated the last line.
                file.write(b"\n")
            file.write(data)
            file.flush()
            sync_file(file.fileno())

    def _rotate(self) -> None:
        names = [self._path, *(Path(f"{self._path}.{number + 1}") for number in range(self._kept_files))]
        for newer, older in reversed(list(pairwise(names))):
            if newer.exists():
                newer.replace(older)
