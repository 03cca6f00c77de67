"""Loads committed offsets from the log, where each may occur a thousand times and the last one counts. Pure."""

import struct
from collections.abc import Iterator
from functools import lru_cache
from uuid import UUID

from ottla.cluster.groups.offsets import OFFSETS_PER_STEP, CommittedOffset, CommittedOffsets, OffsetPartition
from ottla.cluster.groups.pending_offsets import PendingOffsets
from ottla.cluster.groups.records.group_record import OFFSET_KINDS, OffsetCommitKey, OffsetCommitValue, decode_record
from ottla.records.transactions import Marker
from ottla.wire.errors import WireError
from ottla.wire.primitives import read_uvarint

_KIND = struct.Struct(">h")
_LENGTH = struct.Struct(">h")
_INDEX = struct.Struct(">i")
# Version, offset and leader epoch. The metadata follows, then the commit timestamp and the tagged fields.
_VALUE_START = struct.Struct(">hqi")
_VALUE_END = struct.Struct(">q3s16s")
_ONLY_TOPIC_ID = bytes((1, 0, 16))
"""The number of tagged fields, the tag, and its size."""
_PREFIXES = tuple(_KIND.pack(kind) for kind in OFFSET_KINDS)


def is_offset_key(key: bytes) -> bool:
    """Return whether a record's key is that of a committed offset."""
    return key[:2] in _PREFIXES


class OffsetLoader:
    """Keeps the encoded last record of each offset key, and decodes only those."""

    def __init__(self) -> None:
        self._last: dict[bytes, bytes | None] = {}
        self._pending = PendingOffsets[bytes, bytes]()

    def load_record(self, key: bytes, value: bytes | None) -> None:
        """Add one record, in the order of the log."""
        # An older key version may refer to the same partition, so the order of the last records matters.
        self._last.pop(key, None)
        self._last[key] = value
        self._pending.supersede(key)

    def load_pending(self, producer_id: int, key: bytes, value: bytes) -> None:
        """Add one record of a transaction."""
        self._pending.add(producer_id, key, value)

    def load_marker(self, marker: Marker) -> None:
        """End a transaction."""
        self._last |= self._pending.end(marker.producer.producer_id, commit=marker.commit)

    def replay(self, offsets: CommittedOffsets) -> Iterator[None]:
        """Apply all offsets in steps. Raises DamagedGroupRecordError."""
        for number, (key, value) in enumerate(self._last.items(), 1):
            decoded = _decoded(key, value) if value is not None else None
            if decoded is not None:
                offsets.put(*decoded)
            else:
                _replay_any(offsets, key, value)
            if number % OFFSETS_PER_STEP == 0:
                yield
        self._last.clear()

    def replay_pending(self, offsets: CommittedOffsets) -> Iterator[None]:
        """Hand over the offsets of open transactions in steps, after `replay`. Raises DamagedGroupRecordError."""
        pending, self._pending = self._pending, PendingOffsets()
        for number, (key, values) in enumerate(pending.by_key.items(), 1):
            for producer_id, value in values.items():
                record = decode_record(key, value)
                assert record is not None
                offsets.replay_pending(producer_id, record)
            if number % OFFSETS_PER_STEP == 0:
                yield


def _replay_any(offsets: CommittedOffsets, key: bytes, value: bytes | None) -> None:
    record = decode_record(key, value)
    assert record is not None
    assert isinstance(record.key, OffsetCommitKey)
    assert record.value is None or isinstance(record.value, OffsetCommitValue)
    offsets.replay(record.key, record.value)


def _decoded(key: bytes, value: bytes) -> tuple[str, OffsetPartition, CommittedOffset] | None:
    """Decode the most common format directly. Returns None for others, which need the general codec."""
    metadata_end = len(value) - _VALUE_END.size
    if len(key) < 4 or metadata_end <= _VALUE_START.size:
        return None
    version, offset, leader_epoch = _VALUE_START.unpack_from(value)
    committed_ms, tags, topic_id = _VALUE_END.unpack_from(value, metadata_end)
    if version != OffsetCommitValue.VERSION or tags != _ONLY_TOPIC_ID:
        return None
    (group_length,) = _LENGTH.unpack_from(key, 2)
    topic_at = 4 + group_length
    if group_length < 0 or topic_at + 2 > len(key):
        return None
    (topic_length,) = _LENGTH.unpack_from(key, topic_at)
    index_at = topic_at + 2 + topic_length
    if topic_length < 0 or index_at + 4 != len(key):
        return None
    try:
        group = key[4:topic_at].decode()
        topic = key[topic_at + 2 : index_at].decode()
        length_plus_one, metadata_at = read_uvarint(memoryview(value), _VALUE_START.size)
        metadata = value[metadata_at:metadata_end].decode()
    except UnicodeDecodeError, WireError, IndexError:
        return None
    if not length_plus_one or metadata_at + length_plus_one - 1 != metadata_end:
        return None
    (index,) = _INDEX.unpack_from(key, index_at)
    position = CommittedOffset(offset, leader_epoch, metadata, committed_ms, -1, _shared_id(topic_id))
    return group, OffsetPartition(topic, index), position


@lru_cache(maxsize=1024)
def _shared_id(topic_id: bytes) -> UUID | None:
    """Return one object for all offsets of a topic, which saves time and memory."""
    return UUID(bytes=topic_id) if any(topic_id) else None
