"""Accepts TLS connections. Anybody can begin a handshake, so their number, their duration and their share of the event
loop are limited.
"""

import asyncio
import logging
import re
import ssl
from time import perf_counter
from typing import Protocol, cast

from ottla.certificates.errors import CertificateError
from ottla.cluster.counters import TlsCounters
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.security.authentication.failure_budget import limited_address
from ottla.cluster.security.caller import ANONYMOUS
from ottla.cluster.security.fair_shares import FairShares
from ottla.cluster.security.tls.tls_transport import CHUNK_BYTES, TlsSession, TlsTransport, client_host
from ottla.common.node_log import get_logger

log = get_logger("tls")

HANDSHAKE_TIMEOUT_S = 10.0
PENDING_MAX = 2048
"""Unfinished handshakes of one listener. Above it, the oldest one of the address with the most is closed."""
READ_BYTES = 8 << 10
"""This much is received at a time during a handshake. A waiting or refused connection keeps it in memory."""
BURST_S = 0.005
"""After the handshakes of a listener have taken this much time, they pause for as long as they took."""

_HANDSHAKE_RECORD = 0x16
_HTTP_REQUEST = re.compile(rb"(GET|HEAD|POST|PUT|OPTIONS) ")
_USE_HTTPS = b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\nThis listener uses TLS: use https://\n"
_PROTOCOL_VERSION_ALERT = b"\x15\x03\x03\x00\x02\x02\x46"
"""Kafka clients recognise a TLS listener by an alert."""


class TlsIdentity(Protocol):
    """The listener's current certificates, and its rules for those of clients."""

    name: str
    counters: TlsCounters

    @property
    def context(self) -> ssl.SSLContext:
        """The context for the next handshake."""
        ...

    def principal_of(self, certificate: bytes) -> str:
        """Return the principal of a verified certificate. Raises CertificateError if it is refused."""
        ...


class TlsAcceptor:
    """Runs the handshakes of one listener."""

    def __init__(self, identity: TlsIdentity) -> None:
        self.identity = identity
        self.scratch = memoryview(bytearray(CHUNK_BYTES))
        """The receive buffer of all connections."""
        self._pending = FairShares[TlsConnection]()
        self._waiting = FairShares[TlsConnection]()
        self._spent_s = 0.0
        self._pause: asyncio.TimerHandle | None = None
        self._limited_log = RateLimitedLogger(log, LASTING_S)

    def handshake_began(self, connection: TlsConnection) -> None:
        """Count a new connection, and close another if there are too many."""
        self._pending.add_item(connection.address, connection)
        if self._pending.total > PENDING_MAX:
            self._pending.oldest_of_largest_share().abort_handshake(f"more than {PENDING_MAX} handshakes at once")

    def handshake_ended(self, connection: TlsConnection) -> None:
        """Forget a connection that is established or closed."""
        self._waiting.discard_item(connection.address, connection)
        self._pending.discard_item(connection.address, connection)

    def handshake_failed(self, host: str, reason: str) -> None:
        """Count and log a failure."""
        self.identity.counters.failed_handshakes += 1
        self._limited_log.write(
            logging.WARNING, "TLS handshake failed", listener=self.identity.name, peer=host, reason=reason
        )

    def schedule_handshake(self, connection: TlsConnection) -> None:
        """Continue a handshake that has received data: now, or after the pause. Waiting addresses take turns."""
        self._waiting.add_item(connection.address, connection)
        if self._pause is None:
            self._run_handshakes()

    def _run_handshakes(self) -> None:
        self._pause = None
        while self._waiting.total and self._spent_s < BURST_S:
            connection = self._waiting.next_in_turn()
            self._waiting.discard_item(connection.address, connection)
            began_s = perf_counter()
            connection.continue_handshake()
            self._spent_s += perf_counter() - began_s
        if self._spent_s >= BURST_S:
            self._pause = asyncio.get_running_loop().call_later(self._spent_s, self._run_handshakes)
            self._spent_s = 0.0

    def abort_handshakes(self) -> None:
        """Close all connections that are not established: the listener stops."""
        for connection in self._pending.all_items():
            connection.abort_handshake("")


