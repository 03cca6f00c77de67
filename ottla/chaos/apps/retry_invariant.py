"""Checks in the simulator that an app could crash after each of its commits without losing a record."""

from collections import defaultdict
from collections.abc import Collection, Sequence
from contextlib import suppress

from ottla.chaos.apps.call_recorder import numbers_in
from ottla.cluster.groups.offsets import CommittedOffsets, OffsetPartition
from ottla.cluster.node.broker import Broker
from ottla.cluster.replication.partition import Partition
from ottla.records.stream import decode_batches, end_offset
from ottla.retries.core.finished_offsets import FinishedOffsets, decode
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.errors import LogDamagedError, LogOfflineError


class RetryInvariant:
    """A record that a commit covers was handled, or has a copy in a retry log or among the dead letters.

    Implements OffsetInvariant. The checker `unhandled` notices a violation only if the app stops at that moment.
    """

    def __init__(self, group: str, topic: str, handled: Collection[int]) -> None:
        self._group = group
        self._topic = topic
        self._handled = handled
        """The numbers of the handled records. The caller adds to it."""
        self._copied: set[int] = set()
        self._read_to: dict[Partition, int] = {}
        # partition -> offset -> number
        self._uncommitted: dict[int, dict[int, int]] = defaultdict(dict)

    def record_sent(self, number: int, partition: int, offset: int) -> None:
        """Note where an acknowledged record is."""
        self._uncommitted[partition][offset] = number

    def check_offsets(self, offsets: CommittedOffsets, brokers: Sequence[Broker]) -> None:
        """Check the records that were committed since the last call. Raises AssertionError."""
        for partition, numbers in self._uncommitted.items():
            commit = offsets.of(self._group).get(OffsetPartition(self._topic, partition))
            if commit is None:
                continue
            finished = FinishedOffsets(commit.offset, decode(commit.offset, commit.metadata))
            for offset in [offset for offset in numbers if offset in finished]:
                number = numbers.pop(offset)
                if number not in self._handled and number not in self._copied and self._read_copies(brokers):
                    assert number in self._copied, (
                        f"group {self._group} has committed record {number} at offset {offset} of {self._topic}-"
                        f"{partition}, which is neither handled nor stored for a retry nor a dead letter"
                    )

    def _read_copies(self, brokers: Sequence[Broker]) -> bool:
        """Read all other topics. Returns False if one of their partitions has no readable in-sync replica."""
        image = max((broker.image for broker in brokers), key=lambda broker: broker.offset)
        unread = {
            (topic.topic_id, number): state.isr
            for topic, number, state in image.partitions()
            if topic.name != self._topic and not topic.name.startswith("__")
        }
        for broker in brokers:
            for identity, replica in broker.replicas.partitions.items():
                if broker.node_id in unread.get(identity, ()):
                    with suppress(LogDamagedError, LogOfflineError):
                        self._read_replica(replica)
                        del unread[identity]
        return not unread

    def _read_replica(self, replica: Partition) -> None:
        log = replica.log
        offset = max(self._read_to.get(replica, 0), log.local_start_offset)
        while offset < log.log_end_offset and (
            batches := log.read(offset, 1 << 20, end_offset=log.log_end_offset, reads=BLOCKING)
        ):
            for record in decode_batches(batches):
                self._copied.update(numbers_in(record.headers))
            # Transaction markers have no records.
            offset = end_offset(batches)
        # Records beyond the high watermark may be replaced.
        self._read_to[replica] = replica.high_watermark
