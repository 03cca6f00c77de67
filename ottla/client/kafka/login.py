"""Connects to a Kafka listener with the TLS and the login of a client's configuration."""

import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager

from ottla.client.errors import AuthenticationError, TlsError
from ottla.client.kafka.connection import BrokerConnection, TlsAlertError, connect
from ottla.client.kafka.scram import log_in_with_scram
from ottla.client.security.client_config import default_config
from ottla.client.security.credentials import ClientCredentials
from ottla.client.security.tls_diagnosis import handshake_problem, needs_tls
from ottla.wire.messages.sasl_authenticate import SaslAuthenticateRequest, SaslAuthenticateResponse
from ottla.wire.messages.sasl_handshake import SaslHandshakeRequest, SaslHandshakeResponse

VERSION = 1


@asynccontextmanager
async def logged_in(address: str) -> AsyncIterator[BrokerConnection]:
    """Keep a connection open for a block, with the default client configuration if there is one.

    Raises OSError, TlsError, AuthenticationError, ClientConfigError, and the errors of `BrokerConnection.call`.
    """
    credentials = _default_credentials(address)
    with _tls_errors(address, credentials), closing(await _open(address, credentials)) as connection:
        yield connection


async def connect_and_log_in(address: str) -> BrokerConnection:
    """Open a connection that the caller closes. Otherwise the same as `logged_in`."""
    credentials = _default_credentials(address)
    with _tls_errors(address, credentials):
        return await _open(address, credentials)


def _default_credentials(address: str) -> ClientCredentials | None:
    config = default_config([address])
    return config.credentials() if config else None


@contextmanager
def _tls_errors(address: str, credentials: ClientCredentials | None) -> Iterator[None]:
    try:
        yield
    except TlsAlertError:
        raise TlsError(needs_tls(address)) from None
    except ssl.SSLError as error:
        if credentials is not None and (problem := handshake_problem(address, error, credentials)):
            raise TlsError(problem) from None
        raise


async def _open(address: str, credentials: ClientCredentials | None) -> BrokerConnection:
    with ExitStack() as on_failure:
        connection = on_failure.enter_context(closing(await _connect(address, credentials)))
        if credentials is not None and credentials.logs_in:
            await _log_in(connection, address, credentials)
        on_failure.pop_all()
    return connection


async def _connect(address: str, credentials: ClientCredentials | None) -> BrokerConnection:
    if credentials is None:
        return await connect(address)
    credentials.check_address(address)
    try:
        return await connect(address, credentials.ssl_context())
    except ConnectionResetError:
        # This is not a TlsError, because a node that stops does the same, and the next address may work.
        raise ConnectionAbortedError(
            "the connection was closed during the handshake; if the listener does not use TLS, set "
            "security.protocol=PLAINTEXT"
        ) from None


async def _log_in(connection: BrokerConnection, address: str, credentials: ClientCredentials) -> None:
    mechanism = credentials.mechanism
    offer = await connection.call(SaslHandshakeRequest(mechanism=mechanism), SaslHandshakeResponse, VERSION)
    if offer.error_code:
        offered = ", ".join(offer.mechanisms) or "none"
        raise AuthenticationError(address, f"sasl.mechanism is {mechanism}, but the listener offers {offered}")

    async def exchange(message: str) -> str:
        request = SaslAuthenticateRequest(auth_bytes=message.encode())
        response = await connection.call(request, SaslAuthenticateResponse, VERSION)
        if response.error_code:
            raise AuthenticationError(address, response.error_message or "no reason given")
        return bytes(response.auth_bytes).decode(errors="replace")

    if mechanism == "PLAIN":
        await exchange(f"\0{credentials.user}\0{credentials.password.reveal()}")
    elif mechanism == "OAUTHBEARER":
        # An answer with content is a refusal (RFC 7628, 3.2.2).
        if await exchange(f"n,,\x01auth=Bearer {credentials.token.reveal()}\x01\x01"):
            raise AuthenticationError(address, "the token is invalid")
    else:
        await log_in_with_scram(address, mechanism, credentials.user, credentials.password.reveal(), exchange)
