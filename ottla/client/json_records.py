"""Records as JSON lines: the format of `ottla consume --json` and of test data."""

import base64
import binascii
from typing import Any, NamedTuple

import msgspec

from ottla.client.errors import ClientError
from ottla.client.records import ConsumerRecord
from ottla.records.record import Header


class JsonRecord(NamedTuple):
    """A record to send. partition, timestamp_ms: None if the producer chooses them."""

    topic: str
    value: bytes | None
    key: bytes | None = None
    partition: int | None = None
    timestamp_ms: int | None = None
    headers: tuple[Header, ...] = ()


def encode(record: ConsumerRecord) -> bytes:
    """Encode a record as a line, without the line ending. Values that are not UTF-8 become {"base64": ...}."""
    return msgspec.json.encode(
        {
            "topic": record.topic,
            "partition": record.partition,
            "offset": record.offset,
            "timestamp_ms": record.timestamp_ms,
            "key": plain(record.key),
            "value": plain(record.value),
            "headers": [[key, plain(value)] for key, value in record.headers],
        }
    )


def decode(line: bytes | str, topic: str | None = None) -> JsonRecord:
    """Decode a line.

    A value may be any JSON; anything but a string is sent as JSON. Raises ClientError for an invalid line.

    Args:
        topic: The target topic; None: the line's own. Offsets are ignored.
    """
    try:
        decoded = msgspec.json.decode(line, type=_JsonLine)
        name = topic or decoded.topic
        if not name:
            raise ClientError(f"the line {_line_excerpt(line)} has no topic")
        return JsonRecord(
            name,
            _bytes(decoded.value),
            _bytes(decoded.key),
            decoded.partition,
            decoded.timestamp_ms,
            tuple((key, _bytes(value)) for key, value in decoded.headers),
        )
    except (msgspec.DecodeError, binascii.Error) as error:
        raise ClientError(f"the line {_line_excerpt(line)} is not a record: {error}") from None


class _JsonLine(msgspec.Struct, forbid_unknown_fields=True):
    value: Any
    key: Any = None
    topic: str = ""
    partition: int | None = None
    offset: int = -1
    timestamp_ms: int | None = None
    headers: list[tuple[str, Any]] = []


def _line_excerpt(line: bytes | str) -> str:
    return repr(line if len(line) <= 80 else line[:80])


def plain(data: bytes | None) -> Any:
    """Convert bytes to JSON: text, or {"base64": ...}."""
    if data is None:
        return None
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(data).decode()}


def _bytes(value: Any) -> bytes | None:
    if value is None:
        return None
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, dict) and value.keys() == {"base64"}:
        return base64.b64decode(value["base64"], validate=True)
    return msgspec.json.encode(value)
