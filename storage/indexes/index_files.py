"""The index files of a segment. They can be rebuilt from its data, so a damaged one counts as missing.

`stem` is always the path of the files without their suffix. The payloads of the two that every segment has:

    .index        the segment's size 8 | its end offset 8 | entries
    .timeindex    the time of its last append 8 | entries
"""

from typing import NamedTuple

import msgspec

from ottla.storage import checkpoint
from ottla.storage.disk import Disk
from ottla.storage.errors import UnreadableFileError
from ottla.storage.indexes.offset_index import CrcSum, OffsetIndex
from ottla.storage.indexes.time_index import TimeIndex
from ottla.storage.indexes.transaction_index import TransactionIndex

INDEX_VERSION = 1
WITH_TRANSACTIONS = 2
"""The version of the offset index of a segment that also needs a transaction index."""
_transactions_decoder = msgspec.msgpack.Decoder(tuple[int, TransactionIndex])


class _CrcFile(msgspec.Struct, array_like=True):
    """The content of a `.crcindex` file."""

    offsets: bytes
    """The content of the `.index` file that it belongs to."""
    crcs: bytes
    crc_sum: CrcSum


_crcs_decoder = msgspec.msgpack.Decoder(_CrcFile)


class SavedIndexes(NamedTuple):
    """The indexes of the first `size` bytes of a segment."""

    size: int
    end_offset: int
    last_append_ms: int
    offsets: OffsetIndex
    times: TimeIndex
    transactions: TransactionIndex | None
    crc_sum: CrcSum | None = None
    """That of all these bytes; None if the offset index has no CRCs."""


class SavedCrcs(NamedTuple):
    """An offset index with CRCs, and the sum at the end of its bytes."""

    offsets: OffsetIndex
    crc_sum: CrcSum


async def save(disk: Disk, stem: str, indexes: SavedIndexes) -> None:
    """Write the files, without the disk's reserve: they may be large, and can be rebuilt. Raises OSError."""
    offsets = indexes.size.to_bytes(8, "big") + indexes.end_offset.to_bytes(8, "big") + indexes.offsets.encode()
    times = indexes.last_append_ms.to_bytes(8, "big") + indexes.times.encode()
    # Everything is encoded before the first write, because the segment may be truncated during that.
    version, files = INDEX_VERSION, dict[str, bytes]()
    if indexes.transactions is not None:
        version, transactions = WITH_TRANSACTIONS, msgspec.msgpack.encode((indexes.size, indexes.transactions))
        files["txnindex"] = checkpoint.encode(transactions, INDEX_VERSION)
    if indexes.crc_sum is not None:
        crcs = msgspec.msgpack.encode(_CrcFile(offsets, indexes.offsets.encode_crcs(), indexes.crc_sum))
        files["crcindex"] = checkpoint.encode(crcs, INDEX_VERSION)
    files |= {"index": checkpoint.encode(offsets, version), "timeindex": checkpoint.encode(times, INDEX_VERSION)}
    for suffix, content in files.items():
        await disk.write_atomic(f"{stem}.{suffix}", content)


def load(disk: Disk, stem: str, base_offset: int) -> SavedIndexes | None:
    """Read the files; None if one is missing or damaged."""
    try:
        version, offsets = checkpoint.read(disk, f"{stem}.index") or (None, b"")
        times_version, times = checkpoint.read(disk, f"{stem}.timeindex") or (None, b"")
        if len(offsets) < 16 or len(times) < 8:
            return None
        size = int.from_bytes(offsets[:8], "big")
        transactions = load_transactions(disk, stem, size) if version == WITH_TRANSACTIONS else None
        if times_version != INDEX_VERSION or not (version == INDEX_VERSION or transactions):
            return None
        crcs = _read_crcs(disk, stem)
        if crcs is not None and crcs.offsets != offsets:
            # The index was replaced, but not its CRCs.
            crcs = None
        return SavedIndexes(
            size,
            int.from_bytes(offsets[8:16], "big"),
            int.from_bytes(times[:8], "big"),
            OffsetIndex.decode(base_offset, offsets[16:], size, None if crcs is None else crcs.crcs),
            TimeIndex.decode(base_offset, times[8:]),
            transactions,
            None if crcs is None else crcs.crc_sum,
        )
    except UnreadableFileError:
        return None


def load_crcs(disk: Disk, stem: str, base_offset: int, crc_sum: CrcSum | None) -> SavedCrcs | None:
    """Read the offset index with its CRCs, even if other index files are lost. `crc_sum` is the one that the log knows.

    The file counts only if that sum or the `.index` file confirms it. A crash may leave it for a rewritten segment that
    never got its name, and other batches may have been stored under that name since, without such a file.
    """
    crcs = _read_crcs(disk, stem)
    if crcs is None or (crcs.crc_sum != crc_sum and crcs.offsets != _payload(disk, f"{stem}.index")):
        return None
    return SavedCrcs(OffsetIndex.decode(base_offset, crcs.offsets[16:], crcs.crc_sum.position, crcs.crcs), crcs.crc_sum)


def _read_crcs(disk: Disk, stem: str) -> _CrcFile | None:
    try:
        crcs = _crcs_decoder.decode(_payload(disk, f"{stem}.crcindex"))
    except msgspec.DecodeError:
        return None
    # A file from an earlier release may have too few CRCs, if its segment was truncated while it was saved.
    return crcs if len(crcs.crcs) == len(crcs.offsets[16:]) else None


def _payload(disk: Disk, path: str) -> bytes:
    """Read a file's payload, which is empty if the file is missing or damaged."""
    try:
        saved = checkpoint.read(disk, path)
    except UnreadableFileError:
        return b""
    return b"" if saved is None else saved[1]


def load_transactions(disk: Disk, stem: str, size: int) -> TransactionIndex | None:
    """Read the transaction index; None if it is missing, damaged or for another size of the segment."""
    try:
        saved = checkpoint.read(disk, f"{stem}.txnindex")
    except UnreadableFileError:
        return None
    if saved is None or saved[0] != INDEX_VERSION:
        return None
    saved_size, index = _transactions_decoder.decode(saved[1])
    return index if saved_size == size else None
