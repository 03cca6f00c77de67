"""A Kafka connection that a login or a client certificate admits for a limited time."""

import asyncio
from typing import Final

from ottla.cluster.listeners.kafka.connection import KafkaConnection, ListenerContext
from ottla.cluster.security.authentication.authenticator import Authenticator
from ottla.cluster.security.authentication.login import Login
from ottla.cluster.security.authentication.sessions import EXPIRED
from ottla.wire.api_keys import ApiKey

SASL_KEYS = (ApiKey.SASL_HANDSHAKE.to_bytes(2), ApiKey.SASL_AUTHENTICATE.to_bytes(2))
IDLE_AFTER_EXPIRY_S = 1.0
"""How long a client has to begin a new login after its last response."""


class SessionConnection(KafkaConnection):
    """Ends a connection with its session.

    After the expiry it answers the requests that have begun, because a producer would send unacknowledged records
    again. Then the next request closes the connection, unless it begins a new login (KIP-368).
    """

    __slots__ = ("_idle_check", "authenticator")

    def __init__(self, listener: ListenerContext, authenticator: Authenticator) -> None:
        super().__init__(listener)
        self.authenticator: Final = authenticator
        self._idle_check: asyncio.TimerHandle | None = None
        """Set from the expiry until the next login."""

    @property
    def session_expired(self) -> bool:
        """Whether the session has expired and no new one has begun."""
        return self._idle_check is not None

    def connection_lost(self, exc: Exception | None) -> None:
        """Forget the session."""
        self.authenticator.sessions.forget_session(self)
        if self._idle_check is not None:
            self._idle_check.cancel()
        super().connection_lost(exc)

    def expire_session(self) -> None:
        """Begin no more requests, and close the connection once it is idle."""
        self._close_if_idle(was_idle=False)

    def end_session(self, reason: str) -> None:
        """Close the connection at once: not even a waiting Fetch may be answered."""
        self.authenticator.report_ended_session(self.caller, reason)
        self.abort()

    def _open_session(self, login: Login, max_lifetime_ms: int = 0) -> int:
        if self._idle_check is not None:
            self._idle_check.cancel()
            self._idle_check = None
        return self.authenticator.sessions.open_session(self, login, max_lifetime_ms)

    def _is_idle(self) -> bool:
        return not self.working

    def _close_if_idle(self, was_idle: bool) -> None:
        is_idle = self._is_idle()
        if was_idle and is_idle:
            self._close_expired()
        else:
            self._idle_check = asyncio.get_running_loop().call_later(IDLE_AFTER_EXPIRY_S, self._close_if_idle, is_idle)

    def _close_expired(self) -> None:
        if not self.is_closing:
            self.authenticator.report_ended_session(self.caller, EXPIRED)
            self.close()

    def _is_barrier(self, frame: memoryview) -> bool:
        """A request that may close the connection waits for the responses to all earlier ones."""
        return self.session_expired or frame[:2] in SASL_KEYS

    def _dispatch_request(self, frame: memoryview) -> None:
        if self.session_expired:
            self._close_expired()
        else:
            super()._dispatch_request(frame)

    def _repeat_idle_poll(self, frame: memoryview) -> bool:
        return not self.session_expired and super()._repeat_idle_poll(frame)
