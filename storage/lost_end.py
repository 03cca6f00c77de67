"""Keeps the bytes that a start has cut off the end of a log, and remembers why.

    <offset>-<sequence>.lost-end    the log has lost synced records: it once reached that offset
    <offset>-<sequence>.unsynced    the log had a hole at that offset, probably from a power cut (`log_recovery`)

When the reason no longer matters, the file gets the suffix `.damaged`, which all files with damaged bytes have. They
stay until an operator removes them, or the log is deleted.
"""

import errno
import re
from collections.abc import Iterator
from contextlib import closing

from ottla.storage.disk import Disk, DiskFile, ReadAt
from ottla.storage.segment_check import PAGE_BYTES, IntactBatch, SegmentCheck, Span
from ottla.storage.work_steps import Steps, run_steps

DAMAGED_SUFFIX = ".damaged"
_SUFFIX = ".lost-end"
_UNSYNCED_SUFFIX = ".unsynced"
_NAME = re.compile(rf"(\d{{20}})-\d+({re.escape(_SUFFIX)}|{re.escape(_UNSYNCED_SUFFIX)})")


def copy_pages(read: ReadAt, position: int, stop: int, target: DiskFile) -> Steps[None]:
    """Fill a file with the bytes [position, stop); zeros for pages that the disk cannot read. Raises OSError.

    An earlier attempt may have copied a part.
    """
    for page in range(position + target.size, stop, PAGE_BYTES):
        length = min(PAGE_BYTES, stop - page)
        try:
            data = read(page, length)
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            data = memoryview(bytes(length))
        target.append(data)
        yield


class LostEnd:
    """The files of one log. Its methods raise OSError."""

    __slots__ = ("_disk", "_folder", "_names", "offset", "unsynced")

    def __init__(self, disk: Disk, folder: str) -> None:
        self._disk = disk
        self._folder = folder
        self._names: dict[str, None] = {}  # The `.lost-end` files. `offset` is the highest of their offsets.
        self.offset = 0
        """The log had synced records up to this offset; 0 if none are missing."""
        self.unsynced: dict[str, int] = {}
        """The offset of each hole, by the name of the file that has the bytes from there on."""

    def load(self) -> None:
        """Find the files of earlier starts."""
        for name in self._disk.list(self._folder):
            if (match := _NAME.fullmatch(name)) and match[2] == _UNSYNCED_SUFFIX:
                self.unsynced[name] = int(match[1])
            elif match:
                self._names[name] = None
                self.offset = max(self.offset, int(match[1]))

    def record(self, offset: int, sequence: int, source: DiskFile, position: int) -> None:
        """Note a loss, and copy the bytes of `source` from `position` on. `sequence` is the log's newest."""
        self._names[self._copy(offset, sequence, _SUFFIX, source, position)] = None
        self.offset = max(self.offset, offset)

    def record_unsynced(self, offset: int, sequence: int, source: DiskFile, position: int) -> None:
        """Note a hole at `offset`, and copy the bytes as `record` does."""
        self.unsynced[self._copy(offset, sequence, _UNSYNCED_SUFFIX, source, position)] = offset

    def _copy(self, offset: int, sequence: int, suffix: str, source: DiskFile, position: int) -> str:
        name = f"{offset:020d}-{sequence:08d}{suffix}"
        with closing(self._disk.open(f"{self._folder}/{name}", create=True)) as target:
            run_steps(copy_pages(source.read, position, source.size, target))
        return name

    def unsynced_batches(self, name: str) -> Iterator[memoryview]:
        """Yield the intact batches after a hole."""
        with closing(self._disk.open(f"{self._folder}/{name}")) as file:
            for result in SegmentCheck(file.read, Span(self.unsynced[name], None, 0, file.size, gaps=True)).results():
                if isinstance(result, IntactBatch):
                    yield result.data

    async def make_durable(self) -> None:
        """Sync the copies, before the original bytes are removed."""
        for name in [*self._names, *self.unsynced]:
            if name in self._names or name in self.unsynced:  # It may have been renamed during an earlier sync.
                with closing(self._disk.open(f"{self._folder}/{name}")) as file:
                    await self._disk.sync([file])

    def forget(self) -> None:
        """Record that nothing is missing any more; durable with the log's next sync."""
        for name in list(self._names):
            self._rename_to_damaged(name)
            del self._names[name]
        self.offset = 0

    def forget_unsynced(self, name: str) -> None:
        """Record that the records after a hole are no longer needed; durable with the log's next sync."""
        self._rename_to_damaged(name)
        del self.unsynced[name]

    def _rename_to_damaged(self, name: str) -> None:
        path = f"{self._folder}/{name}"
        if self._disk.exists(path):
            self._disk.rename(path, path.rpartition(".")[0] + DAMAGED_SUFFIX)
