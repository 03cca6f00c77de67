"""Records how far the metadata log was synced, so that a log that has lost entries is not taken for a torn write.

A voter that forgets entries can elect a leader that lacks committed ones. If it forgets the other voters, it elects
itself (Alagappan et al., FAST 2018, section 3.3).

The file is a sequence of end offsets with checksums. It is written after each sync of the log and is not synced itself,
except before a truncation. After a power loss it may be older than the log, which only makes the check weaker.
"""

import struct
import zlib

from ottla.storage.disk import Disk, shortage

FILE_NAME = "synced-end"
BYTES_MAX = 4096
_RECORD = struct.Struct(">QI")


class SyncedEnd:
    """A lower bound for the end offset of the metadata log. All methods raise OSError."""

    def __init__(self, disk: Disk, folder: str) -> None:
        self._disk = disk
        self._file = disk.open(f"{folder}/{FILE_NAME}", create=True)

    def record_offset(self, offset: int) -> None:
        """Record that everything before `offset` is durable. On a full disk, the bound stays lower."""
        try:
            if self._file.size % _RECORD.size or self._file.size + _RECORD.size > BYTES_MAX:
                self._file.truncate(0)
            self._file.append(_RECORD.pack(offset, _checksum(offset)))
        except OSError as error:
            if shortage(FILE_NAME, error) is None:
                raise

    async def forget_offsets(self) -> None:
        """Remove the bound durably. The log may be truncated only after this."""
        self._file.truncate(0)
        await self._disk.sync([self._file])

    def close(self) -> None:
        """Close the file."""
        self._file.close()


def read_offset(disk: Disk, folder: str) -> int:
    """Return the highest recorded offset, 0 if there is none. Raises OSError."""
    path = f"{folder}/{FILE_NAME}"
    content = disk.read_file(path)[:BYTES_MAX] if disk.exists(path) else b""
    records = _RECORD.iter_unpack(content[: len(content) - len(content) % _RECORD.size])
    return max((offset for offset, crc in records if crc == _checksum(offset)), default=0)


def _checksum(offset: int) -> int:
    return zlib.crc32(offset.to_bytes(8))
