"""The file that a process leaves in its data directory when it has closed every log, like Kafka's in KIP-966.

That the file exists spares the next start a recovery. Its content lets a replica show that its log is still the one
which that process had, so that it can lead without a second log to compare with. An empty file shows nothing.
"""

from collections.abc import Mapping
from typing import NamedTuple

import msgspec

from ottla.common import formats
from ottla.storage import checkpoint
from ottla.storage.disk import Disk, shortage
from ottla.storage.errors import UnreadableFileError

FILE = ".clean-shutdown"
VERSION = 1


class CleanStop(NamedTuple):
    """The state in which a process has left its logs."""

    broker_epoch: int
    """The epoch of the last process that was registered; -1 if it is unknown."""
    ends: Mapping[tuple[str, int], int]
    """The end offsets of its logs, by topic id and partition."""


UNKNOWN = CleanStop(-1, {})


def read(disk: Disk) -> CleanStop:
    """Return the file's content. Without a readable one it is UNKNOWN, and elections then compare two logs."""
    try:
        payload = checkpoint.read_known(disk, FILE, formats.IDENTITY_FILE)
        return UNKNOWN if payload is None else msgspec.msgpack.decode(payload, type=CleanStop)
    except UnreadableFileError, msgspec.MsgspecError:
        return UNKNOWN


async def write(disk: Disk, content: CleanStop) -> None:
    """Write the file durably; an empty one on a full disk. Raises OSError."""
    try:
        await checkpoint.write(disk, FILE, msgspec.msgpack.encode(content), VERSION)
    except OSError as error:
        if shortage(f"write {FILE}", error) is None:
            raise
        await disk.write_atomic(FILE, b"")
