"""Writes the file that replaces a damaged segment: its intact batches, and copies of the damaged ones."""

from collections.abc import Iterator

from ottla.records.batch import HEADER_BYTES, BatchHeader, batch_without_records, iter_validated, parse_header
from ottla.records.buffer import Buffer
from ottla.storage.disk import DiskFile
from ottla.storage.errors import UnusableCopyError
from ottla.storage.indexes.offset_index import CRC_MASK, CrcSum, summand_of
from ottla.storage.leader_epochs import UNDEFINED_EPOCH, LeaderEpochs
from ottla.storage.segment_check import DamagedRange, IntactBatch, placeholder
from ottla.storage.work_steps import Steps

PART_BYTES = 1 << 20
POSITION_MAX = 2**32 - 1
"""An offset index stores positions in four bytes."""


class RepairedFile:
    """Appends batches in the order of their offsets. Its methods raise UnusableCopyError, OSError."""

    def __init__(self, file: DiskFile, base_offset: int) -> None:
        self._file = file
        self._end_offset = base_offset  # That of what was written. It only grows.
        self._epoch = UNDEFINED_EPOCH  # The leader epoch of the last valid batch. It never falls.
        self._copied_epochs: dict[int, range] = {}
        """The offsets that the copies have in each leader epoch."""
        self.has_gaps = False
        self.invalid_bytes = 0
        """The size of what `keep_damaged` has written."""
        self._crc_total = 0  # The sum of the valid batches, without placeholders.

    @property
    def crc_sum(self) -> CrcSum:
        """Identifies the valid batches that were written."""
        return CrcSum(self._file.size, self._crc_total & CRC_MASK)

    def _append(self, header: BatchHeader, data: Buffer) -> None:
        if header.base_offset < self._end_offset or header.partition_leader_epoch < self._epoch:
            raise UnusableCopyError(
                f"{self._file.path}: offset {header.base_offset} of leader epoch {header.partition_leader_epoch} "
                f"cannot follow offset {self._end_offset - 1} of epoch {self._epoch}"
            )
        if self._file.size + len(data) > POSITION_MAX:
            raise UnusableCopyError(f"{self._file.path}: the missing records do not fit into one segment")
        self._file.append(data)
        self._crc_total += summand_of(header)
        self.has_gaps = self.has_gaps or header.base_offset > self._end_offset
        self._end_offset, self._epoch = header.next_offset, header.partition_leader_epoch

    def _append_empty(self, offsets: range, epoch: int) -> None:
        data = batch_without_records(offsets.start, max(epoch, self._epoch), len(offsets))
        self._append(parse_header(data), data)

    def add_intact(self, results: Iterator[IntactBatch | DamagedRange]) -> Steps[DamagedRange | bool]:
        """Append up to PART_BYTES of the old segment. Returns its next damaged range, or whether more may follow."""
        part_end = self._file.size + PART_BYTES
        for result in results:
            if isinstance(result, DamagedRange):
                return result
            self._append(result.header, result.data)
            if self._file.size >= part_end:
                return True
            yield
        return False

    def add_copies(self, batches: Buffer, offsets: range) -> None:
        """Append another replica's batches for the damaged `offsets`. What is missing before them was deleted.

        Also raises CorruptBatchError.
        """
        for position, header in iter_validated(batches):
            if header.next_offset > offsets.stop:
                raise UnusableCopyError(f"{self._file.path}: no batch of the copy ends at offset {offsets.stop - 1}")
            self.skip_deleted(min(header.base_offset, offsets.start))
            self._append(header, batches[position : position + header.size])
            epoch = header.partition_leader_epoch
            first = self._copied_epochs[epoch].start if epoch in self._copied_epochs else header.base_offset
            self._copied_epochs[epoch] = range(first, header.next_offset)

    def skip_deleted(self, end_offset: int) -> None:
        """Fill the offsets up to `end_offset`, which are before the log's start, with an empty batch."""
        if self._end_offset < end_offset:
            self._append_empty(range(self._end_offset, end_offset), UNDEFINED_EPOCH)

    def keep_damaged(self, end_offset: int) -> None:
        """Fill the offsets up to `end_offset` with a placeholder."""
        self._file.append(placeholder(range(self._end_offset, end_offset), self._epoch))
        self._end_offset = end_offset
        self.invalid_bytes += HEADER_BYTES

    def give_up(self, end_offset: int, epochs: LeaderEpochs) -> None:
        """Fill the offsets up to `end_offset` with empty batches, which consumers skip and other replicas copy."""
        while self._end_offset < end_offset:
            epoch, epoch_end = epochs.span_at(self._end_offset)
            self._append_empty(range(self._end_offset, min(end_offset, epoch_end)), epoch)

    def finish(self, end_offset: int, epochs: LeaderEpochs) -> None:
        """Make the file end with a batch at `end_offset`, even if the copies were compacted there."""
        if self._end_offset < end_offset:
            self._append_empty(range(end_offset - 1, end_offset), epochs.epoch_at(end_offset - 1))

    def corrected(self, epochs: LeaderEpochs) -> LeaderEpochs:
        """Return the log's leader epochs, which damage may have hidden, as the copies have them."""
        copied = self._copied_epochs.items()
        moved = LeaderEpochs(
            (epoch, max([start, *(offsets.stop for older, offsets in copied if older < epoch)]))
            for epoch, start in epochs.entries()
        )
        return moved.merged((epoch, offsets.start) for epoch, offsets in copied)
