"""Connections to nodes ignore the proxy of the environment, and those to other services use it."""

import asyncio
import os
import ssl
from contextlib import suppress
from pathlib import Path

import pytest
import trustme
from typer.testing import CliRunner

from ottla import Admin, ClientConfig, Embedded
from ottla.cli.chaos.commands import app as chaos
from ottla.cli.console.api_client import ConsoleApiClient, ConsoleUnreachableError
from ottla.cluster.security.authentication.token_verifier import read_key_set
from ottla.errors import OttlaError
from ottla.object_store.bucket import BucketStore
from ottla.payloads.rest import Rest
from tests.cluster.security.authentication.provider import key_set
from tests.support.company_proxy import HOST, company_proxy
from tests.support.three_nodes import ottla, three_nodes

WITH_PROXY = {"http.proxy.enable": True}
NOT_LOOPBACK = "127.1"
"""A host that does not look like loopback, and needs no name server."""


@pytest.mark.level("nightly")
def test_a_cluster_of_processes_its_commands_and_its_console_do_not_use_the_proxy(tmp_path: Path) -> None:
    with company_proxy() as requests, three_nodes(tmp_path) as cluster:
        ottla(cluster, "topics", "create", "orders", "--partitions", "1", "--replication-factor", "3")
        ottla(cluster, "produce", "orders", "apple")
        assert "apple" in ottla(cluster, "consume", "orders", "--from-beginning", "-e")
        console = ConsoleApiClient([cluster.node(1).http_url], None)
        assert b"apple" in console.get_json("/topics/orders/messages/0/0", timeout_s=30)
    assert requests == []


async def test_only_a_client_with_the_option_uses_the_proxy() -> None:
    with company_proxy() as requests:
        async with Embedded(nodes=2) as cluster:
            local = cluster.grpc.split(",")[0]
            remote = local.replace("127.0.0.1", HOST)
            for config in (local, ClientConfig({"bootstrap.servers": local, **WITH_PROXY})):
                async with Admin(config) as admin:
                    assert len((await admin.describe_cluster()).brokers) == 2
            assert requests == []
            async with Admin(ClientConfig({"bootstrap.servers": remote, **WITH_PROXY})) as admin:
                assert len((await admin.describe_cluster()).brokers) == 2
            assert requests[0].startswith(f"CONNECT {remote} ")


def test_the_commands_for_the_console_follow_the_same_option() -> None:
    with company_proxy() as requests:
        for config, count in ((ClientConfig(), 0), (ClientConfig(WITH_PROXY), 1)):
            with pytest.raises(ConsoleUnreachableError):
                ConsoleApiClient([f"http://{NOT_LOOPBACK}:1"], config).get_json("/topics")
            assert len(requests) == count


def test_a_chaos_test_refuses_the_option(tmp_path: Path) -> None:
    (config := tmp_path / "client.toml").write_text("http.proxy.enable = true", encoding="utf-8")
    arguments = ["run", "failover", "--bootstrap", "127.0.0.1:1"]
    result = CliRunner().invoke(chaos, arguments, env={"OTTLA_CLIENT_CONFIG": str(config)})
    assert "remove http.proxy.enable" in " ".join(result.output.split())


async def test_object_stores_and_schema_registries_use_the_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in (("ENDPOINT_URL", f"http://{HOST}:1"), ("ACCESS_KEY_ID", "a"), ("SECRET_ACCESS_KEY", "b")):
        monkeypatch.setenv(f"AWS_{name}", value)
    with company_proxy() as requests:
        with pytest.raises(OttlaError):
            await BucketStore("s3://bucket").get("key", 0, 1)
        with pytest.raises(OttlaError):
            await Rest(f"http://{HOST}:2", None, None, 5.0).get("/subjects", list)
        monkeypatch.setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:1")
        # As in deploy/compose/backup.yml, next to Docker's own list.
        os.environ |= {"NO_PROXY": "127.0.0.1", "no_proxy": "example.org"}
        with pytest.raises(OttlaError):
            await BucketStore("s3://bucket").get("key", 0, 1)
    assert [head.split()[1] for head in requests] == [f"http://{HOST}:1/bucket/key", f"http://{HOST}:2/subjects"]


async def test_the_keys_of_an_identity_provider_come_through_the_proxy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert(HOST).configure_cert(context)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(key_set("ec")), key_set("ec")))
        with suppress(OSError):
            await reader.read()
        writer.transport.abort()

    async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=context) as server:
        with company_proxy(login="anna:p%40ss@") as requests:
            assert await asyncio.to_thread(read_key_set, f"https://{HOST}:{server.sockets[0].getsockname()[1]}/keys")
            os.environ["no_proxy"] = NOT_LOOPBACK
            for host in (NOT_LOOPBACK, "127.0.0.1"):
                with pytest.raises(ConnectionRefusedError):
                    await asyncio.to_thread(read_key_set, f"https://{host}:1/keys")
    (head,) = requests
    assert "Proxy-Authorization: Basic YW5uYTpwQHNz" in head
