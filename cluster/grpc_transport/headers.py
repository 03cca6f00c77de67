"""What gRPC says in HTTP/2's headers and trailers: timeouts, metadata and statuses. Pure."""

import base64
import string
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import chain
from urllib.parse import quote, unquote

from grpc import StatusCode

Headers = Sequence[tuple[bytes, bytes]]
Metadata = tuple[tuple[str, str | bytes], ...]
"""The values of names that end with `-bin` are bytes."""

MAX_METADATA_BYTES = 16 << 10
CONTENT_TYPE = b"application/grpc"
RESPONSE: Headers = (
    (b":status", b"200"),
    (b"content-type", CONTENT_TYPE),
    (b"grpc-accept-encoding", b"identity,deflate,gzip"),
)

_UNITS_S = {b"H": 3600, b"M": 60, b"S": 1, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
_CODES = {b"%d" % code.value[0]: code for code in StatusCode}
_UNESCAPED = string.punctuation.replace("%", " ")


@dataclass(frozen=True)
class Status:
    """How a call has ended."""

    code: StatusCode
    message: str = ""
    metadata: Metadata = ()

    @cached_property
    def trailers(self) -> Headers:
        """The status as a server sends it."""
        message = quote(self.message.strip(" "), _UNESCAPED, errors="replace")
        metadata = (("grpc-message", message), *self.metadata) if message else self.metadata
        return (b"grpc-status", b"%d" % self.code.value[0]), *encode_metadata(metadata)

    @classmethod
    def from_trailers(cls, trailers: Headers) -> Status:
        """Return the code and the message that a server has sent last."""
        values = dict(trailers)
        if (code := _CODES.get(values.get(b"grpc-status", b""))) is None:
            return cls(StatusCode.UNKNOWN, "the answer has no gRPC status")
        return cls(code, unquote(values.get(b"grpc-message", b"")))


OK = Status(StatusCode.OK)


class StatusError(Exception):
    """Ends a call with a status if its handler raises it. Reads and writes raise it once their call has ended."""

    def __init__(self, status: Status) -> None:
        super().__init__(status.message)
        self.status = status


def request_headers(path: str, authority: str, metadata: Metadata, *, has_tls: bool) -> Headers:
    """Return the headers of a call."""
    target = (
        (":method", "POST"),
        (":scheme", "https" if has_tls else "http"),
        (":path", path),
        (":authority", authority),
    )
    return encode_metadata((*target, ("content-type", CONTENT_TYPE.decode()), ("te", "trailers"), *metadata))


def encode_metadata(metadata: Iterable[tuple[str, str | bytes]]) -> Headers:
    """Return metadata as headers."""
    return [
        (name.encode(), base64.b64encode(value).rstrip(b"=") if isinstance(value, bytes) else value.encode())
        for name, value in metadata
    ]


def decode_binary(value: str) -> bytes:
    """Return the bytes of a header whose name ends with `-bin`. Its padding is optional. Raises ValueError."""
    return base64.b64decode(value + "==")


def size_of(headers: Headers) -> int:
    """Return the size of headers as HTTP/2 counts it (RFC 9113, 6.5.2)."""
    return sum(map(len, chain.from_iterable(headers))) + 32 * len(headers)


def parse_timeout(value: bytes) -> float | None:
    """Return the seconds of a `grpc-timeout`; None if it is invalid."""
    digits, unit_s = value[:-1], _UNITS_S.get(value[-1:])
    # gRPC allows eight digits, but some of its libraries send nine.
    return int(digits) * unit_s if unit_s and digits.isdigit() and len(digits) < 20 else None
