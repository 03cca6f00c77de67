"""The part of compaction that reads and writes whole segments, in steps, for a thread. Nothing else uses these files in
the meantime.
"""

from collections.abc import Iterator
from typing import NamedTuple

from ottla.records.batch import BatchHeader, parse_header
from ottla.records.record import UNREADABLE
from ottla.storage.batch_scan import DamageError, scan_batches
from ottla.storage.compaction.latest_offsets import LatestOffsets
from ottla.storage.compaction.rewriting import Rules, rewrite
from ottla.storage.disk import DiskFile
from ottla.storage.errors import LogDamagedError
from ottla.storage.segment import Segment
from ottla.storage.work_steps import Steps

PART_BYTES = 1 << 20
"""The data is written to the device after this many bytes, so that no acknowledgement waits for a whole segment."""


class SegmentSource(NamedTuple):
    """The first `size` bytes of a closed segment, read through a separate file handle."""

    path: str
    file: DiskFile
    size: int

    def batches(self) -> Iterator[tuple[int, BatchHeader, bytes]]:
        """Return (position, header, batch) with checked CRCs. Raises LogDamagedError, OSError."""
        try:
            for position, header in scan_batches(self.file, 0, self.size, verify=True):
                yield position, header, bytes(self.file.read(position, header.size))
        except DamageError as error:
            raise LogDamagedError(f"{self.path} is damaged: {error}; it is not compacted") from error


def note_keys(source: SegmentSource, latest: LatestOffsets, unreadable: dict[int, str]) -> Steps[bool]:
    """Add all keys of a segment; returns whether there was space for them. Adds undecodable batches to `unreadable`,
    with the reason.

    Raises LogDamagedError, OSError.
    """
    for _, header, batch in source.batches():
        if header.next_offset <= latest.end_offset:
            continue
        try:
            if not (yield from latest.note(header, batch)):
                return False
        except UNREADABLE as error:
            unreadable[header.base_offset] = str(error)
            latest.skip(header)
        yield
    return True


def unchanged_bytes(source: SegmentSource, rules: Rules) -> Steps[int]:
    """Return how many bytes at the beginning of a segment stay unchanged. Raises LogDamagedError, OSError."""
    for position, header, batch in source.batches():
        if (yield from _rewritten(header, batch, rules)) is not batch:
            return position
        yield
    return source.size


class Copying:
    """Copies the kept records of one segment to another; the first `unchanged` bytes are copied as they are."""

    def __init__(self, source: SegmentSource, unchanged: int, rules: Rules, into: Segment) -> None:
        self._batches = source.batches()
        self._unchanged = unchanged
        self._rules = rules
        self._into = into

    def part(self) -> Steps[bool]:
        """Copy until PART_BYTES more are written; returns whether everything was copied. Raises LogDamagedError,
        OSError.
        """
        into = self._into
        enough = into.size + PART_BYTES
        for position, header, batch in self._batches:
            stays: bytes | None = batch
            if position >= self._unchanged:
                stays = yield from _rewritten(header, batch, self._rules)
            if stays is not None:
                newest = parse_header(stays).max_timestamp
                into.append(stays, [(0, header.base_offset, header.last_offset, newest)])
            yield
            if into.size >= enough:
                return False
        return True


def _rewritten(header: BatchHeader, batch: bytes, rules: Rules) -> Steps[bytes | None]:
    """Apply `rewrite`, but keep an unreadable batch unchanged."""
    try:
        return (yield from rewrite(header, batch, rules))
    except UNREADABLE:
        return batch
