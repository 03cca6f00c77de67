"""Limits the rate of new connections of a client listener (KIP-612), before their handshakes cost anything."""

import asyncio
import logging
from typing import cast

from ottla.cluster.limits.address_quotas import AddressQuotas
from ottla.cluster.limits.quota_buckets import TokenBucket
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.security.authentication.failure_budget import limited_address
from ottla.cluster.security.fair_shares import FairShares
from ottla.cluster.security.tls.tls_transport import client_host
from ottla.common.node_log import get_logger

log = get_logger("security")

UNLIMITED = 2**31 - 1
WAIT_S = 1.0
"""A connection that has waited this long is closed."""
RETRY_S = 0.05
WAITING_MAX = 512
"""Above it, the oldest waiting connection of the address with the most is closed."""


class ConnectionGate:
    """Delays the connections above the rate of their listener or of their address. Waiting addresses take turns."""

    def __init__(self, listener: str = "", rate: int = UNLIMITED) -> None:
        """`rate` is the listener's `max.connection.creation.rate`."""
        self.quotas: AddressQuotas | None = None
        """Set once the broker exists."""
        self._listener = listener
        self._rate = rate
        self._bucket = TokenBucket(rate, 0.0)
        self._waiting = FairShares[GatedConnection]()
        self._retry: asyncio.TimerHandle | None = None
        self._limited_log = RateLimitedLogger(log, LASTING_S)

    def gating(self, protocol: asyncio.BaseProtocol) -> asyncio.BaseProtocol:
        """Return the protocol for a new socket. `protocol` gets the socket when the limits allow it."""
        may_limit = self._rate != UNLIMITED or (self.quotas is not None and self.quotas.may_limit)
        return GatedConnection(self, protocol) if may_limit else protocol

    def connection_arrived(self, connection: GatedConnection) -> None:
        """Admit a connection now, or let it wait."""
        if not self._waiting.share_of(connection.address) and self._try_acquire(connection):
            connection.admit()
            return
        self._waiting.add_item(connection.address, connection)
        if self._waiting.total > WAITING_MAX:
            self._refuse(self._waiting.oldest_of_largest_share())
        if self._retry is None:
            self._retry = asyncio.get_running_loop().call_later(RETRY_S, self._admit_waiting)

    def connection_left(self, connection: GatedConnection) -> None:
        """Forget a connection that no longer waits."""
        self._waiting.discard_item(connection.address, connection)

    def abort_waiting(self) -> None:
        """Close all waiting connections: the listener stops."""
        for connection in self._waiting.all_items():
            self.connection_left(connection)
            connection.abort()

    def _try_acquire(self, connection: GatedConnection) -> bool:
        now_s = asyncio.get_running_loop().time()
        if not self._bucket.has_token(self._rate, now_s):
            return False
        if self.quotas is not None and not self.quotas.take_connection(connection.host):
            return False
        self._bucket.take_tokens(1, self._rate, now_s)
        return True

    def _admit_waiting(self) -> None:
        loop = asyncio.get_running_loop()
        over_quota = 0
        for _ in range(self._waiting.total):
            if over_quota >= self._waiting.owners or not self._bucket.has_token(self._rate, loop.time()):
                break
            connection = self._waiting.next_in_turn()
            if self._try_acquire(connection):
                over_quota = 0
                self.connection_left(connection)
                connection.admit()
            else:
                over_quota += 1
        for connection in self._waiting.all_items():
            if loop.time() - connection.arrived_s >= WAIT_S:
                self._refuse(connection)
        self._retry = loop.call_later(RETRY_S, self._admit_waiting) if self._waiting.total else None

    def _refuse(self, connection: GatedConnection) -> None:
        self.connection_left(connection)
        connection.abort()
        self._limited_log.write(
            logging.WARNING,
            "connection closed: too many new connections",
            listener=self._listener,
            peer=connection.host,
            hint="reuse connections, or raise connection_creation_rate or max.connection.creation.rate",
        )


class GatedConnection(asyncio.BufferedProtocol):
    """The protocol of a socket until it is admitted.

    uvloop ignores a pause in `connection_made`, so a waiting connection pauses after one byte and passes that on later.
    """

    def __init__(self, gate: ConnectionGate, protocol: asyncio.BaseProtocol) -> None:
        self._gate = gate
        self._protocol = protocol
        self._socket: asyncio.Transport
        self._first_byte = bytearray(1)
        self._has_byte = False
        self.host = self.address = ""
        self.arrived_s = asyncio.get_running_loop().time()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Ask for admission."""
        self._socket = cast("asyncio.Transport", transport)
        self.host = client_host(transport)
        self.address = limited_address(self.host)
        self._gate.connection_arrived(self)

    def get_buffer(self, _sizehint: int) -> bytearray:
        """Return the buffer for the first byte."""
        return self._first_byte

    def buffer_updated(self, nbytes: int) -> None:
        """Leave all other bytes in the socket."""
        if nbytes:
            self._has_byte = True
            self._socket.pause_reading()

    def connection_lost(self, _exc: Exception | None) -> None:
        """Stop waiting."""
        self._gate.connection_left(self)

    def admit(self) -> None:
        """Give the socket to the listener's protocol."""
        socket, protocol = self._socket, self._protocol
        if socket.is_closing():
            return
        # uvloop chooses how it reads for a protocol when it resumes.
        socket.pause_reading()
        socket.set_protocol(protocol)
        socket.resume_reading()
        protocol.connection_made(socket)
        if not self._has_byte or socket.is_closing():
            return
        if isinstance(protocol, asyncio.BufferedProtocol):
            memoryview(protocol.get_buffer(1))[0] = self._first_byte[0]
            protocol.buffer_updated(1)
        else:
            cast("asyncio.Protocol", protocol).data_received(bytes(self._first_byte))

    def abort(self) -> None:
        """Close the socket."""
        self._socket.abort()
