"""The limits on failed logins and the ends of sessions, in virtual time."""

import asyncio
from base64 import urlsafe_b64encode
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import pytest

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.security.authentication.errors import LoginFailedError, LoginUnavailableError
from ottla.cluster.security.authentication.failure_budget import limited_address
from ottla.cluster.security.authentication.login import Login
from ottla.cluster.security.authentication.sessions import OpenSessions
from ottla.cluster.security.authentication.settings import SaslSettings, TokenSettings
from ottla.cluster.security.authentication.token_verifier import TokenVerifier
from ottla.cluster.settings.node_config import load
from ottla.cluster.settings.sasl_mechanisms import sasl_settings
from ottla.cluster.settings.security_protocols import SecurityProtocol
from ottla.common.clock import wall_ms
from tests.cluster.security.authentication.logins_lab import LoginsLab, WallLoopClock
from tests.cluster.security.authentication.provider import AUDIENCE, ISSUER, write_key_set
from tests.support.callers import ANYBODY


async def attempt_s(lab: LoginsLab, host: str, *, fails: bool) -> float:
    """Return how long a login takes whose check takes 3 ms."""
    now = asyncio.get_running_loop().time
    began_s = now()
    with suppress(LoginFailedError):
        async with lab.authenticator.login_attempt(ANYBODY._replace(host=host), "PLAIN"):
            await asyncio.sleep(0.003)
            if fails:
                raise LoginFailedError("wrong")
    return now() - began_s


@pytest.mark.virtual_time
async def test_a_failure_is_answered_after_the_delay_however_long_its_check_took() -> None:
    lab = LoginsLab(SaslSettings(("PLAIN",)))
    assert await attempt_s(lab, "10.0.0.1", fails=True) == pytest.approx(0.1)
    assert await attempt_s(lab, "10.0.0.1", fails=False) == pytest.approx(0.003)


@pytest.mark.virtual_time
async def test_parallel_guessing_is_limited_and_other_addresses_are_not() -> None:
    lab, guesses, refusals = LoginsLab(SaslSettings(("PLAIN",))), 0, 0

    async def guess() -> None:
        nonlocal guesses, refusals
        while True:
            try:
                await attempt_s(lab, "10.0.0.1", fails=True)
                guesses += 1
            except LoginUnavailableError:
                refusals += 1
                await asyncio.sleep(0.5)

    async with asyncio.TaskGroup() as tasks:
        guessing = [tasks.create_task(guess()) for _ in range(300)]
        await asyncio.sleep(20)
        assert await attempt_s(lab, "10.0.0.2", fails=False) == pytest.approx(0.003)
        assert 400 < guesses <= 100 + 20 * 20 + 1
        assert refusals
        for task in guessing:
            task.cancel()
    assert await attempt_s(lab, "10.0.0.1", fails=False) < 0.2


def test_an_ipv6_network_counts_as_one_address() -> None:
    assert limited_address("2001:db8::1") == limited_address("2001:db8::2:1") != limited_address("2001:db8:0:1::1")
    assert limited_address("10.0.0.1") != limited_address("10.0.0.2")


@pytest.mark.virtual_time
async def test_a_session_ends_with_its_credential_its_limit_or_its_user() -> None:
    sessions, token = OpenSessions(WallLoopClock()), Login("User:anna", expires_ms=wall_ms() + 5000)
    by_token, by_limit, renewed, deleted, kept, closed = holders = [Mock() for _ in range(6)]
    assert sessions.open_session(by_token, token, 9000) == 5000
    assert sessions.open_session(by_limit, token, 1000) == 1000
    sessions.open_session(renewed, token)
    sessions.open_session(closed, token)
    assert sessions.open_session(deleted, Login.of_user("anna")) == 0
    sessions.open_session(kept, Login.of_user("bob"))
    await asyncio.sleep(4.9)
    sessions.open_session(renewed, token._replace(expires_ms=wall_ms() + 5000))
    sessions.forget_session(closed)
    sessions.users_changed({"anna": {}, "bob": {}}, {"bob": {}})
    assert [each.expire_session.call_count for each in holders] == [0, 1, 0, 0, 0, 0]
    await asyncio.sleep(0.2)
    assert [each.expire_session.call_count for each in holders] == [1, 1, 0, 0, 0, 0]
    assert [each.end_session.call_count for each in holders] == [0, 0, 0, 1, 0, 0]


