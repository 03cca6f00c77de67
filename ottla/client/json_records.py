"""Records as JSON lines: the format of `ottla consume --json`, of `ottla produce --records` and of test data."""

import base64
from collections.abc import Callable
from contextlib import suppress
from typing import Annotated, Any, NamedTuple

import msgspec

from ottla.client.errors import ClientError
from ottla.client.records import ConsumerRecord
from ottla.records.record import Header
from ottla.v1.messaging_pb2 import ScheduledRecord

_OTHER_EXPORTS = {
    "tstype": (
        "kcat",
        (
            "{key, value: .payload, partition, timestamp_ms: .ts, "
            "headers: [.headers // [] | range(0; length; 2) as $i | .[$i:$i+2]]}"
        ),
    ),
    "timestamp": ("rpk", "{key, value, partition, timestamp_ms: .timestamp, headers: [.headers[]? | [.key, .value]]}"),
}
"""By a field that gives them away. They are not read directly, because they do not keep bytes that are not text."""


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
    return msgspec.json.encode(as_fields(record))


def as_fields(record: ConsumerRecord) -> dict[str, Any]:
    """Return the fields of a record's line."""
    return {
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "timestamp_ms": record.timestamp_ms,
        "key": plain(record.key),
        "value": plain(record.value),
        "headers": [[key, plain(value)] for key, value in record.headers],
    }


def scheduled_fields(scheduled: ScheduledRecord) -> dict[str, Any]:
    """Return the fields of a record that waits for its time."""
    record = scheduled.record
    return {
        "id": scheduled.id,
        "name": scheduled.name,
        "deliver_at_ms": scheduled.deliver_at.ToMilliseconds(),
        "cron": scheduled.cron,
        "time_zone": scheduled.time_zone,
        "held_because": scheduled.held_because,
        "too_large": not scheduled.HasField("record"),
        "key": plain(record.key if record.HasField("key") else None),
        "value": plain(record.value if record.HasField("value") else None),
        "headers": [[each.key, plain(each.value if each.HasField("value") else None)] for each in record.headers],
    }


def decode(
    line: bytes | str, default_topic: str = "", to_protobuf: Callable[[bytes], bytes] | None = None
) -> JsonRecord:
    """Decode a line, and ignore its offset. Raises ClientError for an invalid line.

    A value may be any JSON; anything but a string is sent as JSON, with the digits of its numbers. With
    `to_protobuf`, the JSON is converted, and only {"base64": ...} is sent as it is.
    """
    try:
        decoded = _DECODER.decode(line)
        if decoded.masked:
            raise ValueError("it is masked, so it lacks the stored bytes; export the topic with `ottla consume --json`")
        if not (decoded.topic or default_topic):
            raise ValueError("it has no topic")
        return JsonRecord(
            decoded.topic or default_topic,
            _protobuf(decoded, to_protobuf) if to_protobuf or decoded.message else _bytes(decoded.value),
            _bytes(decoded.key),
            decoded.partition,
            decoded.timestamp_ms,
            tuple((key, _bytes(value)) for key, value in decoded.headers) if decoded.headers else (),
        )
    except (msgspec.DecodeError, ValueError, TypeError, RecursionError) as error:
        raise ClientError(f"{_line_excerpt(line)} is not a record: {error}{_conversion(line)}") from None


def _conversion(line: bytes | str) -> str:
    """Return how to convert the export of another program, if the line looks like one."""
    if len(line) < 10 and line.strip() in ("{", b"{"):
        return "; put each record on one line, as `jq -c .` does"
    with suppress(msgspec.DecodeError, ValueError, RecursionError):
        fields = msgspec.json.decode(line, type=dict[str, msgspec.Raw])
        for field, (program, conversion) in _OTHER_EXPORTS.items():
            if field in fields:
                return f"; if it is from {program}, convert it with `jq -c '{conversion}'`"
    return ""


class _JsonLine(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    value: Any
    key: Any = None
    topic: str = ""
    partition: int | None = None
    offset: int = -1
    timestamp_ms: Annotated[int, msgspec.Meta(ge=-(2**63), le=2**63 - 1)] | None = None
    headers: tuple[tuple[str, Any], ...] = ()
    masked: bool = False
    message: str = ""
    """The Protobuf message from which the value was decoded."""
    unknown_fields: bool = False


_DECODER = msgspec.json.Decoder(_JsonLine, float_hook=msgspec.Raw)


def _protobuf(line: _JsonLine, to_protobuf: Callable[[bytes], bytes] | None) -> bytes | None:
    if line.unknown_fields:
        raise ValueError(f"it lacks the stored fields that {line.message} does not have; export it without --proto")
    if to_protobuf is None:
        raise ValueError(f"its value is {line.message} written as JSON; add --proto and --message")
    if line.message:
        return to_protobuf(msgspec.json.encode(line.value))
    value = _bytes(line.value)
    return value if value is None or _is_base64(line.value) else to_protobuf(value)


def _is_base64(value: Any) -> bool:
    return isinstance(value, dict) and value.keys() == {"base64"}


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
    if _is_base64(value):
        return base64.b64decode(value["base64"], validate=True)
    return msgspec.json.encode(value)
