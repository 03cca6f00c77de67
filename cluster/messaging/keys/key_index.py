"""Where the latest record of each key is, in the part of a partition's log that was read so far. Pure.

Of two records with one key, the later one in the log counts, in whichever order their transactions end. Compaction
keeps the same one. The keys of a transaction wait in a table of their own until its marker.

The index has the digests of keys that compaction uses, and not the keys. So its caller compares the key of the record
that it is led to. If two keys should ever have one digest, and compaction has purged that record, it has removed the
other key's, too.
"""

from collections.abc import Container, Iterator, Sequence
from itertools import batched
from typing import NamedTuple

from ottla.cluster.messaging.keys.key_table import KEY_BYTES, KeyTable
from ottla.records.batch import BatchHeader
from ottla.records.key_partition import keys_elsewhere
from ottla.records.record import keyed_records
from ottla.storage.compaction.latest_offsets import digest_of
from ottla.storage.work_steps import Steps

RECORDS_PER_PORTION, ENTRIES_PER_STEP = 2000, 200
TRANSACTION_BYTES = 400

# A number in a table is an offset, followed by these bits.
_HAS_VALUE, _IS_MISPLACED, _FLAG_BITS = 1, 2, 2

type Entries = Sequence[tuple[bytes, int]]
"""Digests with their numbers."""


class LatestRecord(NamedTuple):
    """What the index knows about a key."""

    offset: int
    """Of its latest record that is neither aborted nor in an open transaction; -1 if there is none."""
    has_value: bool
    cursors: range
    """The positions from which on a write of the key is news: they follow that record, and all aborted ones."""


class _OpenTransaction:
    __slots__ = ("end_offset", "first_offset", "table")

    def __init__(self, first_offset: int) -> None:
        self.first_offset = self.end_offset = first_offset
        self.table = KeyTable()


class KeyIndex:
    """Takes the batches of a log in order. It may be asked only between two of them."""

    def __init__(self, start_offset: int, partition: int, partitions: int) -> None:
        """A key is *misplaced* if Publish would put it into another one of the topic's `partitions`."""
        self.next_offset = start_offset
        self.unreadable_offset = -1
        """The last offset of the last batch that could not be decoded. It may have any key."""
        self._partition, self._partitions = partition, partitions
        self._decided = KeyTable()
        self._open: dict[int, _OpenTransaction] = {}
        """By producer id."""
        self._open_keys = 0
        self._aborted_end = 0
        self._misplaced: bytes | None = None
        """The digest of a misplaced key, which may have been deleted since. None only if no live key is misplaced."""

    @property
    def size_bytes(self) -> int:
        """The memory that it takes."""
        return KEY_BYTES * (self._decided.keys + self._open_keys) + TRANSACTION_BYTES * len(self._open)

    def decode_entries(self, header: BatchHeader, data: bytes) -> Iterator[Entries]:
        """Yield the entries of a batch's uncompressed records in portions. Raises the errors of `keyed_records`.

        It changes nothing, so it may run in a thread.
        """
        for portion in batched(keyed_records(header, data), RECORDS_PER_PORTION, strict=False):
            records = [(key, offset << _FLAG_BITS | live) for offset, key, live, _, _ in portion if key is not None]
            live_keys = (key for key, number in records if number & _HAS_VALUE)
            if self._partitions > 1 and (elsewhere := keys_elsewhere(live_keys, self._partition, self._partitions)):
                records = [(key, n | _IS_MISPLACED if key in elsewhere and n & _HAS_VALUE else n) for key, n in records]
            yield [(digest_of(key), number) for key, number in records]

    def add_entries(self, header: BatchHeader, entries: Entries) -> Steps[None]:
        """Add a portion of a batch."""
        transaction = None
        if header.is_transactional:
            transaction = self._open.setdefault(header.producer_id, _OpenTransaction(header.base_offset))
            transaction.end_offset = header.next_offset
        for step in batched(entries, ENTRIES_PER_STEP, strict=False):
            if transaction is None:
                self._add_decided(step)
            else:
                self._open_keys -= transaction.table.keys
                transaction.table.raise_to(step)
                self._open_keys += transaction.table.keys
            yield

    def _add_decided(self, entries: Entries) -> None:
        self._decided.raise_to(entries)
        self._misplaced = next((digest for digest, number in entries if number & _IS_MISPLACED), self._misplaced)

    def open_besides(self, producer_ids: Container[int]) -> list[tuple[int, int]]:
        """Return the producer id and the first offset of each open transaction of another producer."""
        return [(producer, each.first_offset) for producer, each in self._open.items() if producer not in producer_ids]

    def end_transaction(self, producer_id: int, *, commit: bool) -> Steps[None]:
        """Add a transaction's marker."""
        if (transaction := self._open.pop(producer_id, None)) is None:
            return
        self._open_keys -= transaction.table.keys
        if not commit:
            self._aborted_end = max(self._aborted_end, transaction.end_offset)
            return
        for portion in transaction.table.portions():
            self._add_decided(portion)
            yield

    def find_latest(self, digest: bytes, end_offset: int) -> LatestRecord | None:
        """Return a key's state as of `end_offset` or later; None while a transaction from before that has written it.

        Later transactions are not waited for, because a key may always be in one.
        """
        assert end_offset <= self.next_offset, "the index is behind"
        number = self._decided.get(digest)
        offset, last_cursor = -1 if number is None else number >> _FLAG_BITS, self.next_offset
        for transaction in self._open.values():
            if (written := transaction.table.get(digest)) is None:
                continue
            if transaction.first_offset < end_offset:
                return None
            if written >> _FLAG_BITS > offset:
                last_cursor = min(last_cursor, written >> _FLAG_BITS)
        first_cursor = max(offset + 1, min(self._aborted_end, last_cursor))
        return LatestRecord(offset, bool(number and number & _HAS_VALUE), range(first_cursor, last_cursor + 1))

    def find_misplaced(self, start_offset: int) -> Steps[int | None]:
        """Return the offset of a key's latest record from `start_offset` on, if it has a value and is misplaced."""

        def counts(number: int) -> bool:
            return bool(number & _IS_MISPLACED) and number >> _FLAG_BITS >= start_offset

        if self._misplaced is None:
            return None
        if (known := self._decided.get(self._misplaced)) is not None and counts(known):
            return known >> _FLAG_BITS
        for portion in self._decided.portions():
            for digest, number in portion:
                if counts(number):
                    self._misplaced = digest
                    return number >> _FLAG_BITS
            yield
        self._misplaced = None
        return None

    def forget_removed(self, start_offset: int, purged_offset: int) -> Steps[None]:
        """Forget the keys whose records lie before the log's start, or are tombstones before `purged_offset`."""
        # Such a tombstone must outrank the records of the key that are still undecided.
        purged_offset = min([purged_offset, *(transaction.first_offset for transaction in self._open.values())])
        first_tombstone = max(start_offset, purged_offset)
        yield from self._decided.keep_only(
            lambda number: number >> _FLAG_BITS >= (start_offset if number & _HAS_VALUE else first_tombstone)
        )
