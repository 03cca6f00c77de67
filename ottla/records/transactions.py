"""Transactions in a log: the markers that end them, and the removal of aborted batches (KIP-98)."""

from bisect import bisect_right
from collections.abc import Iterable
from itertools import islice
from struct import Struct
from typing import NamedTuple

from ottla.records.batch import BatchHeader, empty_batch, iter_headers
from ottla.records.buffer import Buffer
from ottla.records.record import BatchBuilder

_KEY = Struct(">hh")
_VALUE = Struct(">hi")
_END = Struct(">h3xix")
"""The end of a marker's batch: type, the value's length and version, coordinator epoch, number of headers."""


class ProducerIdAndEpoch(NamedTuple):
    """One incarnation of a producer."""

    producer_id: int
    epoch: int


class Marker(NamedTuple):
    """The control record that commits or aborts a producer's transaction in one partition."""

    producer: ProducerIdAndEpoch
    commit: bool
    coordinator_epoch: int
    """The leader epoch of the coordinator's partition of `__transaction_state`."""

    def batch(self, timestamp_ms: int) -> bytes:
        """Encode the marker as a control batch."""
        builder = BatchBuilder()
        builder.append(timestamp_ms, _KEY.pack(0, self.commit), _VALUE.pack(0, self.coordinator_epoch))
        producer_id, epoch = self.producer
        return builder.build(producer_id=producer_id, producer_epoch=epoch, transactional=True, control=True)


def marker_at(batches: Buffer, position: int, header: BatchHeader) -> Marker | None:
    """Return the marker in the batch at `position`, or None if it is another kind of batch."""
    if not header.is_marker:
        return None
    kind, coordinator_epoch = _END.unpack_from(batches, position + header.size - _END.size)
    return Marker(ProducerIdAndEpoch(header.producer_id, header.producer_epoch), kind == 1, coordinator_epoch)


class AbortedTransaction(NamedTuple):
    """The producer's transactional batches from `first_offset` up to its marker at `last_offset` are aborted."""

    producer_id: int
    first_offset: int
    last_offset: int


class AbortedBatches:
    """Tests whether a batch belongs to one of some aborted transactions: `header in aborted`."""

    def __init__(self, transactions: Iterable[AbortedTransaction]) -> None:
        self._transactions = sorted(transactions)

    def __contains__(self, header: BatchHeader) -> bool:
        index = bisect_right(self._transactions, (header.producer_id, header.base_offset + 1))
        if not index or not header.is_transactional:
            return False
        producer_id, _, last_offset = self._transactions[index - 1]
        return producer_id == header.producer_id and header.base_offset < last_offset

    def removed_from(self, batches: memoryview, limit: int) -> memoryview:
        """Return the other batches among the first `limit`. If the last one is aborted, it stays as an empty batch, so
        that the reader's position advances.
        """
        headers = list(islice(iter_headers(batches), limit))
        remaining: list[Buffer] = [batches[at : at + header.size] for at, header in headers if header not in self]
        if (last := headers[-1][1]) in self:
            remaining.append(empty_batch(last))
        return memoryview(b"".join(remaining))
