"""The records of a partition that are in memory."""

from collections.abc import Iterable, Sequence

from ottla.records.record import Record
from ottla.retries.record_lookup import size_of

QUEUED_BYTES = 500
"""The memory that the queues take per record if each has its own key."""


class BufferedRecords:
    """Keeps records from their fetch until they are finished or in the retry log, and counts their memory."""

    def __init__(self) -> None:
        self.by_offset: dict[int, Record] = {}
        self._sizes: dict[int, int] = {}  # It has the keys of `by_offset`, and its sum is `size`.
        self.size = 0
        """The memory of all records, in bytes."""

    def keep(self, records: Sequence[Record]) -> None:
        """Add records that are not here yet."""
        sizes = {record.offset: QUEUED_BYTES + size_of(record) for record in records}
        self.by_offset.update(zip(sizes, records, strict=True))
        self._sizes.update(sizes)
        self.size += sum(sizes.values())

    def release(self, offsets: Iterable[int]) -> None:
        """Remove those of the records that are here."""
        for offset in offsets:
            if self.by_offset.pop(offset, None) is not None:
                self.size -= self._sizes.pop(offset)

    def clear(self) -> None:
        """Remove all records."""
        self.by_offset, self._sizes, self.size = {}, {}, 0
