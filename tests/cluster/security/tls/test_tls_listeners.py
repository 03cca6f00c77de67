"""Kafka and HTTP listeners with TLS, over real sockets: principals, renewal, and the limits of handshakes."""

import asyncio
import random
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest
import trustme

from ottla.certificates.certificate_folder import CertificateFolder
from ottla.certificates.errors import CertificateError
from ottla.cluster.listeners.http.router import HttpResponse
from ottla.cluster.node.node_security import NodeSecurity
from ottla.cluster.security.tls import handshakes, listener_tls
from ottla.cluster.settings.endpoints import Endpoint
from ottla.cluster.settings.node_config import SettingsSources, load
from tests.cluster.security.authentication.logins_lab import LoginsLab, WallLoopClock
from tests.support.certificates import certificate_in, client_context, new_certificates
from tests.support.listeners import http_listener
from tests.support.timeouts import LIMIT_S
from tests.support.tls_listeners import HOST, LOOPS, REQUIRED, framed, kafka, secured, settings_of, until


@asynccontextmanager
async def connection(
    port: int, context: ssl.SSLContext | None
) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    reader, writer = await asyncio.open_connection(HOST, port, ssl=context)
    try:
        yield reader, writer
    finally:
        writer.transport.abort()


async def frame_from(reader: asyncio.StreamReader) -> bytes:
    return await reader.readexactly(int.from_bytes(await reader.readexactly(4)))


async def principal(port: int, context: ssl.SSLContext) -> str:
    """Return the principal that the listener assigns to the client, or the reason why it refuses the client."""
    try:
        async with connection(port, context) as (reader, writer):
            writer.write(framed(b"?"))
            return (await frame_from(reader)).decode()
    except (OSError, EOFError) as error:
        return f"refused: {getattr(error, 'reason', '')}"


async def served_certificate(port: int, context: ssl.SSLContext) -> object:
    async with connection(port, context) as (_, writer):
        return writer.get_extra_info("ssl_object").getpeercert(binary_form=True)


@LOOPS
def test_pipelined_requests_of_all_sizes_arrive_intact(certs: CertificateFolder, loop: Any) -> None:
    rng = random.Random(1)
    requests = [rng.randbytes(rng.choice((4, 100, 16_380, 70_000, 262_140, 900_000))) for _ in range(60)]

    async def run() -> None:
        async with (
            kafka(secured(certs, "KAFKA")) as listener,
            connection(listener.port, client_context(certs.ca)) as (reader, writer),
        ):
            writer.write(b"".join(map(framed, requests)))
            for request in requests:
                assert await frame_from(reader) == request

    loop.run(run())


@LOOPS
def test_a_response_that_is_not_read_counts_as_unsent(certs: CertificateFolder, loop: Any) -> None:
    async def run() -> None:
        async with (
            kafka(secured(certs, "KAFKA")) as listener,
            connection(listener.port, client_context(certs.ca)) as (reader, writer),
        ):
            writer.write(framed(b"!"))
            await until(lambda: listener.unsent.held_bytes)
            assert listener.unsent.held_bytes > 15_000_000
            assert len(await frame_from(reader)) == 30_000_000
            await until(lambda: not listener.unsent.held_bytes)

    loop.run(run())


@LOOPS
def test_the_certificate_gives_the_principal(certs: CertificateFolder, tmp_path: Path, loop: Any) -> None:
    stranger = new_certificates(tmp_path / "other").create_client("anna")

    async def run() -> None:
        async with kafka(secured(certs, "KAFKA", REQUIRED)) as listener:
            for own, expected in (
                (certs.create_client("anna"), "User:anna"),
                (None, "refused: TLSV13_ALERT_CERTIFICATE_REQUIRED"),
                (stranger, "refused: TLSV1_ALERT_UNKNOWN_CA"),
                (certs.create_client("broker"), "refused"),
                (certs.node_file(1), "refused"),
                (certs.peer_file(1), "refused"),
            ):
                assert (await principal(listener.port, client_context(certs.ca, own))).startswith(expected)
        async with kafka(secured(certs, "KAFKA", "ssl.client.auth=requested")) as listener:
            assert await principal(listener.port, client_context(certs.ca)) == "User:ANONYMOUS"

    loop.run(run())