class TlsConnection(asyncio.BufferedProtocol):
    """The protocol of the socket. After the handshake it connects the listener's protocol to a `TlsTransport`."""

    def __init__(self, acceptor: TlsAcceptor, protocol: asyncio.BaseProtocol) -> None:
        self._acceptor = acceptor
        self._protocol = protocol
        self._socket: asyncio.Transport
        self._deadline: asyncio.TimerHandle
        self._incoming = ssl.MemoryBIO()
        self._session: TlsSession | None = None
        self._transport: TlsTransport | None = None
        self._has_data = self._refused = False
        self.host = self.address = ""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Wait for the client's first message."""
        self._socket = cast("asyncio.Transport", transport)
        self.host = client_host(transport)
        self.address = limited_address(self.host)
        reason = f"it took more than {HANDSHAKE_TIMEOUT_S:g} s"
        self._deadline = asyncio.get_running_loop().call_later(HANDSHAKE_TIMEOUT_S, self.abort_handshake, reason)
        self._acceptor.handshake_began(self)

    def get_buffer(self, _sizehint: int) -> memoryview:
        """Return the buffer for encrypted bytes."""
        return self._acceptor.scratch[: READ_BYTES if self._transport is None else self._transport.receive_bytes]

    def buffer_updated(self, nbytes: int) -> None:
        """Decrypt the received bytes, or continue the handshake with them."""
        if self._refused:
            return
        data = self._acceptor.scratch[:nbytes]
        if not self._has_data and data[0] != _HANDSHAKE_RECORD:
            answer = _USE_HTTPS if _HTTP_REQUEST.match(data) else _PROTOCOL_VERSION_ALERT
            self._refuse("the client does not use TLS", answer)
            return
        self._has_data = True
        self._incoming.write(data)
        if self._transport is not None:
            self._transport.decrypt()
        else:
            self._socket.pause_reading()
            self._acceptor.schedule_handshake(self)

    def continue_handshake(self) -> None:
        """Process the received messages of the handshake."""
        if self._socket.is_closing():
            return
        self._socket.resume_reading()
        identity = self._acceptor.identity
        if self._session is None:
            outgoing = ssl.MemoryBIO()
            tls = identity.context.wrap_bio(self._incoming, outgoing, server_side=True)
            self._session = TlsSession(tls, self._incoming, outgoing)
        tls, _, outgoing = self._session
        try:
            tls.do_handshake()
            certificate = tls.getpeercert(binary_form=True)
            principal = identity.principal_of(certificate) if certificate else ANONYMOUS
        except ssl.SSLWantReadError:
            self._socket.write(outgoing.read())
        except ssl.SSLCertVerificationError as error:
            self._refuse(f"the client's certificate is refused: {error.verify_message}", outgoing.read())
        except ssl.SSLError as error:
            self._refuse(str(error.reason or error).lower().replace("_", " "), outgoing.read())
        except CertificateError as error:
            self._refuse(str(error), b"")
        else:
            self._socket.write(outgoing.read())
            self._establish(self._session, principal)

    def _establish(self, session: TlsSession, principal: str) -> None:
        self._end_handshake()
        self._transport = TlsTransport(self._socket, session, self._protocol, self._acceptor.scratch, principal)
        # Requests may have arrived with the handshake. They are read in the next iteration of the event loop, so that
        # their time does not count as that of handshakes.
        self._transport.pause_reading()
        self._transport.resume_reading()
        self._protocol.connection_made(self._transport)

    def _refuse(self, reason: str, answer: bytes) -> None:
        """Send the alert, and discard data until the client closes: a reset could destroy the alert."""
        self._refused = True
        self._session = None
        self._acceptor.handshake_failed(self.host, reason)
        self._socket.write(answer)
        try:
            if not self._socket.is_closing():
                self._socket.write_eof()
        except OSError:
            self._socket.abort()

    def abort_handshake(self, reason: str) -> None:
        """Close a connection that is not established, and log the reason unless it is empty."""
        if reason and not self._refused:
            self._acceptor.handshake_failed(self.host, reason)
        self._end_handshake()
        self._socket.abort()

    def _end_handshake(self) -> None:
        self._deadline.cancel()
        self._acceptor.handshake_ended(self)

    def eof_received(self) -> bool:
        """Close the connection, after the remaining responses if it is established."""
        if self._transport is None:
            return False
        self._transport.peer_closed()
        return True

    def pause_writing(self) -> None:
        """Stop encrypting: the client reads too slowly."""
        if self._transport is not None:
            self._transport.socket_is_full(True)

    def resume_writing(self) -> None:
        """Continue to encrypt."""
        if self._transport is not None:
            self._transport.socket_is_full(False)

    def connection_lost(self, exc: Exception | None) -> None:
        """End the handshake or the session."""
        transport, self._transport = self._transport, None
        if transport is None:
            self._end_handshake()
        else:
            transport.socket_lost(exc)
