"""SASL on a Kafka listener: invalid input before the login, re-authentication, and the end of sessions."""

import asyncio
import random
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.listeners.kafka.server import KafkaLimits
from ottla.cluster.security.authentication.settings import TokenSettings
from ottla.common.clock import wall_ms
from ottla.errors import ErrorCode
from ottla.records.buffer import Buffer
from ottla.wire.api_keys import ApiKey
from ottla.wire.api_versions import MESSAGES
from ottla.wire.codec import decode, encode
from ottla.wire.frames import FrameAssembler
from ottla.wire.headers import RequestHeader
from ottla.wire.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
from ottla.wire.messages.sasl_authenticate import SaslAuthenticateRequest, SaslAuthenticateResponse
from ottla.wire.messages.sasl_handshake import SaslHandshakeRequest, SaslHandshakeResponse
from tests.cluster.security.authentication.provider import AUDIENCE, ISSUER, token, write_key_set
from tests.support.kafka_connection import LENGTH, framed, heartbeat
from tests.support.sasl import ANNA, QUICK, sasl_lab


@pytest.mark.needs("loopback-addresses")
async def test_no_request_reaches_a_handler_before_the_login() -> None:
    async with sasl_lab() as lab:
        reached: list[int] = []

        async def serve(_client: Client, header: RequestHeader, *_: object) -> Sequence[Buffer]:
            reached.append(header.api_key)
            return [b"served"]

        lab.dispatcher.serve = serve
        free = {ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE, ApiKey.API_VERSIONS}
        for key in sorted(MESSAGES.keys() - free):
            for after_handshake in (False, True):
                wire = await lab.connect(f"127.0.1.{key + 1}")
                if after_handshake:
                    await wire.handshake()
                wire.writer.write(framed(key, MESSAGES[key][0], 1, bytes(64), flexible=True))
                assert await wire.reader.read(1) == b"", ApiKey(key).name
        assert (reached, lab.handlers.handle_produce.called) == ([], False)
        assert lab.node.audit.counters.events["login_failed"] == 2 * (len(MESSAGES) - len(free))


async def test_invalid_steps_get_kafkas_error_and_a_closed_connection() -> None:
    async with sasl_lab() as lab:
        unknown, early, twice, wrong, versions = wires = [await lab.connect() for _ in range(5)]
        offer = await unknown.call(SaslHandshakeRequest(mechanism="GSSAPI"), SaslHandshakeResponse)
        assert (offer.error_code, offer.mechanisms) == (ErrorCode.UNSUPPORTED_SASL_MECHANISM, QUICK.mechanisms)
        assert (await early.send(ANNA)).error_code == ErrorCode.ILLEGAL_SASL_STATE
        assert [await twice.handshake(), await twice.handshake()] == [0, ErrorCode.ILLEGAL_SASL_STATE]
        await wrong.handshake()
        guess = bytes(encode(SaslAuthenticateRequest(auth_bytes=b"\0anna\0wrong"), 1, False))
        right = bytes(encode(SaslAuthenticateRequest(auth_bytes=ANNA), 1, False))
        wrong.writer.write(b"".join(framed(36, 1, 1, it, flexible=False) for it in (guess, right)) + heartbeat(2))
        refusal = decode(SaslAuthenticateResponse, 1, False, memoryview(await wrong.frame())[4:])
        assert refusal.error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
        for _ in range(4):
            await versions.call(ApiVersionsRequest(), ApiVersionsResponse)
        versions.writer.write(framed(18, 0, 1, b"", flexible=False))
        assert [await each.rest() for each in wires] == [b""] * 5
        assert lab.served == []


async def test_invalid_frames_are_closed_after_the_delay() -> None:
    async with sasl_lab(QUICK._replace(failure_delay_ms=50)) as lab:
        rng, now = random.Random(1), asyncio.get_running_loop().time

        async def closes_s(data: bytes) -> float:
            wire, began_s = await lab.connect(), now()
            wire.writer.write(data)
            assert await wire.rest() == b""
            return now() - began_s

        invalid = [
            LENGTH.pack(QUICK.max_frame_bytes + 1),
            LENGTH.pack(-1),
            b"GET / HTTP/1.1\r\n\r\n",
            framed(17, 9, 1, b"", flexible=False),
            framed(17, 1, 1, b"\x7f", flexible=False),
            framed(18, 3, 1, b"\x7f", flexible=True),
            framed(18, 0, 1, b"", flexible=False) * 1000,
            *(LENGTH.pack(40) + rng.randbytes(40) for _ in range(20)),
        ]
        assert min(await asyncio.gather(*map(closes_s, invalid))) >= 0.045
        assert "sasl.server.max.receive.size" in str(await lab.audited())


@pytest.mark.parametrize("size", [QUICK.max_frame_bytes, 500_000])
@pytest.mark.parametrize("is_logged_in", [False, True])
async def test_a_sasl_message_that_is_too_long_gets_an_error_that_names_the_setting(
    size: int, is_logged_in: bool
) -> None:
    async with sasl_lab() as lab:
        wire = await lab.connect()
        if is_logged_in:
            await wire.log_in()
        refusal = await wire.log_in(bytes(size))
        assert refusal.error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
        assert "32768 bytes" in (refusal.error_message or "")
        assert "sasl.server.max.receive.size" in (refusal.error_message or "")
        assert await wire.rest() == b""


