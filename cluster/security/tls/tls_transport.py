"""Encrypts and decrypts the data of a connection after its handshake.

The event loops have TLS transports of their own. They keep a buffer of 256 KiB for each connection, encrypt a whole
response at once, hide a part of the unsent bytes from flow control, and write one TLS record for each small piece.
"""

import asyncio
import ssl
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from functools import cached_property
from typing import Any, NamedTuple, cast

from ottla.cluster.security.caller import ANONYMOUS
from ottla.common.node_log import get_logger
from ottla.records.buffer import Buffer

log = get_logger("tls")

CHUNK_BYTES = 256 << 10
"""This much is received, or encrypted, at a time."""


class TlsSession(NamedTuple):
    """OpenSSL's state of a connection, with the encrypted bytes on their way in and out."""

    tls: ssl.SSLObject
    incoming: ssl.MemoryBIO
    outgoing: ssl.MemoryBIO


class TlsTransport(asyncio.Transport):
    """The transport that a listener's protocol sees. It decrypts straight into the buffer of a `BufferedProtocol`, and
    encrypts only as fast as the socket sends.
    """

    def __init__(
        self,
        socket: asyncio.Transport,
        session: TlsSession,
        protocol: asyncio.BaseProtocol,
        scratch: memoryview,
        principal: str,
    ) -> None:
        """All connections share the buffer `scratch`. `principal` is that of the client's certificate."""
        super().__init__()
        self.principal = principal
        self.receive_bytes = CHUNK_BYTES
        """This much is taken from the socket at a time. It stays in memory while the protocol pauses."""
        self._socket = socket
        self._tls, self._incoming, self._outgoing = session
        self._protocol = cast("asyncio.Protocol", protocol)
        self._buffered = protocol if isinstance(protocol, asyncio.BufferedProtocol) else None
        self._scratch = scratch
        self._backlog: deque[Buffer] = deque()
        self._backlog_bytes = 0
        self._closing = self._encrypting = False
        self._reading_paused = self._socket_full = self._protocol_paused = False

    @cached_property
    def certificate(self) -> bytes:
        """The client's verified certificate as DER; empty if it has presented none."""
        return self._tls.getpeercert(binary_form=True) or b""

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return what the socket's transport knows."""
        return self._socket.get_extra_info(name, default)

    def decrypt(self) -> None:
        """Pass the received data to the protocol until it pauses."""
        while self.is_reading() and (self._incoming.pending or self._tls.pending()):
            buffer = self._scratch if self._buffered is None else memoryview(self._buffered.get_buffer(-1))
            try:
                count, ended = self._fill(buffer)
            except ssl.SSLError as error:
                log.debug("invalid TLS record", reason=error.reason)
                self.abort()
                return
            if count and self._buffered is not None:
                self._buffered.buffer_updated(count)
            elif count:
                self._protocol.data_received(bytes(buffer[:count]))
            if ended:
                self.peer_closed()

    def _fill(self, buffer: memoryview) -> tuple[int, bool]:
        """Decrypt into a buffer. Returns the number of bytes, and whether the client has ended the session."""
        tls, incoming, size = self._tls, self._incoming, len(buffer)
        # With a buffer, `read` returns a number; its type hints do not say so.
        read: Any = tls.read
        count = 0
        try:
            while count < size and (incoming.pending or tls.pending()):
                more = read(size - count, buffer[count:])
                if not more:
                    return count, True
                count += more
        except ssl.SSLWantReadError:
            return count, False
        except ssl.SSLZeroReturnError:
            return count, True
        return count, False

    def peer_closed(self) -> None:
        """Tell the protocol that no more data will come, and close. TLS has no half-open connections here."""
        if not self._closing:
            self._protocol.eof_received()
            self.close()

    def is_reading(self) -> bool:
        """Whether the protocol gets the data that arrives."""
        return not (self._reading_paused or self._closing)

    def pause_reading(self) -> None:
        """Leave further data in the socket."""
        if self.is_reading():
            self._reading_paused = True
            self._socket.pause_reading()

    def resume_reading(self) -> None:
        """Deliver the data that was already received, then read from the socket again."""
        if self._reading_paused:
            self._reading_paused = False
            asyncio.get_running_loop().call_soon(self._continue_reading)

    def _continue_reading(self) -> None:
        try:
            self.decrypt()
        except Exception:
            self.abort()
            raise
        if self.is_reading() and not self._socket.is_closing():
            self._socket.resume_reading()

    def write(self, data: Any) -> None:
        """Send data. It must not be changed afterwards."""
        self.writelines((data,))

    def writelines(self, list_of_data: Iterable[Any]) -> None:
        """Send pieces of data. They must not be changed afterwards."""
        if self._closing:
            return
        for piece in list_of_data:
            self._backlog.append(piece)
            self._backlog_bytes += len(piece)
        self._encrypt()

    def socket_is_full(self, is_full: bool) -> None:
        """Follow the flow control of the socket's transport."""
        self._socket_full = is_full
        self._encrypt()

    def _encrypt(self) -> None:
        if self._encrypting:
            return
        self._encrypting = True
        try:
            while self._backlog and not self._socket_full and not self._socket.is_closing():
                chunk = self._next_chunk()
                while chunk:
                    chunk = chunk[self._tls.write(chunk) :]
                self._socket.write(self._outgoing.read())
        except ssl.SSLError as error:
            log.debug("the TLS session has ended", reason=error.reason)
            self.abort()
        finally:
            self._encrypting = False
        if self._closing:
            self._close_when_sent()
        elif self._socket_full != self._protocol_paused:
            self._protocol_paused = self._socket_full
            (self._protocol.pause_writing if self._socket_full else self._protocol.resume_writing)()

    def _next_chunk(self) -> memoryview:
        """Take up to CHUNK_BYTES from the backlog. Small pieces are joined, so that they share a TLS record."""
        backlog, room = self._backlog, CHUNK_BYTES
        pieces: list[Buffer] = []
        while backlog and room:
            piece = backlog.popleft()
            if len(piece) > room:
                backlog.appendleft(memoryview(piece)[room:])
                piece = memoryview(piece)[:room]
            pieces.append(piece)
            room -= len(piece)
        self._backlog_bytes -= CHUNK_BYTES - room
        return memoryview(pieces[0] if len(pieces) == 1 else b"".join(pieces))

    def get_write_buffer_size(self) -> int:
        """Return the number of unsent bytes, encrypted or not."""
        return self._backlog_bytes + self._socket.get_write_buffer_size()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Set when the protocol is paused and resumed."""
        self._socket.set_write_buffer_limits(high, low)

    def can_write_eof(self) -> bool:
        """Return False: TLS has no half-open connections here."""
        return False

    def is_closing(self) -> bool:
        """Whether the connection is closed, or will be."""
        return self._closing or self._socket.is_closing()

    def close(self) -> None:
        """Send the remaining data, then close. The client's confirmation is not awaited."""
        if not self._closing:
            self.pause_reading()
            self._closing = True
            self._encrypt()

    def _close_when_sent(self) -> None:
        if self._backlog or self._socket.is_closing():
            return
        # This writes the close_notify alert, and then fails for lack of the client's.
        with suppress(ssl.SSLError):
            self._tls.unwrap()
        self._socket.write(self._outgoing.read())
        self._socket.close()

    def abort(self) -> None:
        """Close at once, and drop unsent data."""
        self._closing = True
        self._socket.abort()

    def socket_lost(self, error: Exception | None) -> None:
        """Tell the protocol that the connection has ended."""
        self._closing = True
        self._backlog.clear()
        self._backlog_bytes = 0
        self._protocol.connection_lost(error)


def limit_read_ahead(transport: asyncio.BaseTransport, size: int) -> None:
    """Limit the bytes that a connection receives before its protocol takes them. Without TLS there are none."""
    if isinstance(transport, TlsTransport):
        transport.receive_bytes = size


def certified_principal(transport: asyncio.BaseTransport) -> str:
    """Return the principal of the connection's client certificate; ANONYMOUS if it has none."""
    return transport.principal if isinstance(transport, TlsTransport) else ANONYMOUS


def client_host(transport: asyncio.BaseTransport) -> str:
    """Return the IP address of an accepted connection's client; "" if it has none.

    A listener on [::] sees an IPv4 client as ::ffff:10.0.0.1. Limits, rights and logs must get 10.0.0.1.
    """
    peer = transport.get_extra_info("peername")
    host = str(peer[0]) if isinstance(peer, tuple) else ""
    return host.removeprefix("::ffff:") if "." in host else host


def client_certificate(transport: asyncio.BaseTransport) -> bytes:
    """Return the connection's verified client certificate as DER; empty if it has none."""
    return transport.certificate if isinstance(transport, TlsTransport) else b""
