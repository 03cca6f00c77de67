"""Adds plain records from gRPC clients to record batches.

An empty text beside bytes is ignored: clients that write default values send one.
"""

from collections.abc import Sequence

from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.records.record import BatchBuilder, Header
from ottla.storage.errors import InvalidTimestampError
from ottla.v1 import log_pb2 as pb
from ottla.v1.messaging_pb2 import GetRequest


def key_of(record: pb.Record | GetRequest) -> bytes | None:
    """Return the key as bytes, from either field. Raises InvalidRequestError if both are set."""
    if not record.key_text:
        return record.key or (b"" if record.HasField("key") or record.HasField("key_text") else None)
    if record.HasField("key"):
        raise InvalidRequestError("a record has both key and key_text: use only one")
    return record.key_text.encode()


def add(
    builder: BatchBuilder, record: pb.Record, key: bytes | None, now_wall_ms: int, extra_headers: Sequence[Header] = ()
) -> None:
    """Append a record, whose `key` comes from `key_of`. Raises InvalidRequestError, InvalidTimestampError."""
    if (timestamp_ms := record.timestamp_ms) < 0:
        raise InvalidTimestampError(f"record timestamp {timestamp_ms} is negative; omit it for the current time")
    if headers := record.headers:
        extra_headers = [*((header.key, _value_of(header)) for header in headers), *extra_headers]
    builder.append(timestamp_ms or now_wall_ms, key, _value_of(record), extra_headers)


def _value_of(message: pb.Record | pb.Header) -> bytes | None:
    if not (text := message.value_text):
        return message.value or (b"" if message.HasField("value") or message.HasField("value_text") else None)
    value = text.encode()
    if message.HasField("value"):
        if isinstance(message, pb.Record):
            raise InvalidRequestError("a record has both value and value_text: use only one")
        # A received header has both, and may be published again.
        if message.value != value:
            raise InvalidRequestError(
                f"the header {message.key[:60]!r} has a value and a value_text that differ: use only one"
            )
    return value
