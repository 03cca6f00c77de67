"""Invariants of transactions: what a node keeps in memory and in its indexes equals a replay of its logs."""

from collections.abc import Iterator
from contextlib import suppress

from ottla.cluster.node.broker import Broker
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.transactions.core.records import decode_record
from ottla.errors import OttlaError
from ottla.records.batch import iter_headers
from ottla.records.stream import decode_batches, end_offset
from ottla.records.transactions import AbortedBatches, marker_at
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.partition_log import PartitionLog


class TransactionInvariants:
    """Replays whole logs, because truncation, compaction and DeleteRecords change their past."""

    def __init__(self) -> None:
        # By partition and offset: whether a batch was committed on the first replica that had its marker.
        self._outcomes: dict[tuple[TopicIdPartition, int], bool] = {}

    def check_transactions(self, broker: Broker) -> None:
        """Check the replicas and transaction coordinators of a node. Raises AssertionError."""
        for partition in broker.replicas.partitions.values():
            log = partition.log
            if log.state.offline is None and any(segment.has_transactions for segment in log.state.segments):
                # A fault may keep the log from being read.
                with suppress(OttlaError):
                    self._check_replica(f"{partition.name} on node {broker.node_id}", partition)
        for shard in broker.transactions.coordinators.runtime.shards():
            with suppress(OttlaError):
                coordinator, log = shard.require_loaded(), shard.partition.log
                if coordinator.applied_offset + 1 != log.log_end_offset:
                    continue
                latest = {
                    record.key: record.value for _, batches in read_whole_log(log) for record in decode_batches(batches)
                }
                replayed = dict(decode_record(key, value) for key, value in latest.items() if key and value)
                assert coordinator.committed == replayed, (
                    f"node {broker.node_id} coordinates {coordinator.committed}, but its log has {replayed}"
                )

    def _check_replica(self, label: str, partition: Partition) -> None:
        log = partition.log
        # By producer id: the offset of each batch without a marker so far, and whether the index calls it aborted.
        pending: dict[int, list[tuple[int, bool]]] = {}
        for start, batches in read_whole_log(log):
            aborted = AbortedBatches(log.aborted_transactions(start, end_offset(batches), reads=BLOCKING))
            for position, header in iter_headers(batches):
                if marker := marker_at(batches, position, header):
                    for offset, is_aborted in pending.pop(header.producer_id, ()):
                        assert is_aborted != marker.commit, f"{label}: the index contradicts the marker of {offset}"
                        if offset < partition.high_watermark:
                            outcome = self._outcomes.setdefault((partition.identity, offset), marker.commit)
                            assert outcome == marker.commit, f"{label}: offset {offset} was both committed and aborted"
                elif header.is_transactional and header.records_count:
                    pending.setdefault(header.producer_id, []).append((header.base_offset, header in aborted))
        replayed = {producer_id: offsets[0][0] for producer_id, offsets in pending.items()}
        live = dict(log.open_transactions)
        replayed |= {producer_id: first for producer_id, first in live.items() if first < log.local_start_offset}
        assert live == replayed, f"{label}: the open transactions are {live}, but its log has {replayed}"


def read_whole_log(log: PartitionLog) -> Iterator[tuple[int, memoryview]]:
    """Yield the first offset and the batches of each read. Raises the errors of the log."""
    offset = log.local_start_offset
    while offset < log.log_end_offset and len(
        batches := log.read(offset, 1 << 20, end_offset=log.log_end_offset, reads=BLOCKING)
    ):
        yield offset, batches
        offset = end_offset(batches)
