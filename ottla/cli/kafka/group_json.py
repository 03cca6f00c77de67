"""Formats records of `__consumer_offsets` as Kafka's tools do."""

import base64
import json
from collections.abc import Callable
from typing import Any
from uuid import UUID

from ottla.cluster.groups.records.classic import MemberMetadata
from ottla.cluster.groups.records.group_record import decode_record
from ottla.wire.consumer_protocol import ConsumerProtocolAssignment, ConsumerProtocolSubscription, read, version_of
from ottla.wire.errors import WireError
from ottla.wire.primitives import uuid_text
from ottla.wire.schema import Field, KafkaMessage

_OF_MEMBERS: dict[str, type[KafkaMessage]] = {
    "subscription": ConsumerProtocolSubscription,
    "assignment": ConsumerProtocolAssignment,
}


def key_and_value(key: bytes, value: bytes | None) -> tuple[str, str] | None:
    """Return key and value as JSON, or None for an unknown type. Raises DamagedGroupRecordError."""
    record = decode_record(key, value)
    if record is None:
        return None
    written_key = _written("type", int.from_bytes(key[:2]), record.key)
    if value is None or record.value is None:
        return written_key, "null"
    return written_key, _written("version", int.from_bytes(value[:2]), record.value)


def _written(what: str, number: int, message: KafkaMessage) -> str:
    facts = {what: str(number), "data": _fields(message, number)}
    return json.dumps(facts, separators=(",", ":"), ensure_ascii=False)


def _fields(message: KafkaMessage, version: int) -> dict[str, Any]:
    fields = {}
    for field in message.FIELDS:
        if field.since <= version <= field.until:
            value = getattr(message, field.name)
            if field.tag >= 0 and value == getattr(type(message)(), field.name):
                # Kafka's tool leaves it out, too.
                continue
            if isinstance(message, MemberMetadata) and field.name in _OF_MEMBERS:
                fields[_camel(field.name)] = _protocol(_OF_MEMBERS[field.name], value)
            else:
                fields[_camel(field.name)] = _value(field, value, version)
    return fields


def _value(field: Field, value: Any, version: int) -> Any:
    if field.array and value is not None:
        return [_value(field._replace(array=False), item, version) for item in value]
    plain: Callable[[Any], Any] | None = _PLAIN.get(type(value))
    if plain is not None:
        return plain(value)
    return _fields(value, version) if isinstance(value, KafkaMessage) else value


def _protocol(kind: type[KafkaMessage], data: bytes) -> Any:
    """Decode the members' subscriptions and assignments; return the bytes of other protocols unchanged."""
    try:
        return _fields(read(kind, data), version_of(data)) if data else None
    except WireError:
        return _base64(data)


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


_PLAIN: dict[type, Callable[[Any], Any]] = {bytes: _base64, UUID: uuid_text}


def _camel(name: str) -> str:
    first, *others = name.split("_")
    return first + "".join(word.capitalize() for word in others)
