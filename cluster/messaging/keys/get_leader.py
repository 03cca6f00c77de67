"""Answers Get on the leader of the key's partition.

A Get is linearizable because of three steps, in this order:

1. The node asks the controller whether it is still the leader. A lease does not prove that, because the controller also
   moves leaderships off live nodes. The same answer brings the topic's number of partitions.
2. The index (`partition_index.py`) reaches the end that the log has then. Every acknowledged write lies before it.
3. The answer waits until the record that it rests on is committed, because a new leader may lack it otherwise.

The cursor may pass open transactions, since none before it has the key. So a writer that has died holds up only the
keys that it has written.

Where the log of this partition cannot settle the answer, the call fails. It never guesses that a key is absent.
"""

import asyncio
from functools import partial
from itertools import accumulate
from uuid import UUID

import msgspec

from ottla.cluster.errors import OffsetNotAvailableError
from ottla.cluster.event_loop.fresh_call import FreshCall
from ottla.cluster.messaging.conditional.grown_topics import describe_growth
from ottla.cluster.messaging.keys.node_indexes import NodeIndexes
from ottla.cluster.messaging.keys.partition_index import KeyFound, PartitionIndex
from ottla.cluster.messaging.log_access.decoding import STEP_RECORDS_MAX, decode_in_time, run_for_bytes
from ottla.cluster.messaging.log_access.log_continuity import epoch_before
from ottla.cluster.messaging.reading.cursor import Position, describe_key
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import RpcMethod
from ottla.cluster.replication.partition import Partition
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.metadata_view import MetadataView
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.common.commands import command_line
from ottla.errors import ErrorCode, OttlaError
from ottla.records.batch import compression_and_count
from ottla.records.key_partition import partition_for_key
from ottla.records.record import Record, cut_record, decode_records
from ottla.storage.disk_reads import read_without_blocking
from ottla.storage.errors import OffsetOutOfRangeError
from ottla.storage.log_append import AppendInfo

CONCURRENT_READS = 16
"""A read holds a whole batch while it waits for the disk or for a thread."""
HEADER_BYTES = 64
"""The memory of a record's header, without its text."""


class KeyMayBeElsewhereError(OttlaError):
    """The local log of one partition does not say for certain what a key's latest record is."""

    code = ErrorCode.KEY_MAY_BE_ELSEWHERE


class GetKey(msgspec.Struct, frozen=True, array_like=True):
    """Asks for the latest record of a key."""

    caller: Caller
    topic: str
    partition: int
    key: bytes
    by_key: bool
    """Whether the key has chosen the partition, and not the client."""
    timeout_ms: int
    max_bytes: int | None
    """A larger record is not sent."""


class KeyState(msgspec.Struct, frozen=True, array_like=True):
    """A key's record, if it has one, and the position of its cursor."""

    topic_id: UUID
    position: Position
    record: Record | None
    is_too_large: bool = False
    """Whether the record was left out."""


GET_KEY: RpcMethod[GetKey, KeyState] = RpcMethod("GetKey", GetKey, KeyState, TrafficClass.CLIENTS)
"""Sent to the leader of a partition."""


