"""The messages between members of a consumer group, in Kafka's format: subscriptions and assignments.

Both begin with a version. A newer version than ours is read as ours, as in Kafka, because later versions only append
fields. Source: Kafka's clients/src/main/resources/common/message/ConsumerProtocol*.json.
"""

import struct
from typing import ClassVar

from ottla.wire.codec import reader_of, writer_of
from ottla.wire.errors import WireError
from ottla.wire.schema import Field, KafkaMessage

PROTOCOL_TYPE = "consumer"
VERSION = 3
_VERSION = struct.Struct(">h")


class SubscribedPartitions(KafkaMessage):
    """Partitions of one topic."""

    topic: str = ""
    partitions: tuple[int, ...] = ()

    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("topic", "string", 0, VERSION),
        Field("partitions", "int32", 0, VERSION, array=True),
    )


class ConsumerProtocolSubscription(KafkaMessage):
    """A member's subscription."""

    topics: tuple[str, ...] = ()
    user_data: bytes | None = None
    owned_partitions: tuple[SubscribedPartitions, ...] = ()
    generation_id: int = -1
    """The generation in which the member got `owned_partitions`; -1 if it is not given."""
    rack_id: str | None = None

    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("topics", "string", 0, VERSION, array=True),
        Field("user_data", "bytes", 0, VERSION, nullable_since=0),
        Field("owned_partitions", "struct", 1, VERSION, array=True, item=SubscribedPartitions),
        Field("generation_id", "int32", 2, VERSION),
        Field("rack_id", "string", 3, VERSION, nullable_since=3),
    )


class ConsumerProtocolAssignment(KafkaMessage):
    """The partitions that are assigned to a member."""

    assigned_partitions: tuple[SubscribedPartitions, ...] = ()
    user_data: bytes | None = None

    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("assigned_partitions", "struct", 0, VERSION, array=True, item=SubscribedPartitions),
        Field("user_data", "bytes", 0, VERSION, nullable_since=0),
    )


def version_of(data: bytes) -> int:
    """Return the version of encoded data, limited to the latest supported one. Raises WireError."""
    try:
        (version,) = _VERSION.unpack_from(data)
    except struct.error:
        raise WireError(f"{len(data)} bytes have no version") from None
    if version < 0:
        raise WireError(f"version {version}")
    return int(min(version, VERSION))


def write(message: KafkaMessage, version: int) -> bytes:
    """Encode one of these messages, preceded by its version."""
    out = bytearray(_VERSION.pack(version))
    writer_of(type(message), version, False)(out, message)
    return bytes(out)


def read[M: KafkaMessage](kind: type[M], data: bytes) -> M:
    """Decode one of these messages. Raises WireError."""
    version = version_of(data)
    try:
        message, _ = reader_of(kind, version, False)(memoryview(data), _VERSION.size)
    except (struct.error, IndexError, WireError) as error:
        raise WireError(f"{len(data)} bytes are not a {kind.__name__}: {error}") from None
    assert isinstance(message, kind)
    return message
