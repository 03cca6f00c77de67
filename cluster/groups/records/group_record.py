"""Records of `__consumer_offsets` with Kafka's schema, so that Kafka's tools can read them.

A key starts with its type, a value with its version, two bytes each. A null value is a tombstone. Source: Kafka's
group-coordinator/src/main/resources/common/message.
"""

import struct
from typing import ClassVar, NamedTuple
from uuid import UUID

from ottla.cluster.groups.records.classic import GroupMetadataKey, GroupMetadataValue
from ottla.cluster.groups.records.consumer import CONSUMER_KINDS, ConsumerKey, ConsumerValue
from ottla.cluster.groups.records.share import SHARE_KINDS, ShareKey, ShareValue
from ottla.common.formats import unknown_format
from ottla.errors import ErrorCode, OttlaError
from ottla.wire.codec import decode, encode
from ottla.wire.errors import WireError
from ottla.wire.schema import Field, KafkaMessage

_PREFIX = struct.Struct(">h")
_NO_TOPIC_ID = bytes(16)
OFFSET_KINDS = (0, 1)


class OffsetCommitKey(KafkaMessage):
    """The key of a group's offset in a partition."""

    group: str = ""
    topic: str = ""
    partition: int = 0

    KIND: ClassVar[int] = 1
    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("group", "string", 0, 1),
        Field("topic", "string", 0, 1),
        Field("partition", "int32", 0, 1),
    )


class OffsetCommitValue(KafkaMessage):
    """A committed offset. Its timestamps are milliseconds since the Unix epoch."""

    offset: int = 0
    leader_epoch: int = -1
    metadata: str = ""
    commit_timestamp: int = 0
    expire_timestamp: int = -1
    topic_id: UUID | None = None

    VERSION: ClassVar[int] = 4
    EXPIRING_VERSION: ClassVar[int] = 1
    """The only version with an expiry time. Clients that request one do not use leader epochs."""
    FLEXIBLE: ClassVar[int] = 4
    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("offset", "int64", 0, 4),
        Field("leader_epoch", "int32", 3, 4),
        Field("metadata", "string", 0, 4),
        Field("commit_timestamp", "int64", 0, 4),
        Field("expire_timestamp", "int64", 1, 1),
        # Kafka ends version 1 before this field, and ignores it.
        Field("topic_id", "uuid", 1, 1, nullable_since=1),
        Field("topic_id", "uuid", 4, 4, nullable_since=4, tag=0),
    )


Key = OffsetCommitKey | GroupMetadataKey | ConsumerKey | ShareKey
Value = OffsetCommitValue | GroupMetadataValue | ConsumerValue | ShareValue
_TYPES: dict[int, tuple[type[Key], type[Value]]] = {
    key.KIND: (key, value) for kinds in (CONSUMER_KINDS, SHARE_KINDS) for key, value in kinds
}


class GroupRecord(NamedTuple):
    """One record of `__consumer_offsets`."""

    key: Key
    value: Value | None
    """None for a tombstone."""

    @property
    def stands_alone(self) -> bool:
        """Return whether the record is valid alone, as offsets and tombstones are. Other group records belong
        together.
        """
        return self.value is None or isinstance(self.key, OffsetCommitKey)

    def encoded(self) -> tuple[bytes, bytes | None]:
        """Return the key and value for the log."""
        return encode_key(self.key), encode_value(self.value)


class DamagedGroupRecordError(OttlaError):
    """A record of `__consumer_offsets` cannot be decoded."""

    code = ErrorCode.COORDINATOR_NOT_AVAILABLE


def encode_key(key: Key) -> bytes:
    """Encode a record's key."""
    return _PREFIX.pack(key.KIND) + bytes(encode(key, key.KIND, flexible=False))


def encode_value(value: Value | None) -> bytes | None:
    """Encode a record's value."""
    if value is None:
        return None
    version = value.VERSION
    if isinstance(value, OffsetCommitValue) and value.expire_timestamp >= 0:
        version = value.EXPIRING_VERSION
    return _PREFIX.pack(version) + bytes(encode(value, version, version >= value.FLEXIBLE))


def decode_record(key: bytes, value: bytes | None) -> GroupRecord | None:
    """Decode a record. Returns None for a type unknown to this release. Raises DamagedGroupRecordError, and
    UnknownFormatError for a newer version of a known type.
    """
    try:
        (kind,) = _PREFIX.unpack_from(key)
        if kind in OFFSET_KINDS:
            offset_key = decode(OffsetCommitKey, kind, False, memoryview(key)[_PREFIX.size :])
            return GroupRecord(offset_key, _decode_value(OffsetCommitValue, value))
        if kind == GroupMetadataKey.KIND:
            group = decode(GroupMetadataKey, kind, False, memoryview(key)[_PREFIX.size :])
            return GroupRecord(group, _decode_value(GroupMetadataValue, value))
        if kind in _TYPES:
            key_type, value_type = _TYPES[kind]
            decoded_key = decode(key_type, kind, False, memoryview(key)[_PREFIX.size :])
            return GroupRecord(decoded_key, _decode_value(value_type, value))
    except (WireError, struct.error) as error:
        raise DamagedGroupRecordError(f"a record of __consumer_offsets cannot be read: {error}") from None
    return None


def _decode_value[ValueT: Value](kind: type[ValueT], value: bytes | None) -> ValueT | None:
    if value is None:
        return None
    (version,) = _PREFIX.unpack_from(value)
    if not 0 <= version <= max(field.until for field in kind.FIELDS):
        raise unknown_format("a record of __consumer_offsets", f"{kind.__name__} version {version}")
    if kind is OffsetCommitValue and version == OffsetCommitValue.EXPIRING_VERSION:
        value += _NO_TOPIC_ID
    return decode(kind, version, version >= kind.FLEXIBLE, memoryview(value)[_PREFIX.size :])
