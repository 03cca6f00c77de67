"""Records of `__share_group_state`, with Kafka's schema for snapshots, so that Kafka's tools can read them.

Kafka also writes updates between the snapshots. Ottla writes a whole snapshot each time: a repeated write then changes
nothing, and compaction removes the old ones. Source: Kafka's ShareSnapshotKey.json and ShareSnapshotValue.json.
"""

import struct
from collections.abc import Sequence
from enum import IntEnum
from itertools import starmap
from typing import ClassVar, NamedTuple
from uuid import UUID

from msgspec import Struct
from msgspec.structs import astuple, replace

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.security.caller import ANONYMOUS
from ottla.common.formats import unknown_format
from ottla.kraft.metadata.config_engine import INT32_MAX
from ottla.kraft.metadata.topic_names import SHARE_STATE_TOPIC
from ottla.wire.codec import decode, encode
from ottla.wire.errors import WireError
from ottla.wire.primitives import read_uvarint, uuid_text, write_uvarint
from ottla.wire.schema import Field, KafkaMessage

_KEY_START = struct.Struct(">hh")
_KEY_END = struct.Struct(">16si")
_VALUE_START = struct.Struct(">hiiiqqq")
_BATCH = struct.Struct(">qqbhx")
_EPOCH = struct.Struct(">iq")
_OFFSET = struct.Struct(">q")
GIVEN_UP_MAX = 10


class _TaggedFields(KafkaMessage):
    complete_count: int = -1
    epochs: bytes = b""
    owner: str = ANONYMOUS
    given_up: bytes = b""
    given_up_wall_ms: int = 0

    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("complete_count", "int32", 0, 0, tag=0),  # KIP-1226
        # Kafka does not have these tags, and its tools skip them.
        Field("epochs", "bytes", 0, 0, tag=100),
        Field("owner", "string", 0, 0, tag=101),
        Field("given_up", "bytes", 0, 0, tag=102),
        Field("given_up_wall_ms", "int64", 0, 0, tag=103),
    )


class DeliveryState(IntEnum):
    """The state of a record in a share group, with Kafka's numbers."""

    AVAILABLE = 0
    ACQUIRED = 1
    ACKNOWLEDGED = 2
    """A member has accepted it."""
    ARCHIVED = 4
    """It was rejected, has reached the delivery limit, or is no record for consumers. Neighbors that were completed in
    different ways get this state, too."""

    @property
    def is_complete(self) -> bool:
        """Whether the record is never delivered again."""
        return self >= DeliveryState.ACKNOWLEDGED


class SharePartitionKey(NamedTuple):
    """Identifies a share-partition: one partition as one share group reads it."""

    group_id: str
    topic_id: UUID
    partition: int

    @property
    def coordinator_key(self) -> str:
        """The text whose hash chooses the partition of `__share_group_state`, as in Kafka."""
        return f"{self.group_id}:{uuid_text(self.topic_id)}:{self.partition}"


class StateBatch(NamedTuple):
    """Consecutive records with the same stored state. A lock is never stored."""

    first_offset: int
    last_offset: int
    state: DeliveryState
    delivery_count: int


