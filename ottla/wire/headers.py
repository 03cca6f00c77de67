"""The headers of requests and responses (Kafka protocol guide, "Headers"; KIP-482)."""

import struct
from typing import NamedTuple

from ottla.wire.api_keys import ApiKey
from ottla.wire.errors import WireError
from ottla.wire.primitives import decode_string, read_bytes, read_uvarint

_START = struct.Struct(">hhi")
_CORRELATION = struct.Struct(">i")
_KEY_VERSION = struct.Struct(">hh")


class RequestHeader(NamedTuple):
    """The header of a request (Kafka's RequestHeader, versions 1 and 2)."""

    api_key: int
    api_version: int
    correlation_id: int
    client_id: str
    body_at: int
    """The position of the body in the frame."""


def key_and_version(frame: memoryview) -> tuple[int, int]:
    """Return the API key and version of a request. Raises WireError."""
    if len(frame) < _START.size:
        raise WireError(f"a request of {len(frame)} bytes")
    key, version = _KEY_VERSION.unpack_from(frame)
    return key, version


def decode_request_header(frame: memoryview, *, flexible: bool) -> RequestHeader:
    """Decode a request header. Raises WireError."""
    try:
        key, version, correlation_id = _START.unpack_from(frame)
        # The client id keeps its old format in flexible versions (KIP-511).
        client, position = read_bytes(frame, _START.size, narrow=True)
        if flexible:
            position = skip_tagged(frame, position)
        name = "" if client is None else decode_string(client)
    except struct.error, IndexError:
        raise WireError("a request header is cut off") from None
    return RequestHeader(key, version, correlation_id, name, position)


def skip_tagged(data: memoryview, position: int) -> int:
    """Return the position after the tagged fields that begin at `position`. Raises WireError, IndexError."""
    count, position = read_uvarint(data, position)
    for _ in range(count):
        _, position = read_uvarint(data, position)
        size, position = read_uvarint(data, position)
        position += size
        if position > len(data):
            raise WireError("a tagged field extends past the end of its message")
    return position


def response_header(api_key: int, correlation_id: int, *, flexible: bool) -> bytes:
    """Return a response header. ApiVersions always has the old format, because the client does not know the broker's
    versions yet (KIP-511).
    """
    head = _CORRELATION.pack(correlation_id)
    return head + b"\x00" if flexible and api_key != ApiKey.API_VERSIONS else head
