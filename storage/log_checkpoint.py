"""The checkpoint of a partition log: one atomically replaced file, so that a start need not read the whole log."""

import msgspec

from ottla.common import formats
from ottla.storage import checkpoint
from ottla.storage.disk import Disk
from ottla.storage.errors import UnreadableFileError
from ottla.storage.indexes.active_index import ActiveIndex
from ottla.storage.indexes.offset_index import CrcSum
from ottla.storage.leader_epochs import EpochEnd
from ottla.storage.producers.recent_snapshots import Snapshot
from ottla.storage.segment_check import Fingerprint
from ottla.storage.segment_name import SegmentKey

FILE_NAME = "log.checkpoint"


class LogCheckpoint(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a log that was durable when this was written. The names of the fields are stored."""

    local_start_offset: int = msgspec.field(name="log_start_offset")
    recovery_point: int
    """Every byte before this offset was synced."""
    sequence: int
    """The sequence of the newest segment. A later truncation creates a newer segment that begins at a lower offset."""
    segment: SegmentKey
    """The sequence and the revision of the segment that ended at the recovery point."""
    position: int
    """The size of that segment."""
    first_dirty_offset: int
    """Compaction has processed everything before it."""
    epochs: list[tuple[int, int]]
    """The leader epochs as of the recovery point, each with its first offset."""
    producers: bytes
    """The encoded producer states as of the recovery point."""
    last_append_ms: int
    created_ms: int
    metadata_level: int = 0
    """The level of the log's formats. The log keeps it after a restart, before the node knows the metadata."""
    purged_offset: int | None = None
    """As in `LogState`. If a checkpoint lacks it, a start derives it from the gaps in the segments."""
    damaged_segments: tuple[int, ...] = ()
    """The sequences of the segments that a start must check. It finds their damage again, or none."""
    incomplete_from: int | None = None
    """As in `LogDamage`."""
    fingerprints: dict[SegmentKey, Fingerprint] = {}
    """By the sequence and the revision of their segments."""
    crc_sums: dict[SegmentKey, CrcSum] = {}
    """Likewise. They cover only synced bytes, and a rebuilt index is compared with them. Any may be missing."""
    superseding_end: EpochEnd | None = None
    """As in `LogState`. If a checkpoint lacks it, a start estimates it, and it counts as unknown."""
    knows_superseding_end: bool = False
    """As in `LogState`."""
    indexes: dict[SegmentKey, ActiveIndex] = {}
    """Those of the segment that ended at the recovery point, so that a start can continue there. A damaged segment
    keeps its last entry, whose CRCs show the damage again. Version 2.
    """
    snapshots: tuple[Snapshot, ...] = ()
    """Earlier producer states, for a truncation below the recovery point. Version 2."""


_decoder = msgspec.msgpack.Decoder(LogCheckpoint)


def load(disk: Disk, folder: str) -> LogCheckpoint | None:
    """Read the folder's checkpoint, None if there is none. Raises UnreadableFileError, UnknownFormatError."""
    path = f"{folder}/{FILE_NAME}"
    payload = checkpoint.read_known(disk, path, formats.LOG_CHECKPOINT)
    if payload is None:
        return None
    try:
        return _decoder.decode(payload)
    except msgspec.DecodeError as error:
        raise UnreadableFileError(f"{path} is damaged: {error}") from error


async def save(disk: Disk, folder: str, content: LogCheckpoint) -> None:
    """Replace the folder's checkpoint. Raises OSError."""
    version = formats.LOG_CHECKPOINT.version_at(content.metadata_level)
    await checkpoint.write(disk, f"{folder}/{FILE_NAME}", msgspec.msgpack.encode(content), version)
