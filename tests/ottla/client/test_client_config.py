"""A client's configuration: its sources, its errors, and the login that it sends."""

import asyncio
import base64
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest

from ottla import Admin, AuthenticationError, ClientConfig, ClientConfigError, Consumer, Embedded, Producer
from ottla.cli.kafka.options import client_config, tool_parser
from ottla.client.cluster_view import DEFAULT_BOOTSTRAP, ClusterView, addresses_and_config
from ottla.client.security import client_config as config_module
from ottla.v1 import admin_pb2
from tests.support.certificates import new_certificates
from tests.support.timeouts import LIMIT_S

CANARY = "canary-4711"
ANNA = {"sasl.username": "anna", "sasl.password": CANARY}


@pytest.mark.parametrize(
    ("settings", "said"),
    [
        ({"sasl.pasword": CANARY}, "did you mean sasl.password"),
        ({"sasl.password": CANARY}, "must be set together"),
        ({**ANNA, "sasl.oauthbearer.token": CANARY}, "are both set"),
        ({**ANNA, "security.protocol": "SSL"}, "needs security.protocol = SASL_SSL"),
        ({"security.protocol": "SASL_SSL"}, "needs sasl.username"),
        ({"sasl.oauthbearer.token": f"Bearer {CANARY}"}, "the token alone"),
        ({"sasl.oauthbearer.token.location": CANARY}, "cannot be read"),
        ({"ssl.truststore.type": "JKS"}, "one of PEM"),
        ({"ssl.ca.location": "none.pem"}, "none.pem) cannot be read"),
    ],
)
def test_an_invalid_configuration_is_named_without_its_secrets(settings: dict[str, str], said: str) -> None:
    with pytest.raises(ClientConfigError) as raised:
        ClientConfig(settings)
    assert said in str(raised.value)
    assert CANARY not in str(raised.value)


def test_the_environment_gives_the_default(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    new_certificates(tmp_path)
    (tmp_path / "a.toml").write_text('bootstrap.servers = ["a:1", "a:2"]\nssl.ca.location = "ca.pem"', encoding="utf-8")
    monkeypatch.delenv("OTTLA_BOOTSTRAP", raising=False)
    monkeypatch.setenv("OTTLA_CLIENT_CONFIG", str(tmp_path / "a.toml"))
    for given, expected in ((None, ["a:1", "a:2"]), (DEFAULT_BOOTSTRAP, ["a:1", "a:2"]), ("b:1", ["b:1"])):
        addresses, config = addresses_and_config(given)
        assert addresses == expected
        assert config.credentials().tls is not None
    monkeypatch.setenv("OTTLA_BOOTSTRAP", "c:1")
    own = ClientConfig({"bootstrap.servers": "d:1"})
    assert addresses_and_config(None)[0] == ["c:1"]
    assert addresses_and_config(own) == (["d:1"], own)


def test_embedded_clusters_ignore_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OTTLA_CLIENT_CONFIG", "of-another-cluster.toml")

    async def run() -> None:
        async with Embedded(nodes=1) as cluster, Admin(cluster.grpc) as admin:
            assert len((await admin.describe_cluster()).brokers) == 1
        with pytest.raises(ClientConfigError, match="of-another-cluster"):
            Admin(cluster.grpc)

    asyncio.run(run())


def test_a_login_never_crosses_a_network_without_tls() -> None:
    assert ClientConfig(ANNA).credentials().tls is not None
    config = ClientConfig({**ANNA, "security.protocol": "SASL_PLAINTEXT"})
    assert CANARY not in f"{config} {vars(config.credentials())}"
    with pytest.raises(ClientConfigError, match=r"not sent to 10\.0\.0\.1:9090 without TLS"):
        ClusterView(config).channel("10.0.0.1:9090")


def test_the_properties_of_kafkas_tools_give_the_login(tmp_path: Path) -> None:
    file = tmp_path / "client.properties"
    file.write_text(
        "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nlinger.ms=1\n"
        "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \\\n"
        '    username="anna" \\\n    password="a=b c";\n',
        encoding="utf-8",
    )
    config = client_config(tool_parser("x", "").parse_args(["--bootstrap-server=a:1", f"--command-config={file}"]))
    found = config.credentials()
    assert (found.user, found.password.reveal(), found.mechanism) == ("anna", "a=b c", "PLAIN")


class _Guard:
    """Accepts one `authorization` header."""

    def __init__(self, expected: str) -> None:
        self.expected = expected

    async def answer(self, _request: bytes, context: Any) -> bytes:
        if dict(context.invocation_metadata()).get("authorization") != self.expected:
            await context.abort(grpc.StatusCode.UNAUTHENTICATED, "invalid credentials")
        return admin_pb2.GetMetadataResponse().SerializeToString()


@asynccontextmanager
async def guarded(guard: _Guard) -> AsyncIterator[dict[str, str]]:
    server = grpc.aio.server()
    handler: Any = grpc.unary_unary_rpc_method_handler(guard.answer)
    service = admin_pb2.DESCRIPTOR.services_by_name["AdminService"].full_name
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(service, {"GetMetadata": handler})])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with asyncio.timeout(LIMIT_S):
            yield {"bootstrap.servers": f"127.0.0.1:{port}", "security.protocol": "SASL_PLAINTEXT"}
    finally:
        await server.stop(None)


async def test_a_wrong_password_fails_at_once() -> None:
    async with guarded(_Guard("Basic " + base64.b64encode(f"anna:{CANARY}".encode()).decode())) as settings:
        async with Admin(ClientConfig(settings | ANNA)) as admin:
            assert await admin.topics() == []
        wrong = ClientConfig(settings | ANNA | {"sasl.password": "wrong"})
        for client in (Producer(wrong, max_block_s=2 * LIMIT_S), Consumer(wrong, max_block_s=2 * LIMIT_S)):
            with pytest.raises(AuthenticationError, match=r"invalid credentials.*check the user"):
                await client.start()


def test_a_renewed_token_is_sent_and_an_invalid_file_is_not(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(config_module, "CHECK_FILES_S", 0.0)
    file, guard = tmp_path / "token", _Guard("")
    file.write_text("first", encoding="utf-8")

    async def run() -> None:
        async with (
            guarded(guard) as settings,
            Admin(ClientConfig(settings | {"sasl.oauthbearer.token.location": str(file)})) as admin,
        ):
            for written, sent in (("first\n", "first"), ("second", "second"), ("", "second")):
                file.write_text(written, encoding="utf-8")
                guard.expected = f"Bearer {sent}"
                assert await admin.topics() == []

    asyncio.run(run())


def test_a_running_client_never_changes_to_plain_text(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(config_module, "CHECK_FILES_S", 0.0)
    file = tmp_path / "client.toml"
    file.write_text('security.protocol = "SSL"', encoding="utf-8")
    config = ClientConfig.from_file(file)
    file.write_text("", encoding="utf-8")
    assert config.credentials().tls is not None


def test_a_login_without_tls_does_not_go_to_a_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("grpc_proxy", "http://127.0.0.1:1")
    monkeypatch.setenv("no_grpc_proxy", "nothing.invalid")

    async def run() -> None:
        async with (
            guarded(_Guard("Bearer a")) as settings,
            Admin(ClientConfig(settings | {"sasl.oauthbearer.token": "a", "http.proxy.enable": True})) as admin,
        ):
            assert await admin.topics() == []

    asyncio.run(run())
