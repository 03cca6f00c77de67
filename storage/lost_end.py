"""Remembers that a log has lost synced records at its end, and keeps their unreadable bytes.

The bytes are in a file `<offset>-<sequence>.lost-end`: the log once reached that offset. When the loss no longer
matters, the file gets the suffix `.damaged`, which all files with damaged bytes have. They stay until an operator
removes them, or the log is deleted.
"""

import errno
import re

from ottla.storage.disk import Disk, DiskFile, ReadAt
from ottla.storage.segment_check import PAGE_BYTES
from ottla.storage.work_steps import Steps, run_steps

DAMAGED_SUFFIX = ".damaged"
_SUFFIX = ".lost-end"
_NAME = re.compile(r"(\d{20})-\d+" + re.escape(_SUFFIX))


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

    __slots__ = ("_disk", "_folder", "_names", "offset")

    def __init__(self, disk: Disk, folder: str) -> None:
        self._disk = disk
        self._folder = folder
        self._names: dict[str, None] = {}
        self.offset = 0
        """The log had synced records up to this offset; 0 if none are missing."""

    def load(self) -> None:
        """Find the files of earlier starts."""
        for name in self._disk.list(self._folder):
            if match := _NAME.fullmatch(name):
                self._names[name] = None
                self.offset = max(self.offset, int(match[1]))

    def record(self, offset: int, sequence: int, source: DiskFile, position: int) -> None:
        """Note a loss, and copy the bytes of `source` from `position` on. `sequence` is the log's newest."""
        name = f"{offset:020d}-{sequence:08d}{_SUFFIX}"
        target = self._disk.open(f"{self._folder}/{name}", create=True)
        try:
            run_steps(copy_pages(source.read, position, source.size, target))
        finally:
            target.close()
        self._names[name] = None
        self.offset = max(self.offset, offset)

    async def make_durable(self) -> None:
        """Sync the copies, before the original bytes are removed."""
        for name in list(self._names):
            if name in self._names:
                file = self._disk.open(f"{self._folder}/{name}")
                try:
                    await self._disk.sync([file])
                finally:
                    file.close()

    def forget(self) -> None:
        """Note that nothing is missing any more; durable with the log's next sync."""
        for name in list(self._names):
            path = f"{self._folder}/{name}"
            if self._disk.exists(path):
                self._disk.rename(path, path.removesuffix(_SUFFIX) + DAMAGED_SUFFIX)
            del self._names[name]
        self.offset = 0
