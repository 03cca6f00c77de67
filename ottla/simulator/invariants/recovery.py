"""Invariants of a node that opens its data directory. The numbers refer to docs/contributing/bugs.md."""

from contextlib import suppress

from ottla.cluster.node.broker import Broker
from ottla.cluster.replication.partition import Partition
from ottla.errors import OttlaError
from ottla.records.batch import iter_validated
from ottla.simulator.disk import SimDisk
from ottla.storage import clean_stop


class RecoveryInvariants:
    """Checks that a node deletes its marker of a clean shutdown, and no committed record that a fault has spared."""

    def __init__(self) -> None:
        self._last_opened: dict[int, Broker] = {}
        # By node: the last committed batch of each segment, before a file was damaged.
        self._before_damage: dict[int, dict[str, bytes]] = {}

    def note_damage(self, node: int, disk: SimDisk, path: str, content: bytes | None) -> None:
        """Call this before a file of a stopped node gets this content, or is deleted if it is None."""
        files, batches = disk.files(), dict[str, bytes]()
        for partition in self._last_opened[node].replicas.partitions.values():
            # A compaction that was interrupted may be completed at the start.
            if partition.log.config.compacts:
                continue
            for segment in partition.log.state.segments:
                data = files.get(segment.path, b"")[segment.name.skipped_bytes :][: segment.size]
                if batch := _last_committed_batch(partition, data):
                    batches[segment.path] = batch
        if path in batches and batches[path] not in (content or b""):
            del batches[path]
        self._before_damage[node] = batches

    def forget_files(self, node: int) -> None:
        """Call this when a node gets an empty disk."""
        self._before_damage.pop(node, None)

    def check_opened(self, broker: Broker, disk: SimDisk) -> None:
        """Check a broker that has just opened its logs. Raises AssertionError."""
        node = broker.node_id
        self._last_opened[node] = broker
        assert not disk.exists(clean_stop.FILE), f"a crash of node {node} would count as a clean shutdown (S4)"
        for path, batch in self._before_damage.pop(node, {}).items():
            assert any(batch in content for content in disk.files().values()), (
                f"node {node} has deleted intact, committed records of {path} at its start (S2, S6)"
            )


def _last_committed_batch(partition: Partition, data: bytes) -> bytes:
    committed, batch = min(partition.high_watermark, partition.log.state.flush_state.synced_offset), b""
    # An earlier fault may have damaged the file.
    with suppress(OttlaError):
        for position, header in iter_validated(data):
            if partition.log.local_start_offset < header.next_offset <= committed:
                batch = data[position : position + header.size]
    return batch