async def test_requests_may_be_large_after_the_login() -> None:
    async with sasl_lab(QUICK._replace(max_frame_bytes=1024)) as lab:
        wire = await lab.connect()
        assert (await wire.log_in()).session_lifetime_ms == 0
        await wire.work("g" * 30_000)
        assert lab.served == ["User:anna"]


async def test_a_login_has_a_time_limit() -> None:
    async with sasl_lab(QUICK._replace(login_timeout_ms=20)) as lab:
        assert await (await lab.connect()).rest() == b""
        assert [each["detail"] for each in await lab.audited()] == ["the login was not complete after 0.02 s"]


@pytest.mark.needs("loopback-addresses")
async def test_silent_connections_of_one_address_do_not_keep_others_out() -> None:
    async with sasl_lab(limits=KafkaLimits(max_queued_bytes=8 * QUICK.max_frame_bytes)) as lab:
        slow = await lab.connect("127.0.0.2")
        flood = [await lab.connect() for _ in range(10)]
        assert [await each.rest() for each in flood[:7]] == [b""] * 7
        assert (await slow.log_in()).error_code == 0


@pytest.mark.parametrize("client", ["idle", "busy", "version 0"])
async def test_an_expired_session_is_closed(client: str) -> None:
    """KAFKA-9190, KAFKA-9241."""

    async with sasl_lab(QUICK._replace(session_ms=50)) as lab:
        wire = await lab.connect()
        if client == "version 0":
            await wire.handshake(version=0)
            wire.writer.write(LENGTH.pack(len(ANNA)) + ANNA)
            assert await wire.frame() == b""
        else:
            assert (await wire.log_in()).session_lifetime_ms == 50
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            while client != "idle":
                await wire.work()
        assert await wire.rest() == b""
        assert [each["event"] for each in await lab.audited()] == ["login", "session_ended"]


async def test_deleting_a_user_closes_only_its_connections() -> None:
    async with sasl_lab() as lab:
        anna, bob = await lab.connect(), await lab.connect()
        await anna.log_in()
        await bob.log_in(b"\0bob\0bob-secret")
        lab.set_users(bob="changed")
        assert await anna.rest() == b""
        await bob.work()


async def test_reauthentication_keeps_principal_and_mechanism() -> None:
    async with sasl_lab() as lab:
        lab.listener._clock = Mock(now_s=Mock(return_value=0.0))
        other_user, other_mechanism, old, often, unfinished = wires = [await lab.connect() for _ in range(5)]
        for wire in wires:
            await wire.log_in()
        assert (await other_user.log_in(b"\0bob\0bob-secret")).error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
        assert await other_mechanism.handshake("SCRAM-SHA-256") == ErrorCode.ILLEGAL_SASL_STATE
        assert await old.handshake(version=0) == ErrorCode.ILLEGAL_SASL_STATE
        assert (await often.log_in()).error_code == 0
        await often.work()
        assert await often.handshake() == ErrorCode.ILLEGAL_SASL_STATE
        await unfinished.handshake()
        unfinished.writer.write(heartbeat(1))
        assert [await each.rest() for each in wires] == [b""] * 5
        assert lab.served == ["User:anna"]


def test_a_token_limits_the_session_and_an_invalid_one_gets_a_challenge(tmp_path: Path) -> None:
    def message(text: str, name: str = "") -> bytes:
        return f"n,{name and f'a={name}'},\x01auth=Bearer {text}\x01\x01".encode()

    async def run() -> None:
        tokens = TokenSettings(write_key_set(tmp_path / "jwks.json", "ec"), ISSUER, (AUDIENCE,), clock_skew_s=0)
        async with sasl_lab(QUICK._replace(mechanisms=("OAUTHBEARER",), tokens=tokens)) as lab:
            now_s, (wire, impostor) = wall_ms() / 1000, [await lab.connect() for _ in range(2)]
            first = await wire.log_in(message(token(now_s + 1000)), "OAUTHBEARER")
            second = await wire.log_in(message(token(now_s + 2000), "tina"), "OAUTHBEARER")
            assert 0 < first.session_lifetime_ms <= 1_000_000 < second.session_lifetime_ms <= 2_000_000
            assert (await impostor.log_in(message(token(now_s + 1000), "admin"), "OAUTHBEARER")).error_code == 58
            expired = await lab.connect()
            challenge = await expired.log_in(message(token(now_s - 2)), "OAUTHBEARER")
            assert (challenge.error_code, challenge.auth_bytes) == (0, b'{"status":"invalid_token"}')
            refusal = await expired.send(message(token(now_s + 1000)))
            assert (refusal.error_code, await expired.rest()) == (ErrorCode.SASL_AUTHENTICATION_FAILED, b"")
            assert "expired" in (refusal.error_message or "")

    asyncio.run(run())


async def test_tiny_frames_before_the_login_are_not_all_cut() -> None:
    async with sasl_lab() as lab:
        with patch.object(FrameAssembler, "received", autospec=True, side_effect=FrameAssembler.received) as reads:
            wire = await lab.connect()
            wire.writer.write((LENGTH.pack(1) + b"x") * 50_000)
            assert await wire.rest() == b""
        assert 0 < sum(call.args[1] for call in reads.call_args_list) <= 2048
