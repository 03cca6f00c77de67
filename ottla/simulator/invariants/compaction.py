"""The invariant of compaction: all replicas give the same final value for each key, however each has compacted."""

from contextlib import suppress

from ottla.cluster.node.broker import Broker
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.errors import OttlaError
from ottla.records.batch import iter_headers
from ottla.records.stream import decode_batches, end_offset
from ottla.records.transactions import AbortedBatches
from ottla.simulator.invariants.replicas import ReplicaInvariants
from ottla.simulator.invariants.transactions import read_whole_log
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.partition_log import PartitionLog


class CompactionInvariant:
    """Compares what consumers with read_committed would get from the replicas that have the same end."""

    def __init__(self, replicas: ReplicaInvariants) -> None:
        self._replicas = replicas
        # By partition: the end, the node and the values of the first replica that was read at the latest end.
        self._first: dict[TopicIdPartition, tuple[int, int, dict[bytes, bytes]]] = {}

    def check_final_values(self, broker: Broker) -> None:
        """Check the compacted replicas of a node. Raises AssertionError."""
        for partition in broker.replicas.partitions.values():
            log, state = partition.log, broker.image.partition(*partition.identity)
            if log.config.cleanup_policy != "compact" or not self._replicas.is_checked(broker, partition):
                continue
            # A replica that is behind may lack a value that its leader has replaced by a later one.
            end = self._replicas.committed_end(partition)
            if state is None or broker.node_id not in state.isr or partition.last_stable_offset != end:
                continue
            # A fault may keep the log from being read.
            with suppress(OttlaError):
                values = final_values(log, end)
                if self._first.get(partition.identity, (-1,))[0] != end:
                    self._first[partition.identity] = end, broker.node_id, values
                _, node, expected = self._first[partition.identity]
                for key in sorted(values.keys() | expected.keys()):
                    assert values.get(key) == expected.get(key), (
                        f"{partition.name} up to offset {end}: the key {key!r} has the value {values.get(key)!r} on "
                        f"node {broker.node_id}, and had {expected.get(key)!r} on node {node}"
                    )


def final_values(log: PartitionLog, end: int) -> dict[bytes, bytes]:
    """Return the last committed value below `end` of each key that is not deleted. Raises the errors of the log."""
    values: dict[bytes | None, bytes | None] = {}
    for start, batches in read_whole_log(log):
        aborted = AbortedBatches(log.aborted_transactions(start, end_offset(batches), reads=BLOCKING))
        for position, header in iter_headers(batches):
            if header.base_offset < end and header not in aborted:
                values |= {record.key: record.value for record in decode_batches(batches[position:][: header.size])}
    return {key: value for key, value in values.items() if key is not None and value is not None}
