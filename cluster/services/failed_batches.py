"""Keeps a failed batch of an idempotent producer from causing OUT_OF_ORDER_SEQUENCE_NUMBER for the next one. Pure.

A producer sends further batches before it sees the response to the first. If the first is refused for a passing reason,
such as a lapsed lease, the next one would meet a gap in the sequence. librdkafka then raises its epoch and sends all
its unacknowledged batches as new ones, including those that are in a log. So the batch that follows a failed one on
its connection is refused, too, with an error after which clients retry unchanged and in order
(docs/design/storage.md#failed-batches).

Each failure refuses one attempt. A producer that sends the batch again without the failed one has given that up, and
gets OUT_OF_ORDER_SEQUENCE_NUMBER as from Kafka. Any other gap gets that code at once in the first leader epoch, and
later at the second attempt, because the missing batch may have failed at the previous leader. After a batch that was
rejected for good, a transaction's next batch gets it at once: only then does librdkafka take a new epoch with its
abort.
"""

import itertools
from collections import OrderedDict
from struct import Struct
from typing import NamedTuple

from ottla.errors import OttlaError
from ottla.records.batch import HEADER_BYTES
from ottla.records.buffer import Buffer
from ottla.storage.producers.producer_state import advance_sequence

FAILED_MAX = 100_000
"""The failed batches that a broker remembers, with about 150 bytes each. Beyond it, the oldest are forgotten."""
NO_CONNECTION = 0
"""The connection id of requests that have no order, such as unary gRPC calls."""

_PRODUCER_FIELDS = Struct(">qhii")
"""The end of a batch header: producer id, producer epoch, base sequence and number of records."""
_PRODUCER_FIELDS_AT = HEADER_BYTES - _PRODUCER_FIELDS.size

new_connection_id = itertools.count(NO_CONNECTION + 1).__next__
"""Returns an id for a connection or stream whose requests are appended in order."""


class SequenceRange(NamedTuple):
    """Where a batch starts and ends in the sequence of its connection, partition, producer and epoch.

    Both are hashes, so that a client cannot choose their size. A collision costs one retry.
    """

    start: int
    end: int


def sequence_range(connection_id: int, topic: str, partition: int, batch: Buffer) -> SequenceRange | None:
    """Return the range of a batch that is not validated yet. None if it has no producer id or no connection."""
    if connection_id == NO_CONNECTION or len(batch) < HEADER_BYTES:
        return None
    producer_id, epoch, sequence, count = _PRODUCER_FIELDS.unpack_from(batch, _PRODUCER_FIELDS_AT)
    if producer_id < 0:
        return None
    producer = connection_id, topic, partition, producer_id, epoch
    return SequenceRange(hash((producer, sequence)), hash((producer, advance_sequence(sequence, count))))


class FailedBatches:
    """Remembers the batches that got an error and were not sent again."""

    def __init__(self) -> None:
        # The end of each failed batch, and the complement of the start of each batch that has met a gap. The value
        # says whether the client may send the batch again.
        self._positions: OrderedDict[int, bool] = OrderedDict()

    def note_failure(self, batch: SequenceRange, error: OttlaError) -> None:
        """Record that a batch has got an error, before or after it was appended."""
        self._remember(batch.end, is_retriable=error.retriable)

    def follows_rejection(self, batch: SequenceRange) -> bool:
        """Return whether the batch before this one has failed for good, so that a gap is real."""
        return not self._positions.get(batch.start, True)

    def is_new_gap(self, batch: SequenceRange) -> bool:
        """Record that a batch has met a gap, and return whether it has done so for the first time."""
        is_new = ~batch.start not in self._positions
        self._remember(~batch.start)
        return is_new

    def follows_failure(self, batch: SequenceRange) -> bool:
        """Record that a batch has arrived, and return whether the batch before it has got a retriable error.

        Each failure is reported once. A producer that sends this batch again without the failed one has given that one
        up, so the gap is real.
        """
        self._positions.pop(batch.end, None)
        if not self._positions.get(batch.start):
            return False
        del self._positions[batch.start]
        return True

    def _remember(self, position: int, *, is_retriable: bool = True) -> None:
        self._positions[position] = is_retriable
        if len(self._positions) > FAILED_MAX:
            self._positions.popitem(last=False)
