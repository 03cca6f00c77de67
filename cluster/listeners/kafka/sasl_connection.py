"""A connection to a Kafka listener that requires a login. Only a client that is logged in reaches the handlers."""

import asyncio
from collections.abc import Coroutine, Sequence
from typing import Any

from ottla.cluster.listeners.kafka.connection import ListenerContext
from ottla.cluster.listeners.kafka.request import encode_response, read
from ottla.cluster.listeners.kafka.response_slot import OrderedResponseSlot
from ottla.cluster.listeners.kafka.session_connection import SASL_KEYS, SessionConnection
from ottla.cluster.security.authentication.authenticator import Authenticator
from ottla.cluster.security.authentication.errors import (
    IllegalSaslStateError,
    InvalidTokenError,
    LoginFailedError,
    LoginUnavailableError,
)
from ottla.cluster.security.authentication.login import SaslExchange, SaslStep
from ottla.cluster.security.authentication.sasl_state import SaslPhase, SaslState
from ottla.cluster.security.fair_shares import FairShares
from ottla.common.node_log import get_logger
from ottla.records.buffer import Buffer
from ottla.wire.api_keys import ApiKey
from ottla.wire.errors import WireError
from ottla.wire.headers import RequestHeader
from ottla.wire.messages.sasl_authenticate import SaslAuthenticateRequest, SaslAuthenticateResponse
from ottla.wire.messages.sasl_handshake import SaslHandshakeRequest, SaslHandshakeResponse

log = get_logger("kafka")

QUEUED_BEFORE_LOGIN_MAX = 16
READ_BEFORE_LOGIN_BYTES = 1024
"""A full buffer could contain 50,000 frames, and splitting it would block the event loop."""
OVERSIZED_MESSAGE_MAX_BYTES = 2 << 20
"""A SASL message that is too long gets an error up to this size. Above it, the connection is only closed."""
FRAME_SETTING = "sasl.server.max.receive.size"
INVALID_TOKEN = b'{"status":"invalid_token"}'


class PendingLogins:
    """Bounds the connections of one listener that have not logged in. At the limit, the address with the most of them
    loses its oldest, so that it cannot keep others out.
    """

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._connections = FairShares[SaslConnection]()

    def add_pending(self, connection: SaslConnection) -> None:
        """Count a new connection."""
        if self._connections.total >= self._limit:
            self._connections.oldest_of_largest_share().abort_login("too many connections are logging in")
        self._connections.add_item(connection.host, connection)

    def discard_pending(self, connection: SaslConnection) -> None:
        """Stop counting a connection, if it is counted."""
        self._connections.discard_item(connection.host, connection)


