"""A gRPC connection that has logged in is closed if it floods the node with calls without a login, and only then."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock, patch

import grpc
import grpc.aio
import pytest

from ottla.cluster.grpc_transport.server_call import ServerCall
from ottla.cluster.listeners.grpc import logins
from ottla.cluster.listeners.grpc.logins import SecureLogins
from ottla.cluster.security.authentication.errors import LoginFailedError, LoginUnavailableError
from ottla.cluster.security.authentication.failure_budget import FailureBudget
from tests.cluster.security.authentication.logins_lab import basic
from tests.support.grpc_listeners import BOB, DESCRIBE, HEALTH, channel_to, serving, status_of, with_logins

UNKNOWN, BURST = "/no/such", 10


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    """Give the count of calls a clock that only the test moves."""
    clock = Mock(return_value=0.0)
    monkeypatch.setattr(logins, "real_time", Mock(perf_counter=clock))
    return clock


@asynccontextmanager
async def logged_in(certs):
    """Yield a listener that allows BURST calls without a login, and a connection on which bob has logged in."""
    security, lab = with_logins(certs)
    async with serving(security) as listener, channel_to(listener, certs.ca.read_bytes()) as channel:
        vars(listener._logins)["_calls_without_login"] = FailureBudget(1, BURST)
        assert await status_of(channel, DESCRIBE, BOB) == grpc.StatusCode.OK
        yield listener, channel, lab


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
async def test_a_flood_without_a_login_closes_only_its_connection(certs, path, header, code):
    async with logged_in(certs) as (listener, channel, lab), channel_to(listener, certs.ca.read_bytes()) as other:
        (flooding,) = listener.server.connections
        lab.set_users(anna="anna-secret")
        assert await status_of(other, DESCRIBE, basic("anna", "anna-secret")) == grpc.StatusCode.OK
        others = set(listener.server.connections) - {flooding}
        assert set(await asyncio.gather(*(status_of(channel, path, header) for _ in range(BURST)))) == {code}
        assert flooding in listener.server.connections
        assert await status_of(channel, path, header) == grpc.StatusCode.UNAVAILABLE
        assert flooding not in listener.server.connections
        assert others <= set(listener.server.connections)


async def test_calls_with_a_login_neither_count_nor_excuse_the_others(certs):
    async with logged_in(certs) as (listener, channel, _):
        (connection,) = listener.server.connections
        for _ in range(BURST):
            assert await status_of(channel, HEALTH) == grpc.StatusCode.OK
            assert await status_of(channel, DESCRIBE, BOB) == grpc.StatusCode.OK
            assert await status_of(channel, UNKNOWN, BOB) == grpc.StatusCode.UNIMPLEMENTED
        assert connection in listener.server.connections
        assert await status_of(channel, HEALTH) == grpc.StatusCode.UNAVAILABLE


def test_frequent_health_checks_and_expired_tokens_leave_a_connection_alone(clock):
    checks, disconnect = SecureLogins("GRPC", Mock()), Mock()
    connection = SimpleNamespace(name="a", http2=SimpleNamespace(failure=""), server=Mock(disconnect=disconnect))
    call = SimpleNamespace(connection=connection)
    for second in range(300):
        clock.return_value = second
        health_checks, expired_calls = 100, 0 if second % 60 else 800
        for _ in range(health_checks + expired_calls):
            checks.count_call_without_login(call)
    disconnect.assert_not_called()
    for _ in range(1100):
        checks.count_call_without_login(call)
    disconnect.assert_called()


@pytest.mark.parametrize(
    "error", [LoginFailedError("expired"), LoginUnavailableError("busy"), asyncio.CancelledError()]
)
async def test_a_call_counts_however_its_login_ends(error: BaseException) -> None:
    """A client could otherwise reset each call while its refusal is delayed."""
    security = Mock(authenticator=Mock(check_header=AsyncMock(side_effect=error)))
    call = Mock(ServerCall, connection=Mock(is_stranger=False), header=lambda _: "Bearer old")
    with patch.object(SecureLogins, "count_call_without_login") as count_call, pytest.raises(type(error)):
        await SecureLogins("GRPC", security).log_in_call("Publish", call)
    count_call.assert_called_once_with(call)
