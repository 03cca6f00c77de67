"""Metadata snapshots on disk, `<index>-<term>.checkpoint`: a header with metadata and checksum, then the data.

    header length 4 | header: a checkpoint record of SnapshotMeta | the state machine's bytes
A file with this name is complete and durable: it is written under another name first (bug R10).
"""

from zlib import crc32

import msgspec

from ottla.common import formats
from ottla.kraft.raft.membership import Membership
from ottla.kraft.raft.messages import SnapshotMeta
from ottla.storage import checkpoint
from ottla.storage.disk import Disk, DiskFile
from ottla.storage.errors import REPLACE_DIRECTORY, UnreadableFileError

SUFFIX = ".checkpoint"
PART_SUFFIX = ".checkpoint.part"
VERSION = 1
_LENGTH_BYTES = 4


def describe(index: int, term: int, membership: Membership, data: bytes) -> SnapshotMeta:
    """Return the metadata of a snapshot with this data."""
    return SnapshotMeta(index, term, membership, len(data), crc32(data))


def file_name(snapshot: SnapshotMeta) -> str:
    """Return the file name in Kafka's format, whose digits sort."""
    return f"{snapshot.index:020d}-{snapshot.term:010d}{SUFFIX}"


def head(snapshot: SnapshotMeta) -> bytes:
    """Return the file's header, which precedes the state machine's data."""
    record = checkpoint.encode(msgspec.msgpack.encode(snapshot), VERSION)
    return len(record).to_bytes(_LENGTH_BYTES, "big") + record


def find(disk: Disk, folder: str) -> list[str]:
    """Return the names of the snapshots in a folder, the latest last."""
    names = []
    for name in disk.list(folder):
        index, dash, term = name.removesuffix(SUFFIX).partition("-")
        if name.endswith(SUFFIX) and dash and index.isdigit() and term.isdigit():
            names.append(name)
    return sorted(names)


class SnapshotFile:
    """A complete snapshot, open for reading."""

    def __init__(self, disk: Disk, path: str) -> None:
        """Raises UnreadableFileError when the header is damaged or bytes are missing, UnknownFormatError, OSError."""
        self.path = path
        self._file: DiskFile = disk.open(path)
        length = int.from_bytes(self._file.read(0, _LENGTH_BYTES), "big")
        version, record = checkpoint.decode(self._file.read(_LENGTH_BYTES, length), path)
        formats.SNAPSHOT_HEADER.check(version, path)
        try:
            self.meta = msgspec.msgpack.decode(record, type=SnapshotMeta)
        except msgspec.DecodeError as error:
            raise UnreadableFileError(f"{path} is damaged: {error}") from error
        self._start = _LENGTH_BYTES + length
        if self._file.size != self._start + self.meta.size_bytes:
            raise UnreadableFileError(
                f"{path} is damaged: {self._file.size} bytes instead of {self._start + self.meta.size_bytes}"
            )

    def read(self, offset: int, length: int) -> bytes:
        """Read a part of the state machine's data. Raises OSError."""
        return bytes(self._file.read(self._start + offset, length))

    def data(self) -> bytes:
        """Read all data and verify the checksum. Raises UnreadableFileError, OSError."""
        data = self.read(0, self.meta.size_bytes)
        if len(data) != self.meta.size_bytes or crc32(data) != self.meta.checksum:
            raise UnreadableFileError(f"{self.path} is damaged: its checksum does not match. {REPLACE_DIRECTORY}")
        return data

    def close(self) -> None:
        """Close the file."""
        self._file.close()
