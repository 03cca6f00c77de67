"""Sends Kafka requests to a broker, to find its gRPC address or because it has none."""

import asyncio
import ssl
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing

from ottla.wire.codec import decode, encode
from ottla.wire.errors import WireError
from ottla.wire.headers import response_header
from ottla.wire.schema import Request, Response

MAX_RESPONSE_BYTES = 64 << 20
_LENGTH = struct.Struct(">i")
_HEAD = struct.Struct(">hhi")
_CORRELATION = 7
_TLS_ALERT = 0x1503


class TlsAlertError(WireError):
    """The listener has answered plain text with a TLS alert."""


class BrokerConnection:
    """A connection to a Kafka listener, which responds in the order of the requests."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    @property
    def is_closed(self) -> bool:
        """Return whether the broker has closed the connection."""
        return self._reader.at_eof() or self._writer.is_closing()

    def close(self) -> None:
        """Close the connection."""
        if self._writer.get_extra_info("ssl_object") is None:
            self._writer.close()
        else:
            # Closing TLS would wait for the broker's confirmation, and the program may end before that.
            self._writer.transport.abort()

    async def call[R: Response](self, request: Request, response: type[R], version: int) -> R:
        """Send a request and return the response. Raises WireError, IncompleteReadError, ConnectionError."""
        self.write_request(request, version)
        await self._writer.drain()
        return await self.read_response(type(request), response, version)

    def write_request(self, request: Request, version: int) -> None:
        """Send a request without waiting for the responses to earlier ones."""
        flexible = version >= request.FLEXIBLE
        head = _HEAD.pack(request.API_KEY, version, _CORRELATION) + b"\x00\x05ottla"
        body = head + (b"\x00" if flexible else b"") + encode(request, version, flexible)
        self._writer.write(_LENGTH.pack(len(body)) + body)

    async def read_response[R: Response](self, request: type[Request], response: type[R], version: int) -> R:
        """Return the response to the oldest unanswered request. Raises as `call` does."""
        flexible = version >= request.FLEXIBLE
        (size,) = _LENGTH.unpack(await self._reader.readexactly(_LENGTH.size))
        if size >> 16 == _TLS_ALERT:
            raise TlsAlertError("the listener expects TLS")
        if not _LENGTH.size <= size <= MAX_RESPONSE_BYTES:
            raise WireError(f"a response of {size} bytes")
        frame = await self._reader.readexactly(size)
        if _LENGTH.unpack_from(frame)[0] != _CORRELATION:
            raise WireError("a response to another request")
        body_at = len(response_header(request.API_KEY, _CORRELATION, flexible=flexible))
        return decode(response, version, flexible, memoryview(frame)[body_at:])


async def connect(address: str, tls: ssl.SSLContext | None = None) -> BrokerConnection:
    """Open a connection to host:port. Raises OSError."""
    host, _, port = address.rpartition(":")
    return BrokerConnection(*await asyncio.open_connection(host.strip("[]"), int(port), ssl=tls))


@asynccontextmanager
async def connected(address: str) -> AsyncIterator[BrokerConnection]:
    """Keep a connection to host:port open for a block. Raises OSError."""
    with closing(await connect(address)) as connection:
        yield connection