class SaslConnection(SessionConnection):
    """Runs the logins of one connection, and closes it when one fails."""

    __slots__ = ("_deadline", "_exchange", "_pending", "_state", "_token_error")

    def __init__(self, listener: ListenerContext, authenticator: Authenticator, pending: PendingLogins) -> None:
        super().__init__(listener, authenticator)
        self._pending = pending
        self._state = SaslState(authenticator.settings.mechanisms)
        self._exchange: SaslExchange | None = None
        self._token_error: InvalidTokenError | None = None
        self._deadline: asyncio.TimerHandle | None = None
        self.frames.limit_frames(authenticator.settings.max_frame_bytes, FRAME_SETTING)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection, and limit the time for its login."""
        super().connection_made(transport)
        if not transport.is_closing():
            self._pending.add_pending(self)
            self._set_deadline()

    def connection_lost(self, exc: Exception | None) -> None:
        """Forget the login and the session."""
        self._state.phase = SaslPhase.ENDED
        self._end_login()
        super().connection_lost(exc)

    def get_buffer(self, _sizehint: int) -> memoryview:
        """Return the buffer for the next bytes; a short one before the login."""
        buffer = super().get_buffer(_sizehint)
        return buffer if self._state.principal else buffer[:READ_BEFORE_LOGIN_BYTES]

    def abort_login(self, reason: str) -> None:
        """Close a connection whose login is not complete."""
        if self._state.phase is not SaslPhase.ENDED:
            self.authenticator.report_failure(self.caller, self._state.mechanism, LoginFailedError(reason))
        self.abort()

    def refuse(self, reason: str) -> None:
        """Close the connection after an invalid frame. Before the first login, that counts as a failed one."""
        if self._state.principal:
            self._state.phase = SaslPhase.ENDED
            super().refuse(reason)
            return
        self._drop_queued_requests()
        if self._state.phase is not SaslPhase.ENDED:
            self._state.phase = SaslPhase.ENDED
            self.mute(self.authenticator.settings.login_timeout_ms / 1000)
            self._begin_step(self._fail(IllegalSaslStateError(reason)), ApiKey.SASL_HANDSHAKE)

    def abort(self) -> None:
        """End the login, too."""
        self._state.phase = SaslPhase.ENDED
        self._end_login()
        super().abort()

    def _is_idle(self) -> bool:
        """A login that has begun has its own deadline."""
        return self._deadline is None and super()._is_idle()

    def _set_deadline(self) -> None:
        if self._deadline is None:
            timeout_s = self.authenticator.settings.login_timeout_ms / 1000
            reason = f"the login was not complete after {timeout_s:g} s"
            self._deadline = asyncio.get_running_loop().call_later(timeout_s, self.abort_login, reason)

    def _end_login(self) -> None:
        self._pending.discard_pending(self)
        if self._deadline is not None:
            self._deadline.cancel()
        self._deadline = self._exchange = None

    def _process_requests(self) -> None:
        if not self._state.principal and self.queued_requests > QUEUED_BEFORE_LOGIN_MAX:
            self.refuse("too many requests before the login")
        super()._process_requests()

    def _dispatch_request(self, frame: memoryview) -> None:
        phase = self._state.phase
        if phase is SaslPhase.REQUESTS and frame[:2] not in SASL_KEYS:
            super()._dispatch_request(frame)
        elif phase is SaslPhase.RAW_MESSAGES:
            self._begin_step(self._raw_message(bytes(frame)), ApiKey.SASL_AUTHENTICATE)
        elif phase is not SaslPhase.ENDED:
            header = self.listener.dispatcher.header(frame)
            self._client(header)
            # A repeated poll would not pass through this method.
            self.idle_poll = None
            self._dispatch_login_request(header, frame)

    def _dispatch_login_request(self, header: RequestHeader, frame: memoryview) -> None:
        if len(frame) > self.authenticator.settings.max_frame_bytes:
            self._begin_step(self._refuse_long_request(header), ApiKey.SASL_AUTHENTICATE)
        elif header.api_key == ApiKey.SASL_HANDSHAKE:
            self._begin_step(self._handshake(header, frame), header.api_key)
        elif header.api_key == ApiKey.SASL_AUTHENTICATE:
            self._begin_step(self._authenticate(header, frame), header.api_key)
        elif header.api_key == ApiKey.API_VERSIONS and self._state.allows_api_versions():
            super()._dispatch_request(frame)
        else:
            reason = f"unexpected {ApiKey(header.api_key).name} request: log in with SASL first"
            self._begin_step(self._fail(IllegalSaslStateError(reason)), ApiKey.SASL_HANDSHAKE)

    def _begin_step(self, step: Coroutine[Any, Any, Sequence[Buffer]], api_key: int) -> None:
        self.listener.spawn(self._finish_step(step, self._begin_own_request(api_key)))

    async def _finish_step(self, step: Coroutine[Any, Any, Sequence[Buffer]], slot: OrderedResponseSlot) -> None:
        pieces: Sequence[Buffer] = ()
        try:
            pieces = await step
        except WireError as error:
            self.refuse(str(error))
        except LoginUnavailableError:
            # Clients give up after an error code of SASL, but they connect again after a closed connection.
            self.abort()
        except Exception:
            log.exception("login failed because of a bug")
            self.abort()
        self._end_own_request(slot, pieces, close=self._state.phase is SaslPhase.ENDED)

    async def _fail(self, error: LoginFailedError) -> Sequence[Buffer]:
        """Count, report and delay a failure that has no response."""
        try:
            async with self.authenticator.login_attempt(self.caller, self._state.mechanism):
                raise error
        except LoginFailedError:
            self._state.phase = SaslPhase.ENDED
        return ()

    async def _refuse_long_request(self, header: RequestHeader) -> Sequence[Buffer]:
        error = LoginFailedError(
            f"Authentication failed: the request has more than {self.authenticator.settings.max_frame_bytes} bytes: "
            f"use a shorter token, or raise {FRAME_SETTING}"
        )
        await self._fail(error)
        if header.api_key != ApiKey.SASL_AUTHENTICATE:
            return ()
        return [encode_response(SaslAuthenticateResponse(error_code=error.code, error_message=str(error)), header)]

    async def _handshake(self, header: RequestHeader, frame: memoryview) -> Sequence[Buffer]:
        request = await read(SaslHandshakeRequest, header, frame)
        code = 0
        try:
            self._state.begin_login(request.mechanism, header.api_version, self.listener.now_s())
        except LoginFailedError as error:
            code = error.code
            await self._fail(error)
        else:
            self._exchange = self.authenticator.new_exchange(request.mechanism)
            self._set_deadline()
            if self._state.phase is SaslPhase.AUTHENTICATE and not self._state.principal:
                max_bytes = self.authenticator.settings.max_frame_bytes
                self.frames.limit_frames(max_bytes, FRAME_SETTING, truncate_up_to=OVERSIZED_MESSAGE_MAX_BYTES)
        response = SaslHandshakeResponse(error_code=code, mechanisms=self.authenticator.settings.mechanisms)
        return [encode_response(response, header)]

    async def _authenticate(self, header: RequestHeader, frame: memoryview) -> Sequence[Buffer]:
        request = await read(SaslAuthenticateRequest, header, frame)
        try:
            reply, lifetime_ms = await self._evaluate(bytes(request.auth_bytes))
            response = SaslAuthenticateResponse(auth_bytes=reply, session_lifetime_ms=lifetime_ms)
        except LoginFailedError as error:
            self._state.phase = SaslPhase.ENDED
            response = SaslAuthenticateResponse(error_code=error.code, error_message=str(error))
        return [encode_response(response, header)]

    async def _raw_message(self, message: bytes) -> Sequence[Buffer]:
        """Answer a message after SaslHandshake version 0, which has no way to report an error."""
        try:
            reply, _ = await self._evaluate(message)
        except LoginFailedError:
            self._state.phase = SaslPhase.ENDED
            return ()
        return [reply]

    async def _evaluate(self, message: bytes) -> tuple[bytes, int]:
        """Return the reply to a SASL message, and the lifetime of the session. Raises LoginFailedError."""
        if self._token_error is not None:
            raise self._token_error
        state, authenticator = self._state, self.authenticator
        try:
            async with authenticator.login_attempt(self.caller, state.mechanism):
                step = await self._next_step(message)
        except InvalidTokenError as error:
            # The client must acknowledge this reply before it gets the error (RFC 7628, section 3.2.2).
            self._token_error = error.with_traceback(None)
            return INVALID_TOKEN, 0
        if step.login is None:
            return step.reply, 0
        self._set_principal(step.login.principal)
        self._end_login()
        self.frames.limit_frames(self.listener.max_request_bytes)
        authenticator.report_login(self.caller, state.mechanism)
        return step.reply, self._open_session(step.login, authenticator.settings.session_ms)

    async def _next_step(self, message: bytes) -> SaslStep:
        self._state.continue_login()
        assert self._exchange is not None
        step = await self._exchange.evaluate_message(message)
        if step.login is not None:
            self._state.complete_login(step.login)
        return step
