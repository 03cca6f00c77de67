"""The indexes of an active segment as of a checkpoint, so that a start after a crash need not rebuild them.

They can have 7 MB, so a checkpoint does not rewrite them. It appends the new entries to the segment's `.activeindex`
file, and stores that file's length and CRC. Later bytes are the remains of an interrupted checkpoint. A few entries are
not worth a sync, and stay in the checkpoint itself, so a small segment has no such file.

The file is a sequence of chunks: the two lengths, then the entries of the offset index, their CRCs, and the entries of
the time index. `stem` is always its path without the suffix.
"""

from contextlib import closing
from struct import Struct
from typing import NamedTuple

import msgspec
from crc32c import crc32c

from ottla.storage.disk import DISK_FULL_ERRNOS, Disk
from ottla.storage.indexes.offset_index import OffsetIndex
from ottla.storage.indexes.time_index import TimeIndex
from ottla.storage.indexes.transaction_index import TransactionIndex

SUFFIX = "activeindex"
CHUNK_BYTES_MIN = 512
_LENGTHS = Struct(">II")
_EMPTY_CHUNK = _LENGTHS.pack(0, 0)
_transactions_decoder = msgspec.msgpack.Decoder(TransactionIndex | None)


class Indexes(NamedTuple):
    """The indexes of a segment."""

    offsets: OffsetIndex
    times: TimeIndex
    transactions: TransactionIndex | None


class ActiveIndex(msgspec.Struct, frozen=True):
    """What a checkpoint stores about the indexes of the first `size` bytes of a segment. The names are stored."""

    size: int = 0
    file_size: int = 0
    file_crc: int = 0
    file_end_offset: int = 0
    """The file has the entries before this offset."""
    last_chunk: bytes = b""
    """The other entries."""
    transactions: bytes = b""
    """The whole transaction index, whose size is bounded."""


EMPTY = ActiveIndex()


class Update(NamedTuple):
    """What a new checkpoint stores, and the `chunk` that its file needs first."""

    stem: str
    saved: ActiveIndex
    chunk: bytes


def update(stem: str, saved: ActiveIndex, indexes: Indexes, size: int, end_offset: int) -> Update:
    """Encode what a segment of this size and end has added to its indexes since they were saved.

    The time index must end with the largest timestamp, so that all later entries are for later batches.
    """
    offsets, times = indexes.offsets.entries_from(saved.file_end_offset), indexes.times.encode(saved.file_end_offset)
    pairs = offsets.encode()
    chunk = b"".join((_LENGTHS.pack(len(pairs), len(times)), pairs, offsets.encode_crcs(), times))
    transactions = msgspec.msgpack.encode(indexes.transactions)
    if len(chunk) < CHUNK_BYTES_MIN:
        return Update(stem, msgspec.structs.replace(saved, size=size, last_chunk=chunk, transactions=transactions), b"")
    file_size, file_crc = saved.file_size + len(chunk), crc32c(chunk, saved.file_crc)
    return Update(stem, ActiveIndex(size, file_size, file_crc, end_offset, _EMPTY_CHUNK, transactions), chunk)


async def append(disk: Disk, change: Update) -> bool:
    """Make the file durable that the new index needs. Raises OSError.

    Returns False if the disk is full, or the file has lost its earlier chunks. The indexes can be rebuilt, so the
    checkpoint then does without them.
    """
    if not change.chunk:
        return True
    position = change.saved.file_size - len(change.chunk)
    try:
        with closing(disk.open(f"{change.stem}.{SUFFIX}", create=True)) as file:
            if file.size < position:
                return False
            if file.size > position:
                file.truncate(position)
            file.append(change.chunk)
            await disk.sync([file])
    except OSError as error:
        if error.errno not in DISK_FULL_ERRNOS:
            raise
        return False
    return True


def load(disk: Disk, stem: str, base_offset: int, saved: ActiveIndex) -> Indexes | None:
    """Read the indexes; None if their file is missing or damaged."""
    try:
        data = disk.read_file(f"{stem}.{SUFFIX}")[: saved.file_size] if saved.file_size else b""
    except OSError:
        return None
    if (len(data), crc32c(data)) != (saved.file_size, saved.file_crc):
        return None
    data += saved.last_chunk
    pairs, crcs, sums, times, at = bytearray(), bytearray(), bytearray(), bytearray(), 0
    while at < len(data):
        pairs_bytes, times_bytes = _LENGTHS.unpack_from(data, at)
        at += _LENGTHS.size
        half = pairs_bytes // 2
        for column, length in ((pairs, pairs_bytes), (crcs, half), (sums, half), (times, times_bytes)):
            column.extend(data[at : at + length])
            at += length
    return Indexes(
        OffsetIndex.decode(base_offset, bytes(pairs), saved.size, bytes(crcs + sums)),
        TimeIndex.decode(base_offset, bytes(times)),
        _transactions_decoder.decode(saved.transactions),
    )


async def remove(disk: Disk, stem: str) -> None:
    """Remove the file once no checkpoint needs it. Raises OSError."""
    if disk.exists(path := f"{stem}.{SUFFIX}"):
        await disk.remove(path)
