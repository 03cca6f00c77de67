"""Decodes a read_uncommitted fetch, and labels the records that a read_committed consumer does not get."""

from collections.abc import Iterator
from typing import Literal

from ottla.client.records import ConsumerRecord
from ottla.records.batch import iter_headers
from ottla.records.stream import decode_batches
from ottla.records.transactions import AbortedBatches, AbortedTransaction
from ottla.v1.log_pb2 import PartitionFetched

UNPACKED_BYTES_MAX = 32 << 20

TransactionLabel = Literal["aborted", "pending"]


class AbortedRecord(ConsumerRecord):
    """A record of an aborted transaction."""


class PendingRecord(ConsumerRecord):
    """A record in or behind an open transaction: it is not below the last stable offset."""


LABELS: dict[type[ConsumerRecord], TransactionLabel] = {AbortedRecord: "aborted", PendingRecord: "pending"}


def labeled_records(fetched: PartitionFetched) -> Iterator[ConsumerRecord]:
    """Yield all records except markers. Raises UnreadableBatchError."""
    batches, topic, partition = memoryview(fetched.batches), fetched.topic, fetched.partition
    aborted = AbortedBatches(
        AbortedTransaction(transaction.producer_id, transaction.first_offset, transaction.last_offset)
        for transaction in fetched.aborted_transactions
    )
    for position, header in iter_headers(batches):
        kind = ConsumerRecord if header.last_offset < fetched.last_stable_offset else PendingRecord
        if header in aborted:
            kind = AbortedRecord
        for record in decode_batches(batches[position : position + header.size], max_bytes=UNPACKED_BYTES_MAX):
            yield kind(topic, partition, *record)
