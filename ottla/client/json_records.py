"""Records as JSON lines: the format of `ottla consume --json`, of `ottla produce --records` and of test data."""

import base64
from typing import Annotated, Any, NamedTuple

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


def decode(line: bytes | str, default_topic: str = "") -> JsonRecord:
    """Decode a line, and ignore its offset. Raises ClientError for an invalid line.

    A value may be any JSON; anything but a string is sent as JSON, with the digits of its numbers.
    """
    try:
        decoded = _DECODER.decode(line)
        if decoded.masked:
            raise ValueError("it is masked, so it lacks the stored bytes; export the topic with `ottla consume --json`")
        if not (decoded.topic or default_topic):
            raise ValueError("it has no topic")
        return JsonRecord(
            decoded.topic or default_topic,
            _bytes(decoded.value),
            _bytes(decoded.key),
            decoded.partition,
            decoded.timestamp_ms,
            tuple((key, _bytes(value)) for key, value in decoded.headers) if decoded.headers else (),
        )
    except (msgspec.DecodeError, ValueError, TypeError, RecursionError) as error:
        raise ClientError(f"{_line_excerpt(line)} is not a record: {error}") from None


class _JsonLine(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    value: Any
    key: Any = None
    topic: str = ""
    partition: int | None = None
    offset: int = -1
    timestamp_ms: Annotated[int, msgspec.Meta(ge=-(2**63), le=2**63 - 1)] | None = None
    headers: tuple[tuple[str, Any], ...] = ()
    masked: bool = False


_DECODER = msgspec.json.Decoder(_JsonLine, float_hook=msgspec.Raw)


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
