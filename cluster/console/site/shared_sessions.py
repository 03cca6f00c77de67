"""Makes a session valid on every node, also after the node that has issued it has died.

Sessions are only in memory. A node tells all others of a login and a logout. While a session is used, the node also
compares it with the others now and then, so that a node that has restarted or was unreachable catches up.
"""

import asyncio
from contextlib import suppress

import msgspec

from ottla.cluster.console.site.session_table import ConsoleSession, SessionTable
from ottla.cluster.peers.network import PeerGoneError, TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.cluster.security.authentication.errors import LoginUnavailableError
from ottla.cluster.security.authentication.failure_budget import FailureBudget, limited_address
from ottla.common.clock import Clock
from ottla.kraft.metadata_cache import Metadata

COMPARE_EVERY_S = 10.0
COMPARE_TIMEOUT_S = 0.3
CHANGE_TIMEOUT_S = 1.0
UNKNOWN_PER_S = 5
"""How often one address may make this node ask the others for a session that nobody knows."""


class SessionExchange(msgspec.Struct, frozen=True):
    """The request and the reply between two nodes."""

    session_id: str
    session: ConsoleSession | None
    """None if the sender does not know the session."""


EXCHANGE_SESSION: RpcMethod[SessionExchange, SessionExchange] = RpcMethod(
    "ExchangeConsoleSession", SessionExchange, SessionExchange, TrafficClass.CLIENTS
)


class SharedSessions:
    """Owns this node's sessions and exchanges them with the other nodes."""

    def __init__(self, rpc: PeerRpc, metadata: Metadata, clock: Clock) -> None:
        self._node_id = rpc.node_id
        self._metadata = metadata
        self._clock = clock
        self._table = SessionTable()
        self._unknown = FailureBudget(UNKNOWN_PER_S)
        self._exchanges = rpc.register(EXCHANGE_SESSION, self)

    async def handle_rpc(self, request: SessionExchange, /) -> SessionExchange:
        """Take note of what another node knows of a session, and reply with what this node knows."""
        if request.session is not None:
            self._table.merge_session(request.session)
        return SessionExchange(request.session_id, self.known_session(request.session_id))

    def known_session(self, session_id: str) -> ConsoleSession | None:
        """Return a session without asking other nodes. It may have ended or expired."""
        known = self._table.find_session(session_id)
        return known and known.session

    async def publish_session(self, session: ConsoleSession) -> None:
        """Store a new or changed session here, and on all nodes that answer."""
        self._table.merge_session(session, self._clock.now_s())
        await self._exchange(session.session_id, CHANGE_TIMEOUT_S)

    async def look_up_session(self, session_id: str, client_host: str) -> ConsoleSession | None:
        """Return a session, which may have ended or expired. Raises LoginUnavailableError."""
        known, now_s = self._table.find_session(session_id), self._clock.now_s()
        if known is None:
            address = limited_address(client_host)
            if self._unknown.wait_s(address, now_s):
                raise LoginUnavailableError(f"{client_host} has sent too many unknown sessions: try again")
            self._unknown.count_failure(address, now_s)
            await self._exchange(session_id, CHANGE_TIMEOUT_S)
        elif now_s - known.compared_s >= COMPARE_EVERY_S and not known.session.has_ended:
            self._table.merge_session(known.session, now_s)
            await self._exchange(session_id, COMPARE_TIMEOUT_S)
        return self.known_session(session_id)

    async def _exchange(self, session_id: str, timeout_s: float) -> None:
        request = SessionExchange(session_id, self.known_session(session_id))
        others = [broker for broker in self._metadata.image.brokers.values() if broker.node_id != self._node_id]
        await asyncio.gather(
            *(
                self._ask(broker.node_id, request, COMPARE_TIMEOUT_S if broker.fenced else timeout_s)
                for broker in others
            )
        )

    async def _ask(self, node_id: int, request: SessionExchange, timeout_s: float) -> None:
        # A node that is down, or that runs an older release, catches up when the session is next used.
        with suppress(PeerGoneError):
            reply = await self._exchanges.call(node_id, request, timeout_s)
            if reply.session is not None:
                self._table.merge_session(reply.session)
