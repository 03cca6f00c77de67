"""A gRPC connection that has logged in is closed if it floods the node with calls without a login, and only then."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any
from unittest.mock import AsyncMock, Mock

import grpc
import grpc.aio
import pytest

from ottla.certificates.certificate_folder import CertificateFolder
from ottla.cluster.grpc_server import burst_server, grpc_proxy
from ottla.cluster.grpc_server.grpc_proxy import GrpcProxy
from ottla.cluster.listeners.grpc.logins import SecureLogins
from ottla.cluster.listeners.grpc.server import ServerFactory
from ottla.cluster.security.authentication.errors import LoginFailedError, LoginUnavailableError
from tests.cluster.security.authentication.logins_lab import LoginsLab, basic
from tests.cluster.security.tls.test_grpc_proxy import channel_to, proxying, serving
from tests.support.grpc_servers import BOTH_SERVERS, SERVERS
from tests.support.listeners import without_tls
from tests.support.timeouts import LIMIT_S
from tests.support.tls_listeners import secured

DESCRIBE, HEALTH, UNKNOWN = "/ottla.v1.AdminService/DescribeCluster", "/grpc.health.v1.Health/Check", "/no/such"
BOB, BURST = basic("bob", "bob-secret"), 10


def stop_time(monkeypatch: pytest.MonkeyPatch, proxy: GrpcProxy) -> Mock:
    """Give the proxy's count of calls a clock that only the test moves."""
    clock = Mock(return_value=0.0)
    monkeypatch.setattr(proxy, "_now_s", clock)
    return clock


async def status_of(channel: grpc.aio.Channel, path: str, header: str = "") -> grpc.StatusCode:
    call: Any = channel.unary_unary(path)
    code: grpc.StatusCode = await call(b"", metadata=[("authorization", header)] if header else []).code()
    return code


@asynccontextmanager
async def logged_in(
    new_server: ServerFactory, certs: CertificateFolder, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[tuple[GrpcProxy, grpc.aio.Channel, LoginsLab]]:
    """Yield a listener that allows BURST calls without a login, and a connection on which bob has logged in."""
    monkeypatch.setattr(grpc_proxy, "CALLS_WITHOUT_LOGIN_PER_S", 1)
    monkeypatch.setattr(grpc_proxy, "CALLS_WITHOUT_LOGIN_BURST", BURST)
    security = secured(certs, "GRPC", "listener.security.protocol.map=GRPC:SASL_SSL")
    security.sasl = security.sasl._replace(login_timeout_ms=int(2000 * LIMIT_S))
    lab = LoginsLab(security.sasl)
    security.authenticator = lab.authenticator
    async with serving(new_server, security) as proxy, channel_to(proxy, certs.ca.read_bytes()) as channel:
        stop_time(monkeypatch, proxy)
        assert await status_of(channel, DESCRIBE, BOB) == grpc.StatusCode.OK
        yield proxy, channel, lab


@BOTH_SERVERS
@pytest.mark.parametrize(
    ("path", "header", "code"),
    [
        (DESCRIBE, "", grpc.StatusCode.UNAUTHENTICATED),
        (DESCRIBE, BOB, grpc.StatusCode.UNAUTHENTICATED),
        (HEALTH, "", grpc.StatusCode.OK),
        (UNKNOWN, "", grpc.StatusCode.UNIMPLEMENTED),
    ],
    ids=["no header", "deleted user", "health check", "unknown method"],
)
async def test_a_flood_without_a_login_closes_only_its_connection(
    new_server: ServerFactory,
    certs: CertificateFolder,
    monkeypatch: pytest.MonkeyPatch,
    path: str,
    header: str,
    code: grpc.StatusCode,
) -> None:
    async with (
        logged_in(new_server, certs, monkeypatch) as (proxy, channel, lab),
        channel_to(proxy, certs.ca.read_bytes()) as other,
    ):
        (flooding,) = proxy._connections
        lab.set_users(anna="anna-secret")
        assert await status_of(other, DESCRIBE, basic("anna", "anna-secret")) == grpc.StatusCode.OK
        others = set(proxy._connections) - {flooding}
        assert set(await asyncio.gather(*(status_of(channel, path, header) for _ in range(BURST)))) == {code}
        assert flooding in proxy._connections
        assert await status_of(channel, path, header) == grpc.StatusCode.UNAVAILABLE
        assert flooding not in proxy._connections
        assert others <= set(proxy._connections)


@BOTH_SERVERS
async def test_calls_with_a_login_neither_count_nor_excuse_the_others(
    new_server: ServerFactory, certs: CertificateFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with logged_in(new_server, certs, monkeypatch) as (proxy, channel, _):
        (name,) = proxy._connections
        for _ in range(BURST):
            assert await status_of(channel, HEALTH) == grpc.StatusCode.OK
            assert await status_of(channel, DESCRIBE, BOB) == grpc.StatusCode.OK
            assert await status_of(channel, UNKNOWN, BOB) == grpc.StatusCode.UNIMPLEMENTED
        assert name in proxy._connections
        assert await status_of(channel, HEALTH) == grpc.StatusCode.UNAVAILABLE


async def test_frequent_health_checks_and_expired_tokens_leave_a_connection_alone(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with proxying(without_tls(), None, 2 * LIMIT_S) as (proxy, _, _):
        (connection,) = proxy._connections.values()
        proxy.note_login(connection)
        clock = stop_time(monkeypatch, proxy)
        for second in range(300):
            clock.return_value = second
            health_checks, expired_calls = 100, 0 if second % 60 else 800
            for _ in range(health_checks + expired_calls):
                proxy.count_call_without_login(connection)
        assert proxy._connections
        assert connection._held is None
        assert connection._client.is_reading()
        for _ in range(1100):
            proxy.count_call_without_login(connection)
        assert not proxy._connections


@pytest.mark.parametrize(
    "error", [LoginFailedError("expired"), LoginUnavailableError("busy"), asyncio.CancelledError()]
)
async def test_a_call_counts_however_its_login_ends(error: BaseException) -> None:
    """A client could otherwise reset each call while its refusal is delayed."""
    proxy, security = Mock(), Mock(authenticator=Mock(check_header=AsyncMock(side_effect=error)))
    context = Mock(invocation_metadata=lambda: [("authorization", "Bearer old")])
    with pytest.raises(type(error)):
        await SecureLogins("GRPC", security, proxy).log_in_call("Publish", context)
    proxy.count_call_without_login.assert_called_once()


async def test_the_server_does_not_remember_every_unknown_method(
    certs: CertificateFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(burst_server, "KNOWN_PATHS_MAX", 3)
    servers: list[Any] = []

    def new_server(options: Any) -> Any:
        servers.append(SERVERS["burst"](options=options))
        return servers[0]

    async with logged_in(new_server, certs, monkeypatch) as (_, channel, _):
        for number in range(10):
            assert await status_of(channel, f"{UNKNOWN}{number}", BOB) == grpc.StatusCode.UNIMPLEMENTED
            assert len(servers[0]._methods) <= 3