def test_plain_is_enabled_by_default_only_with_tls() -> None:
    config = load(None, {}, [])
    assert sasl_settings("KAFKA", config, SecurityProtocol.SASL_SSL) == (
        SaslSettings(("SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"))
    )
    assert "PLAIN" not in sasl_settings("KAFKA", config, SecurityProtocol.SASL_PLAINTEXT).mechanisms


TOKENS = ["sasl.oauthbearer.expected.issuer=i", "sasl.oauthbearer.expected.audience=a"]
JWKS = "sasl.oauthbearer.jwks.endpoint.url"


@pytest.mark.parametrize(
    ("settings", "said"),
    [
        (["sasl.enabled.mechanisms=PLAIN,GSSAPI"], "GSSAPI is unknown"),
        (["sasl.enabled.mechanisms=OAUTHBEARER"], f"needs {JWKS}"),
        ([f"{JWKS}=https://id.example", TOKENS[0]], "needs sasl.oauthbearer.expected.audience"),
        ([f"{JWKS}=https://id.example", TOKENS[1]], "needs sasl.oauthbearer.expected.issuer"),
        ([f"{JWKS}=http://id.example", *TOKENS], "must be https"),
        ([f"{JWKS}=https://me:canary@id.example", *TOKENS], "must be https"),
    ],
)
def test_invalid_settings_are_named(settings: list[str], said: str) -> None:
    with pytest.raises(ConfigurationError, match=f"listener KAFKA: .*{said}") as raised:
        sasl_settings("KAFKA", load(None, {}, settings), SecurityProtocol.SASL_SSL)
    assert "canary" not in str(raised.value)


@pytest.mark.virtual_time
async def test_a_burst_of_guesses_does_not_keep_its_places_in_the_queue() -> None:
    lab, now = LoginsLab(SaslSettings(("PLAIN",))), asyncio.get_running_loop().time
    began_s = now()
    guesses = [attempt_s(lab, "10.0.0.1", fails=True) for _ in range(256)]
    ends = await asyncio.gather(*guesses, return_exceptions=True)
    assert {type(each) for each in ends} == {float, LoginUnavailableError}
    assert now() - began_s < 2


async def test_unknown_key_ids_do_not_make_other_connections_log_in_again(tmp_path: Path) -> None:
    file = tmp_path / "jwks.json"
    settings = TokenSettings(write_key_set(file, "ec"), ISSUER, (AUDIENCE,), backoff_ms=0)
    verifier, versions = TokenVerifier(settings, WallLoopClock()), []
    unknown = urlsafe_b64encode(b'{"alg":"ES256","kid":"none"}').decode() + ".."
    for _ in range(2):
        with pytest.raises(LoginFailedError):
            await verifier.verify_token(unknown)
        versions.append(verifier.version)
        file.write_text('{"keys": []}', encoding="utf-8")
    assert versions == [0, 1]


@pytest.mark.virtual_time
async def test_addresses_that_fill_the_queue_leave_room_for_another() -> None:
    """A node whose checks are slow has such a queue for good: no address fails often enough to be slowed down."""

    lab, checks_end = LoginsLab(SaslSettings(("PLAIN",))), asyncio.Event()

    async def wait_for_a_check(host: str) -> None:
        with suppress(LoginUnavailableError):
            async with lab.authenticator.login_attempt(ANYBODY._replace(host=host), "PLAIN"):
                await checks_end.wait()

    async with asyncio.TaskGroup() as tasks:
        for number in range(2000):
            tasks.create_task(wait_for_a_check(f"10.0.1.{number % 20}"))
        await asyncio.sleep(1)
        assert await attempt_s(lab, "10.0.0.2", fails=False) == pytest.approx(0.003)
        checks_end.set()
