"""The SDK and the commands at a node that requires client certificates."""

import asyncio
import json
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from typer.testing import CliRunner

import ottla
import ottla.sync
from ottla.cli.main.program import app
from ottla.client.cluster_view import ClusterView
from ottla.client.liveness.blocked_heartbeats import BlockedHeartbeats
from tests.integration.security.tls_cluster import MUTUAL_TLS, TlsCluster, write_toml
from tests.support.certificates import new_certificates
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TlsCluster]:
    made = TlsCluster(tmp_path_factory.mktemp("tls"), 1)
    made.configure(MUTUAL_TLS)
    try:
        asyncio.run(made.local.up())
        yield made
    finally:
        made.local.down()


def test_every_kind_of_client_takes_a_configuration(node: TlsCluster) -> None:
    config = node.client()
    with ottla.sync.Admin(config) as admin, ottla.sync.Producer(config) as producer:
        admin.create_topic("orders", partitions=1)
        producer.send("orders", b"one")
    billing, handled = ottla.App("billing", bootstrap=config), asyncio.Event()

    @billing.listen("orders")
    async def charge(_order: bytes) -> None:
        handled.set()

    async def run() -> None:
        async with asyncio.timeout(LIMIT_S), billing:
            await handled.wait()
        view = ClusterView(config)
        heartbeats = BlockedHeartbeats(None, None, view)
        heartbeats._renew_credentials()
        assert heartbeats._find("billing") == node.grpc[1]
        heartbeats.stop()

    asyncio.run(run())


@pytest.mark.parametrize(
    ("mistake", "said"),
    [
        ("no TLS", "expects TLS"),
        ("plain listener", "does not use TLS"),
        ("wrong CA", "set ssl.truststore.location"),
        ("no certificate", "requires a client certificate"),
        ("wrong certificate", "refuses the client's certificate"),
    ],
)
def test_a_mismatch_fails_at_once_and_names_the_solution(
    node: TlsCluster, tmp_path: Path, mistake: str, said: str
) -> None:
    other = new_certificates(tmp_path)
    settings = (
        node.client_settings
        | {
            "no TLS": {"security.protocol": "PLAINTEXT"},
            "plain listener": {"bootstrap.servers": node.local.bootstrap},
            "wrong CA": {"ssl.truststore.location": str(other.ca)},
            "no certificate": {"ssl.keystore.location": ""},
            "wrong certificate": {"ssl.keystore.location": str(other.create_client("anna"))},
        }[mistake]
    )

    async def run() -> None:
        with pytest.raises(ottla.TlsError, match=said):
            await ottla.Producer(ottla.ClientConfig(settings), max_block_s=5).start()

    asyncio.run(run())
    file = write_toml(tmp_path / "client.toml", settings)
    kafka = node.local.nodes[0].kafka if mistake == "plain listener" else node.kafka[1]
    for line in ("health", f"kafka-topics --list --bootstrap-server {kafka}"):
        done = CliRunner().invoke(app, [*line.split(), "--client-config", str(file)])
        assert done.exit_code == 1
        assert said in done.stderr, line


def test_commands_take_the_configuration(node: TlsCluster, tmp_path: Path) -> None:
    toml = write_toml(tmp_path / "client.toml", node.client_settings)
    properties = tmp_path / "client.properties"
    lines = [f"{key}={value}" for key, value in node.client_settings.items()]
    properties.write_text("\n".join(["security.protocol=SSL", "ssl.keystore.type=PEM", *lines]), encoding="utf-8")

    def run(line: str, **environment: str) -> str:
        done = CliRunner().invoke(app, line.split(), env=environment)
        assert done.exit_code == 0, f"{line}: {done.output} {done.exception!r}"
        return done.stdout

    run(f"topics create secured --client-config {toml}")
    assert node.grpc[1].split(":")[1] in json.dumps(run("cluster describe --json", OTTLA_CLIENT_CONFIG=str(toml)))
    assert run(f"health --client-config {toml}") == "SERVING\n"
    for address in (node.kafka[1], node.grpc[1]):
        assert "secured" in run(f"kafka-topics --list --bootstrap-server {address} --command-config {properties}")
    assert "Produce(0)" in run(f"kafka-broker-api-versions --bootstrap-server {node.kafka[1]} --client-config {toml}")


def test_the_node_reports_when_its_certificates_expire(node: TlsCluster) -> None:
    with urllib.request.urlopen(f"http://{node.local.nodes[0].http}/metrics", timeout=LIMIT_S) as page:
        text = page.read().decode()
    for listener in ("GRPC_TLS", "KAFKA_TLS", "PEER"):
        assert f'ottla_tls_expiry_days{{listener="{listener}",kind="certificate"}} 36' in text


def test_kafkas_commands_log_in_at_a_kafka_listener(tmp_path: Path) -> None:
    node = TlsCluster(tmp_path, 1)
    node.configure(
        {
            "listener.security.protocol.map": "GRPC_TLS:SASL_SSL,KAFKA_TLS:SASL_SSL",
            "first.admin.password": "a long password",
            "authorizer.class.name": "standard",
            "super.users": "User:admin;User:ANONYMOUS",
        }
    )
    login = {"ssl.ca.location": str(node.certs.ca), "sasl.username": "admin", "sasl.password": "a long password"}

    def topics(address: str, settings: dict[str, str]) -> str:
        file = write_toml(tmp_path / "client.toml", login | settings)
        done = CliRunner().invoke(
            app, ["kafka-topics", "--list", "--bootstrap-server", address, f"--client-config={file}"]
        )
        return done.stderr if done.exit_code else "listed"

    try:
        asyncio.run(node.local.up())
        for mechanism in ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"):
            assert topics(node.kafka[1], {"sasl.mechanism": mechanism}) == "listed"
        assert "refuses the login" in topics(node.kafka[1], {"sasl.password": "wrong"})
        password = tmp_path / "password"
        password.write_text(login["sasl.password"], encoding="utf-8")
        admin = write_toml(tmp_path / "admin.toml", login | {"bootstrap.servers": node.grpc[1]})
        added = CliRunner().invoke(
            app, ["users", "create", "bob", f"--password-file={password}", f"--client-config={admin}"]
        )
        assert added.exit_code == 0, added.stderr
        assert "give the address of a gRPC listener" in topics(node.kafka[1], {"sasl.username": "bob"})
        assert topics(node.grpc[1], {"sasl.username": "bob"}) == "listed"
    finally:
        node.local.down()