def test_versions_and_cipher_suites_are_enforced(certs: CertificateFolder) -> None:
    old = client_context(certs.ca)
    old.maximum_version = ssl.TLSVersion.TLSv1_2

    async def run() -> None:
        async with kafka(secured(certs, "KAFKA", "ssl.enabled.protocols=TLSv1.3")) as listener:
            assert await principal(listener.port, old) == "refused: TLSV1_ALERT_PROTOCOL_VERSION"
        suite = "ssl.cipher.suites=TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256"
        async with (
            kafka(secured(certs, "KAFKA", suite)) as listener,
            connection(listener.port, client_context(certs.ca)) as (_, writer),
        ):
            assert writer.get_extra_info("cipher")[:2] == ("ECDHE-ECDSA-CHACHA20-POLY1305", "TLSv1.2")

    asyncio.run(run())


@LOOPS
def test_http_callers_have_principals_and_plain_http_is_told_to_use_tls(certs: CertificateFolder, loop: Any) -> None:
    async def answer(_request: object, sender: Any) -> HttpResponse:
        return HttpResponse(200, "text/plain", [bytes(3_000_000), sender.caller.principal.encode()])

    def get(port: int, context: ssl.SSLContext | None) -> bytes:
        opened = socket.create_connection((HOST, port), LIMIT_S)
        if context is not None:
            opened = context.wrap_socket(opened, server_hostname=HOST, suppress_ragged_eofs=False)
        with opened, opened.makefile("rb") as received:
            opened.sendall(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
            return received.read()

    async def run() -> None:
        listener = http_listener("HTTP", HOST, secured(certs, "HTTP", REQUIRED))
        site: Any = SimpleNamespace(answer=answer)
        async with asyncio.timeout(LIMIT_S), asyncio.TaskGroup() as tasks:
            serving = tasks.create_task(listener.run(site))
            await listener.opened.wait()
            page = await asyncio.to_thread(get, listener.port, client_context(certs.ca, certs.create_client("anna")))
            assert page.endswith(bytes(3_000_000) + b"User:anna")
            assert b"use https://" in await asyncio.to_thread(get, listener.port, None)
            serving.cancel()

    loop.run(run())


async def test_an_invalid_pair_leaves_the_listener_working_and_a_valid_one_applies(certs: CertificateFolder) -> None:
    security = secured(certs, "KAFKA")
    tls, context, file = security.tls, client_context(certs.ca), certs.node_file(1)
    assert tls is not None
    first, good = certificate_in(file), certs.node_file(2).read_text(encoding="ascii")
    mismatched = (certs.folder / "ca.key").read_text(encoding="ascii") + good[good.index(ssl.PEM_HEADER) :]
    async with kafka(security) as listener, connection(listener.port, context) as (reader, writer):
        for broken in (mismatched, good[:-40], ""):
            file.write_text(broken, encoding="ascii")
            await tls.renew_certificates()
            await tls.renew_certificates()
            assert await served_certificate(listener.port, context) == first
        assert (tls.counters.failed_reloads, tls.counters.is_outdated) == (3, True)
        file.write_text(good, encoding="ascii")
        with patch.object(listener_tls, "real_time", SimpleNamespace(time=lambda: 2.0**33)):
            await tls.renew_certificates()
        assert await served_certificate(listener.port, context) == first, "an expired certificate is not used"
        await tls.renew_certificates()
        await tls.renew_certificates()
        assert await served_certificate(listener.port, context) == certificate_in(file)
        assert (tls.counters.reloads, tls.counters.is_outdated) == (1, False)
        writer.write(framed(b"still open"))
        assert await frame_from(reader) == b"still open"


async def test_a_reload_applies_new_settings(certs: CertificateFolder) -> None:
    node = NodeSecurity(load(None, {}, settings_of(certs, "KAFKA", REQUIRED)))
    counters, context = node.tls_counters["KAFKA"], client_context(certs.ca, certs.create_client("anna"))
    async with kafka(node.listeners["KAFKA"]) as listener, asyncio.TaskGroup() as tasks:
        renewing = tasks.create_task(node.run_renewals())
        assert await principal(listener.port, context) == "User:anna"
        node.reload_soon(SettingsSources(None, {}, ["nonsense=1"]))
        await until(lambda: counters.failed_reloads == 1)
        node.reload_soon(SettingsSources(None, {}, settings_of(certs, "KAFKA")))
        await until(lambda: counters.failed_reloads == 2)
        assert (await principal(listener.port, client_context(certs.ca))).startswith("refused")
        invalid = settings_of(certs, "KAFKA", REQUIRED, "ssl.principal.mapping.rules=RULE:(")
        node.reload_soon(SettingsSources(None, {}, invalid))
        await until(lambda: counters.failed_reloads == 3)
        assert await principal(listener.port, context) == "User:anna"
        changed = settings_of(certs, "KAFKA", REQUIRED, "ssl.principal.mapping.rules=DEFAULT")
        node.reload_soon(SettingsSources(None, {}, changed))
        await until(lambda: counters.reloads)
        assert await principal(listener.port, context) == "User:CN=anna"
        renewing.cancel()


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_a_removed_ca_is_refused_also_with_an_earlier_session(
    certs: CertificateFolder, version: ssl.TLSVersion
) -> None:
    other, context = trustme.CA(), client_context(certs.ca)
    other.issue_cert("bob.example", common_name="bob").configure_cert(context)
    context.maximum_version = version
    trusted = certs.folder / "trusted.pem"
    trusted.write_bytes(certs.ca.read_bytes() + other.cert_pem.bytes())

    def ask(port: int, session: ssl.SSLSession | None) -> tuple[bytes, ssl.SSLSession | None]:
        with (
            suppress(OSError),
            socket.create_connection((HOST, port), LIMIT_S) as plain,
            context.wrap_socket(plain, server_hostname=HOST, session=session) as opened,
        ):
            opened.sendall(framed(b"?"))
            return opened.recv(1000), opened.session
        return b"", None

    async def run() -> None:
        security = secured(certs, "KAFKA", REQUIRED, f"ssl.truststore.location={trusted}")
        assert security.tls is not None
        async with kafka(security) as listener:
            said, session = await asyncio.to_thread(ask, listener.port, None)
            assert b"User:CN=bob" in said
            trusted.write_bytes(certs.ca.read_bytes())
            await security.tls.renew_certificates()
            assert (await asyncio.to_thread(ask, listener.port, session))[0] == b""

    asyncio.run(run())


def test_a_known_certificate_is_refused_once_it_has_expired(
    certs: CertificateFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    tls, anna = secured(certs, "KAFKA", REQUIRED).tls, certificate_in(certs.create_client("anna"))
    expires_s = tls.client_of(anna).expires_s
    monkeypatch.setattr(listener_tls, "real_time", SimpleNamespace(time=lambda: expires_s + 1))
    with pytest.raises(CertificateError, match="User:anna has expired"):
        tls.client_of(anna)


def test_a_kafka_connection_ends_when_its_certificate_expires(certs: CertificateFolder) -> None:
    security, anna = secured(certs, "KAFKA", REQUIRED), certs.create_client("anna")
    expires_ms = int(security.tls.client_of(certificate_in(anna)).expires_s * 1000)

    async def run() -> None:
        lab = LoginsLab(security.sasl)
        security.authenticator = lab.authenticator
        async with kafka(security) as listener:
            assert await principal(listener.port, client_context(certs.ca, anna)) == "User:anna"
            with patch.object(WallLoopClock, "wall_ms", return_value=expires_ms - 10):
                async with connection(listener.port, client_context(certs.ca, anna)) as (reader, _):
                    with suppress(OSError):
                        assert await reader.read() == b""
        assert [each["event"] for each in await lab.audited()] == ["login", "session_ended"]

    asyncio.run(run())


@pytest.mark.needs("loopback-addresses")
async def test_unfinished_handshakes_are_limited_in_number_and_time(
    certs: CertificateFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with kafka(secured(certs, "KAFKA")) as listener:
        monkeypatch.setattr(handshakes, "PENDING_MAX", 3)
        monkeypatch.setattr(handshakes, "HANDSHAKE_TIMEOUT_S", 2 * LIMIT_S)
        patient = await asyncio.open_connection(HOST, listener.port, local_addr=("127.0.0.2", 0))
        flood = [await asyncio.open_connection(HOST, listener.port) for _ in range(5)]
        for reader, _ in flood[:3]:
            assert await reader.read() == b""
        assert await principal(listener.port, client_context(certs.ca)) == "User:ANONYMOUS"
        assert not patient[0].at_eof()
        monkeypatch.setattr(handshakes, "HANDSHAKE_TIMEOUT_S", 0.01)
        async with connection(listener.port, None) as (reader, _):
            assert await reader.read() == b""
        for _, writer in (patient, *flood):
            writer.close()


def test_handshakes_pause_after_their_share_of_the_event_loop_and_addresses_take_turns(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    done: list[object] = []
    monkeypatch.setattr(handshakes, "perf_counter", lambda: len(done) * handshakes.BURST_S * 0.4)

    class Handshake:
        address = HOST

        def continue_handshake(self) -> None:
            done.append(self)

    async def run() -> None:
        nobody: Any = None
        acceptor = handshakes.TlsAcceptor(nobody)
        asked: list[Any] = [Handshake() for _ in range(10)]
        asked[-1].address = "127.0.0.2"
        for each in asked:
            acceptor.schedule_handshake(each)
        assert done == asked[:3]
        await until(lambda: len(done) == len(asked))
        assert done == [*asked[:4], asked[-1], *asked[4:-1]]

    asyncio.run(run())


def test_a_refused_handshake_keeps_little_of_its_data(certs: CertificateFolder) -> None:
    security = secured(certs, "KAFKA")
    acceptor = security.tls._acceptor

    async def run() -> None:
        async with kafka(security) as listener, connection(listener.port, None) as (_, writer):
            writer.write(b"\x16" * 200_000)
            await until(lambda: acceptor.identity.counters.failed_handshakes)
            (refused,) = acceptor._pending.all_items()
            assert refused._incoming.pending <= 8192

    asyncio.run(run())


@pytest.mark.parametrize("setting", [REQUIRED, "authorizer.class.name=standard"])
def test_a_plain_peer_listener_next_to_logins_or_acls_is_reported(certs: CertificateFolder, setting: str) -> None:
    for host, warnings in (("0.0.0.0", 1), (HOST, 0)):
        listeners = f"listeners=KAFKA://{HOST}:0,PEER://{host}:0"
        with patch("ottla.cluster.node.node_security.log") as log:
            secured(certs, "KAFKA", setting, listeners, "allow.insecure.listeners=true")
        assert log.warning.call_count == warnings


@pytest.mark.parametrize(
    ("host", "is_reported"),
    [
        ("Node1.example.org", False),
        ("node1.brokers.example.org", False),
        ("[0::1]", False),
        ("node1", True),
        ("a.b.brokers.example.org", True),
        ("10.0.0.1", True),
    ],
)
def test_an_advertised_host_that_the_certificate_lacks_is_reported(
    tmp_path: Path, host: str, is_reported: bool
) -> None:
    certs = new_certificates(tmp_path / "named")
    certs.create_node(1, ["node1.example.org", "*.brokers.example.org"])
    security = NodeSecurity(load(None, {}, settings_of(certs, "KAFKA")))
    with patch.object(listener_tls, "log") as log:
        security.check_advertised_hosts({"KAFKA": Endpoint("KAFKA", host, 9092)})
    assert [call.kwargs["host"] for call in log.warning.call_args_list] == is_reported * [host]
