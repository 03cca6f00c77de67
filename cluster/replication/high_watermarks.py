"""Stores high watermarks in a checkpoint file, as Kafka does in replication-offset-checkpoint."""

from collections.abc import Mapping

import msgspec

from ottla import formats
from ottla.storage import checkpoint
from ottla.storage.disk import Disk
from ottla.storage.errors import UnreadableFileError

FILE = "high-watermarks"

# (topic id as text, partition) -> offset
HighWatermarks = dict[tuple[str, int], int]


def read(disk: Disk) -> HighWatermarks:
    """Return the stored high watermarks; empty on a new disk. Raises UnreadableFileError."""
    found = checkpoint.read_known(disk, FILE, formats.HIGH_WATERMARKS)
    if found is None:
        return {}
    try:
        rows = msgspec.msgpack.decode(found, type=list[tuple[str, int, int]])
    except msgspec.MsgspecError as error:
        raise UnreadableFileError(f"{FILE} is damaged: {error}") from error
    return {(topic_id, partition): offset for topic_id, partition, offset in rows}


async def write(disk: Disk, known: Mapping[tuple[str, int], int], metadata_level: int) -> None:
    """Replace the stored high watermarks. Raises OSError."""
    rows = [(topic_id, partition, offset) for (topic_id, partition), offset in known.items()]
    await checkpoint.write(disk, FILE, msgspec.msgpack.encode(rows), formats.HIGH_WATERMARKS.version_at(metadata_level))