class GetLeader:
    """Answers Get for the partitions that this node leads."""

    def __init__(self, partitions: ServedPartitions, metadata_view: MetadataView, indexes: NodeIndexes) -> None:
        self.confirmations = FreshCall(partitions.confirm_roles)
        self._partitions = partitions
        self._metadata_view = metadata_view
        self._indexes = indexes
        self._reads = asyncio.Semaphore(CONCURRENT_READS)

    async def handle_rpc(self, query: GetKey) -> KeyState:
        """Return the key's state. Raises a retriable error if it is not known in time, and KeyMayBeElsewhereError."""
        index = None
        try:
            async with asyncio.timeout(query.timeout_ms / 1000):
                await self.confirmations.wait_for_run()
                index = self._index_for(query)
                return await self._find_state(query, index)
        except TimeoutError:
            reason = "its leader has no answer from the controller"
            if index is not None:
                is_committed = index.partition.high_watermark == index.partition.log.log_end_offset
                reason = index.why_waiting + ("" if is_committed else ", or its record is not committed yet")
            raise OffsetNotAvailableError(f"{query.topic}-{query.partition} must wait: {reason}") from None

    def _index_for(self, query: GetKey) -> PartitionIndex:
        topic = self._metadata_view.image.topic(query.topic)
        if topic is None or query.partition not in topic.partitions:
            # If the topic was deleted, the asking node soon learns that itself.
            raise OffsetNotAvailableError(f"this node does not know {query.topic}-{query.partition}: try again")
        partition = self._partitions.find(query.caller, "Get", query.topic, query.partition)
        partition.leader()
        partition.log.state.require_complete()
        if query.by_key and topic.original_partitions:
            raise KeyMayBeElsewhereError(describe_growth(topic))
        if query.by_key and partition_for_key(query.key, len(topic.partitions)) != query.partition:
            raise OffsetNotAvailableError(f"{query.topic} has just been created again: try again")
        return self._indexes.index_of(partition, len(topic.partitions))

    async def _find_state(self, query: GetKey, index: PartitionIndex) -> KeyState:
        partition, leader_epoch, missing = index.partition, index.partition.leader_epoch, set[int]()
        while True:
            found = await index.find_key(query.key)
            is_misplaced = query.by_key and found.misplaced_offset >= 0
            latest, offset = found.latest, found.misplaced_offset if is_misplaced else found.latest.offset
            if committed := partition.committed(AppendInfo(0, max(offset + 1, latest.cursors[0]), leader_epoch)):
                await committed
            record = await self._read_record(partition, offset)
            partition.leader_in(leader_epoch)
            if record is not None and is_misplaced:
                raise _misplaced_error(partition, record)
            if record is not None or not (is_misplaced or latest.has_value) or offset < partition.local_start_offset:
                if not is_misplaced:
                    return _state_of(query, partition, found, record)
            elif offset in missing:
                # No later record has replaced it, so the log has lost it, as by an accepted loss.
                index.close()
            missing.add(offset)

    async def _read_record(self, partition: Partition, offset: int) -> Record | None:
        """Return a committed record, or None if compaction or retention has removed it."""
        if offset < partition.local_start_offset:
            return None
        async with self._reads:
            try:
                read = await read_without_blocking(
                    partial(partition.read, offset, 1, end_offset=partition.high_watermark)
                )
            except OffsetOutOfRangeError:
                return None
            if not read.batches:
                return None
            compression, records = compression_and_count(read.batches)
            # However large the other records of an uncompressed batch are, this only steps over them.
            is_quick, cut = not compression and records <= STEP_RECORDS_MAX, partial(cut_record, offset)
            if (alone := cut(read.batches) if is_quick else await decode_in_time(cut, read.batches)) is None:
                return None
            return await run_for_bytes(len(alone[1]), decode_records(*alone).__next__)


def _state_of(query: GetKey, partition: Partition, found: KeyFound, record: Record | None) -> KeyState:
    _require_certain(query, partition, found, record)
    cursor = min(found.latest.cursors[-1], partition.high_watermark)
    if record is not None and record.value is None:
        record = None
    is_too_large = record is not None and query.max_bytes is not None and _exceeds(record, query.max_bytes)
    position = Position(cursor, epoch_before(partition, cursor))
    return KeyState(partition.identity.topic_id, position, None if is_too_large else record, is_too_large)


def _require_certain(query: GetKey, partition: Partition, found: KeyFound, record: Record | None) -> None:
    """Raise KeyMayBeElsewhereError if the key may have a later record than the one that was found."""
    later, end_offset = max(found.latest.offset, partition.start_offset), partition.log.log_end_offset
    if later < partition.log.local_start_offset or partition.remote.local_end(later, end_offset) < end_offset:
        reason = (
            f"records from offset {later} on are only in the object store: use Read, or keep the state in a topic "
            "that is not tiered"
        )
    elif found.unreadable_offset >= later:
        reason = (
            f"the batch that ends at offset {found.unreadable_offset} cannot be decoded: write the key again, or "
            "delete the records up to that offset"
        )
    elif record is not None and record.key != query.key:
        reason = f"the key of offset {record.offset} has the same hash: use Read"
    else:
        return
    raise KeyMayBeElsewhereError(
        f"the latest record of {describe_key(query.key)} in {partition.name} is unknown; {reason}"
    )


def _misplaced_error(partition: Partition, record: Record) -> KeyMayBeElsewhereError:
    return KeyMayBeElsewhereError(
        f"{partition.name} has {describe_key(record.key or b'')} at offset {record.offset}, which Publish would put "
        "into another partition, so this key may lie elsewhere, too. Let all writers use Kafka's partitioner (in "
        "librdkafka: partitioner=murmur2_random), and move to a new topic with "
        f"`{command_line('ottla topics copy {} NEW --by-key', partition.topic)}`; or set `partition` to the one that "
        f"`{command_line('ottla topics trace {} KEY', partition.topic)}` shows"
    )


def _exceeds(record: Record, max_bytes: int) -> bool:
    headers = (HEADER_BYTES + len(name) + len(value or b"") for name, value in record.headers)
    sizes = accumulate(headers, initial=len(record.key or b"") + len(record.value or b""))
    return any(size > max_bytes for size in sizes)