class ShareSnapshot(Struct, frozen=True, array_like=True, gc=False):
    """The stored state of a share-partition. A record from `start_offset` on that no batch names is undelivered."""

    snapshot_epoch: int
    """Increases with each write."""
    state_epoch: int
    """Differs from that of an earlier, deleted state with the same key."""
    leader_epoch: int
    """The epoch of the partition's leader that has written it."""
    start_offset: int
    """All records before it are complete."""
    created_wall_ms: int
    written_wall_ms: int
    batches: Sequence[StateBatch] = ()
    epochs: Sequence[tuple[int, int]] = ()
    """The latest leader epochs of that leader's log, each with its first offset."""
    owner: str = ANONYMOUS
    """The principal that has created the group, for its part of the coordinator's limit."""
    given_up: Sequence[int] = ()
    """The latest offsets that have reached the delivery limit, for people. An earlier release drops the list."""
    given_up_wall_ms: int = 0
    """When the last of them has reached it; 0 if that is not known."""

    @property
    def complete_count(self) -> int:
        """The number of offsets after the start offset that are complete."""
        return sum(last - first + 1 for first, last, state, _ in self.batches if state.is_complete)

    def lag(self, end_offset: int) -> int:
        """Return the number of offsets before the end of the partition that are not complete."""
        return max(0, end_offset - self.start_offset - self.complete_count)

    def truncated(self, end_offset: int) -> ShareSnapshot:
        """Return the state in which no record from this offset on was delivered."""
        batches = [
            batch._replace(last_offset=min(batch.last_offset, end_offset - 1))
            for batch in self.batches
            if batch.first_offset < end_offset
        ]
        given_up = tuple(offset for offset in self.given_up if offset < end_offset)
        return replace(self, start_offset=min(self.start_offset, end_offset), batches=batches, given_up=given_up)

    def with_given_up(self, ranges: Sequence[range]) -> ShareSnapshot:
        """Return the state after these offsets have reached the delivery limit, at the time of this write."""
        if not ranges:
            return self
        offsets = (*self.given_up, *(offset for each in ranges for offset in each[-GIVEN_UP_MAX:]))
        return replace(self, given_up=offsets[-GIVEN_UP_MAX:], given_up_wall_ms=self.written_wall_ms)

    @property
    def end_offset(self) -> int:
        """The state says nothing about the records from this offset on."""
        return self.batches[-1].last_offset + 1 if self.batches else self.start_offset

    def encoded(self) -> bytes:
        """Return the value for the log."""
        value = bytearray(_VALUE_START.pack(0, *astuple(self)[:6]))
        write_uvarint(value, len(self.batches) + 1)
        value += b"".join(starmap(_BATCH.pack, self.batches))
        tagged_fields = _TaggedFields(
            complete_count=min(self.complete_count, INT32_MAX),
            epochs=b"".join(starmap(_EPOCH.pack, self.epochs)),
            owner=self.owner,
            given_up=b"".join(map(_OFFSET.pack, self.given_up)),
            given_up_wall_ms=self.given_up_wall_ms,
        )
        return bytes(value + encode(tagged_fields, 0, flexible=True))


class ShareStateRecord(NamedTuple):
    """One record of `__share_group_state`."""

    key: SharePartitionKey
    snapshot: ShareSnapshot | None
    """None for a tombstone."""

    @property
    def stands_alone(self) -> bool:
        """Return True: each record has the whole state of its key."""
        return True

    def encoded(self) -> tuple[bytes, bytes | None]:
        """Return the key and value for the log."""
        group = self.key.group_id.encode()
        key = _KEY_START.pack(0, len(group)) + group + _KEY_END.pack(self.key.topic_id.bytes, self.key.partition)
        return key, None if self.snapshot is None else self.snapshot.encoded()


def decode_record(key: bytes, value: bytes) -> tuple[SharePartitionKey, ShareSnapshot]:
    """Decode a record that is no tombstone. Raises UnknownFormatError, and CoordinatorNotAvailableError for damage."""
    try:
        kind, version = int.from_bytes(key[:2]), int.from_bytes(value[:2])
        if kind or version:
            raise unknown_format(f"a record of {SHARE_STATE_TOPIC}", f"type {kind}, version {version}")
        topic_id, partition = _KEY_END.unpack(key[-_KEY_END.size :])
        group_id = key[_KEY_START.size : -_KEY_END.size].decode()
        count, position = read_uvarint(memoryview(value), _VALUE_START.size)
        batches_end = position + (count - 1) * _BATCH.size
        rows = _BATCH.iter_unpack(value[position:batches_end])
        batches = [StateBatch(first, last, DeliveryState(state), deliveries) for first, last, state, deliveries in rows]
        tagged_fields = decode(_TaggedFields, 0, True, memoryview(value)[batches_end:])
        epochs = list(_EPOCH.iter_unpack(tagged_fields.epochs))
        snapshot = replace(
            ShareSnapshot(*_VALUE_START.unpack_from(value)[1:]),
            batches=batches,
            epochs=epochs,
            owner=tagged_fields.owner,
            given_up=tuple(offset for (offset,) in _OFFSET.iter_unpack(tagged_fields.given_up)),
            given_up_wall_ms=tagged_fields.given_up_wall_ms,
        )
    except (WireError, struct.error, ValueError, IndexError) as error:
        raise CoordinatorNotAvailableError(f"a record of {SHARE_STATE_TOPIC} cannot be read: {error}") from None
    return SharePartitionKey(group_id, UUID(bytes=topic_id), partition), snapshot
