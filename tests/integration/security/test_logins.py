"""Logins at a real node: with Kafka's clients, gRPC, HTTP and the SDK; and no secret is left anywhere (row A2)."""

import asyncio
import base64
import json
import ssl
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPSConnection
from typing import Any

import aiokafka
import aiokafka.abc
import confluent_kafka
import grpc
import grpc.aio
import kafka
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2
from kafka.net.sasl.oauth import AbstractTokenProvider

import ottla
import ottla.sync
from ottla.client.kafka.login import logged_in
from ottla.client.security.acl_roles import handler_acls, producer_acls
from ottla.client.security.client_config import COMMAND_CONFIG
from ottla.cluster.listeners.grpc.table import SERVICES
from ottla.test_cluster.outside.cluster import ExternalCluster
from ottla.v1 import log_pb2, messaging_pb2
from tests.cluster.security.authentication.logins_lab import basic
from tests.integration.node_logs import assert_quiet
from tests.integration.security.login_node import ADMIN_PASSWORD, CANARY, LoginNode
from tests.integration.security.tls_cluster import write_toml
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

MECHANISMS = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER")
PASSWORD = f"{CANARY}-of-bob, with ü"
ADMIN = basic("admin", ADMIN_PASSWORD)
PUBLISH, HELLO = "/ottla.v1.MessagingService/Publish", b'{"topic":"orders","records":[{"valueText":"hello"}]}'
CONSUME, PULL = "/ottla.v1.MessagingService/Consume", "/ottla.v1.MessagingService/Pull"
UNAUTHENTICATED = grpc.StatusCode.UNAUTHENTICATED


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LoginNode]:
    made = LoginNode(tmp_path_factory.mktemp("logins"), {"listener.name.kafka.connections.max.reauth.ms": "2500"})
    try:
        asyncio.run(made.local.up())
        with ottla.sync.Admin(made.client()) as admin:
            admin.create_topic("orders", partitions=1)
            admin.set_password("bob", PASSWORD)
            admin.create_acls([*producer_acls("User:bob", "orders"), *producer_acls("User:anna", "orders")])
        yield made
    finally:
        made.local.down()
        assert_quiet([made.node.log])


def librdkafka_settings(node: LoginNode, mechanism: str, password: str = PASSWORD) -> dict[str, Any]:
    login: dict[str, Any] = {"sasl.username": "bob", "sasl.password": password}
    if mechanism == "OAUTHBEARER":
        login = {"oauth_cb": lambda _: (node.new_token(subject="bob"), 4e9)}
    tls = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(node.tls.certs.ca)}
    return {"bootstrap.servers": node.tls.kafka[1], "sasl.mechanism": mechanism, **tls, **login}


def python_settings(node: LoginNode, mechanism: str) -> dict[str, Any]:
    return {
        "bootstrap_servers": node.tls.kafka[1],
        "security_protocol": "SASL_SSL",
        "ssl_context": node.tls_context(),
        "sasl_mechanism": mechanism,
        "sasl_plain_username": "bob",
        "sasl_plain_password": PASSWORD,
    }


def deliver(producer: confluent_kafka.Producer) -> None:
    errors: list[object] = []
    producer.produce("orders", b"one", on_delivery=lambda error, _: errors.append(error))
    producer.flush(LIMIT_S)
    assert errors == [None]


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_confluent_kafka_logs_in(node: LoginNode, mechanism: str) -> None:
    deliver(confluent_kafka.Producer(librdkafka_settings(node, mechanism)))


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_kafka_python_logs_in(node: LoginNode, mechanism: str) -> None:
    tokens = type("Tokens", (AbstractTokenProvider,), {"token": lambda _: node.new_token(subject="bob")})()
    producer = kafka.KafkaProducer(**python_settings(node, mechanism), sasl_oauth_token_provider=tokens)
    try:
        assert producer.send("orders", b"one").get(LIMIT_S).offset >= 0
    finally:
        producer.close()


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_aiokafka_logs_in(node: LoginNode, mechanism: str) -> None:
    async def token(_: object) -> str:
        return node.new_token(subject="bob")

    async def run() -> None:
        tokens = type("Tokens", (aiokafka.abc.AbstractTokenProvider,), {"token": token})()
        settings = python_settings(node, mechanism)
        async with aiokafka.AIOKafkaProducer(**settings, sasl_oauth_token_provider=tokens) as producer:
            assert (await producer.send_and_wait("orders", b"one")).offset >= 0

    asyncio.run(run())


def test_confluent_kafka_reports_a_wrong_password(node: LoginNode) -> None:
    errors: list[Any] = []
    settings = librdkafka_settings(node, "SCRAM-SHA-512", f"wrong-{CANARY}")
    producer = confluent_kafka.Producer({**settings, "error_cb": errors.append, "log_level": 0})
    while not errors:
        producer.poll(0.05)
    assert "Invalid username or password" in errors[0].str()
    assert node.audited(event="login_failed", principal="User:bob", mechanism="SCRAM-SHA-512")


def test_confluent_kafka_reauthenticates_on_the_same_connection(node: LoginNode) -> None:
    settings = {"bootstrap.servers": node.node.kafka, "security.protocol": "SASL_PLAINTEXT", "client.id": "stays"}
    login = {"sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "bob", "sasl.password": PASSWORD}
    producer = confluent_kafka.Producer({**settings, **login, "linger.ms": 50})
    deliver(producer)
    first = len(node.audited(event="login", client_id="stays"))
    while len(node.audited(event="login", client_id="stays")) < first + 2:
        deliver(producer)
    assert "session_ended" not in {each["event"] for each in node.audited(client_id="stays")}


@pytest.mark.parametrize("mechanism", ["SCRAM-SHA-256", "SCRAM-SHA-512"])
def test_the_commands_log_in_to_a_kafka_listener(node: LoginNode, mechanism: str) -> None:
    async def run(password: str) -> None:
        login = {"sasl.username": "bob", "sasl.password": password, "sasl.mechanism": mechanism}
        COMMAND_CONFIG.set(ottla.ClientConfig(node.client_settings(login)))
        async with logged_in(node.node.kafka):
            pass

    asyncio.run(run(PASSWORD))
    with pytest.raises(ottla.AuthenticationError, match="Invalid username or password"):
        asyncio.run(run(CANARY))


def test_the_sdk_logs_in_with_a_password_a_token_or_a_certificate(node: LoginNode) -> None:
    bearer = ottla.ClientConfig(node.client_settings({"sasl.oauthbearer.token": node.new_token(subject="bob")}))
    for config in (node.client("bob", PASSWORD), bearer, node.tls.client()):
        with ottla.sync.Producer(config) as producer, ottla.sync.Admin(config) as admin:
            producer.send("orders", b"one").result()
            with pytest.raises(ottla.BrokerError, match=r"User:(bob|anna) .* may not"):
                admin.delete_topic("orders")
    for mechanism in ("Basic", "Bearer"):
        assert node.audited(event="login", principal="User:bob", listener="GRPC", mechanism=mechanism)
    assert node.audited(event="login", principal="User:anna", listener="GRPC_TLS", mechanism="certificate")
    assert node.audited(event="denied", principal="User:bob", operation="DELETE", resource="topic:orders")
    with ottla.sync.Admin(node.client("bob", CANARY)) as admin, pytest.raises(ottla.AuthenticationError):
        admin.topics()


def test_every_grpc_method_but_health_refuses_before_it_reads_a_message(node: LoginNode) -> None:
    """The client never sends a message here, so a node that waited for one would not answer."""
    services = [*SERVICES.values(), reflection_pb2.DESCRIPTOR.services_by_name["ServerReflection"]]
    paths = [f"/{service.full_name}/{method.name}" for service in services for method in service.methods]

    async def run() -> None:
        async with grpc.aio.insecure_channel(node.node.grpc) as channel:
            for path in paths:
                assert await channel.stream_stream(path)(timeout=LIMIT_S).code() is UNAUTHENTICATED, path
            for header in (basic("bob", CANARY), basic(CANARY, "x"), f"Bearer {CANARY}", CANARY, f"Basic {CANARY}"):
                call: Any = channel.stream_stream(paths[0])(timeout=LIMIT_S, metadata=[("authorization", header)])
                assert await call.code() is UNAUTHENTICATED
                assert CANARY not in await call.details()
            serving = health_pb2.HealthCheckResponse(status=health_pb2.HealthCheckResponse.SERVING)
            silent: Any = channel.stream_stream("/grpc.health.v1.Health/Check")(timeout=LIMIT_S)
            assert await silent.read() == serving.SerializeToString()
            health: Any = health_pb2_grpc.HealthStub(channel)
            assert await health.Watch(health_pb2.HealthCheckRequest()).read() == serving
            reflection: Any = channel.stream_stream(paths[-1])(metadata=[("authorization", ADMIN)])
            # ServerReflectionRequest(list_services="")
            await reflection.write(b"\x3a\x00")
            assert b"ottla.v1.LogService" in await reflection.read()

    asyncio.run(run())


def test_streams_end_with_their_token_or_their_user(node: LoginNode) -> None:
    async def run() -> None:
        async with ottla.Admin(node.client()) as admin, grpc.aio.insecure_channel(node.node.grpc) as channel:
            await admin.set_password("leaves", CANARY)
            stream: Any = channel.stream_stream("/ottla.v1.LogService/StreamProduce")
            headers = (basic("leaves", CANARY), f"Bearer {node.new_token(3)}", ADMIN)
            deleted, expires, stays = calls = [stream(metadata=[("authorization", each)]) for each in headers]
            for call in calls:
                await call.write(log_pb2.StreamProduceRequest().SerializeToString())
                await call.read()
            consumes: Any = channel.stream_stream(CONSUME)(metadata=[("authorization", headers[1])])
            subscription = messaging_pb2.Subscription(group="expires", topics=["orders"])
            await consumes.write(messaging_pb2.ConsumeRequest(subscribe=subscription).SerializeToString())
            with pytest.raises(grpc.aio.AioRpcError):
                _ = [each async for each in consumes]
            await admin.delete_user("leaves")
            for call, reason in ((deleted, "user was deleted"), (expires, "has expired"), (consumes, "has expired")):
                assert await call.code() is UNAUTHENTICATED
                assert reason in await call.details()
            assert await stream(metadata=[("authorization", headers[1])]).code() is UNAUTHENTICATED
            assert not stays.done()

    asyncio.run(asyncio.wait_for(run(), LIMIT_S))


async def test_a_new_password_ends_streams_and_long_polls_unless_they_are_kept(node: LoginNode) -> None:
    async def rotate(*options: str) -> None:
        assert (await asyncio.to_thread(node.command, "users", "rotate", "robbed", "--generate", *options))[0] == 0

    async def until_pulled(group: str) -> None:
        async with asyncio.timeout(LIMIT_S):
            while group not in (await asyncio.to_thread(node.command, "groups", "list"))[1]:
                pass

    async with ottla.Admin(node.client()) as admin, grpc.aio.insecure_channel(node.node.grpc) as channel:
        await admin.create_topic("quiet", partitions=1)
        await admin.set_password("robbed", CANARY)
        await admin.create_acls(
            [acl for group in ("by-grpc", "by-http") for acl in handler_acls("User:robbed", group, ["quiet"])]
        )
        header = basic("robbed", CANARY)
        metadata = [("authorization", header)]
        stream: Any = channel.stream_stream("/ottla.v1.LogService/StreamProduce")(metadata=metadata)
        request = messaging_pb2.PullRequest(group="by-grpc", topics=["quiet"], max_wait_ms=50_000)
        poll: Any = channel.unary_unary(PULL)(request.SerializeToString(), metadata=metadata)
        body = b'{"group":"by-http","topics":["quiet"],"maxWaitMs":50000}'
        http_poll = asyncio.ensure_future(asyncio.to_thread(node.http, PULL, header, body))
        await until_pulled("by-grpc")
        await until_pulled("by-http")
        await rotate("--keep-sessions")
        await stream.write(log_pb2.StreamProduceRequest().SerializeToString())
        assert await stream.read() is not grpc.aio.EOF
        await rotate()
        for call in (stream, poll):
            assert await call.code() is UNAUTHENTICATED
            assert "password was changed" in await call.details()
        assert (await http_poll)[0] == 401


def test_the_sdk_continues_with_a_renewed_token(node: LoginNode) -> None:
    file = node.folder / "token"
    file.write_text(node.new_token(4))
    config = ottla.ClientConfig(node.client_settings({"sasl.oauthbearer.token.location": str(file)}))
    file.write_text(node.new_token())

    async def run() -> None:
        async with ottla.Admin(node.client()) as admin:
            await admin.create_topic("renewed", partitions=1)
        async with ottla.Producer(config) as producer, ottla.Consumer(config, group_id="renewed") as consumer:
            await consumer.subscribe(["renewed"])
            records, sent, ended = aiter(consumer), 0, 0
            while ended < 5:
                ended += '"session_ended","principal":"User:tina"' in node.audit_text()[before:]
                await producer.send_and_wait("renewed", b"%d" % sent)
                assert (await anext(records)).value == b"%d" % sent
                sent += 1
                await asyncio.sleep(0.05)

    node.audited(event="certificates_loaded")
    before = len(node.audit_text())
    asyncio.run(asyncio.wait_for(run(), LIMIT_S))


def test_http_needs_a_login_except_for_the_state(node: LoginNode) -> None:
    assert [json.loads(node.http(path)[1]) for path in ("/livez", "/readyz")] == [{"live": True}, {"ready": True}]
    for path in ("/metrics", "/metrics/cluster", "/metrics/targets", "/public_metrics", "/nothing", "/readyz/"):
        assert node.http(path)[0] == 401
    wrong = [node.http(PUBLISH, basic(user, CANARY), HELLO) for user in ("bob", "nobody")]
    assert wrong[0] == wrong[1]
    assert (wrong[0][0], json.loads(wrong[0][1])["code"]) == (401, "unauthenticated")
    assert node.http(PUBLISH, basic("bob", PASSWORD), HELLO)[0] == 200
    assert node.http(PUBLISH, f"bearer {node.new_token(subject='bob')}", HELLO)[0] == 200
    assert node.http(PUBLISH, f"Bearer {node.new_token(subject='broker')}", HELLO)[0] == 403
    assert node.http(PUBLISH, "", HELLO, node.tls_context("anna"))[0] == 200
    assert node.http(PUBLISH, "", HELLO, node.tls_context())[0] == 401
    assert node.http("/metrics", "", None, node.tls_context("anna"))[0] == 403
    assert node.http("/metrics", ADMIN, None, node.tls_context("anna"))[0] == 200


def test_the_console_accepts_a_certificate_or_a_token_and_its_worker_acts_as_that_user(node: LoginNode) -> None:
    anna, token = node.tls_context("anna"), f"Bearer {node.new_token(subject='bob')}"
    assert json.loads(node.http("/api/v1/session", "", None, anna)[1])["principal"] == "User:anna"
    assert json.loads(node.http("/api/v1/session", token)[1])["principal"] == "User:bob"
    assert node.http("/api/v1/session", "", None, node.tls_context())[0] == 401
    assert node.http("/api/v1/topics", "", b'{"topic": "of-anna"}', anna)[0] == 403
    assert node.audited(event="denied", principal="User:anna", resource="topic:of-anna")


def test_the_kubelet_can_probe_unless_the_listener_requires_a_certificate(node: LoginNode) -> None:
    def probe(address: str, path: str) -> int:
        """The kubelet has no certificate, verifies none, and knows only the pod's address."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.set_alpn_protocols(["h2", "http/1.1"])
        headers = {"Host": "10.244.1.7:8080", "User-Agent": "kube-probe/1.34", "Accept": "*/*", "Connection": "close"}
        with closing(HTTPSConnection(address, timeout=LIMIT_S, context=context)) as connection:
            connection.request("GET", path, headers=headers)
            with connection.getresponse() as response:
                return response.status

    assert [probe(node.https, each) for each in ("/livez", "/readyz", "/metrics")] == [200, 200, 401]
    with pytest.raises(ssl.SSLError, match="CERTIFICATE_REQUIRED"):
        probe(node.https_with_certificate, "/readyz")


def test_an_external_cluster_accepts_a_token(node: LoginNode, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = node.client_settings({"sasl.oauthbearer.token": node.new_token()})
    monkeypatch.setenv("OTTLA_CLIENT_CONFIG", str(write_toml(node.folder / "token.toml", settings)))
    with ExternalCluster(node.node.kafka) as cluster:
        topic = cluster.topic()
        cluster.send(topic, ["apple"])
        assert [each.value for each in cluster.read(topic)] == [b"apple"]


def test_no_secret_is_in_logs_metrics_descriptions_or_dumps(node: LoginNode) -> None:
    """This runs last, so that it also sees the traces of the other tests."""
    assert node.http("/metrics", basic(CANARY, CANARY))[0] == 401
    assert node.http("/metrics", f"Bearer {node.new_token()}")[0] == 200
    assert node.command("cluster", "configs", "--set", f"ssl.key.password={CANARY}")[0] == 1
    assert node.command("cluster", "configs", "--set", "num.partitions=2")[0] == 0
    assert node.audited(event="setting_changed", principal="User:admin", detail="num.partitions=2")
    assert node.audited(event="acl_created", principal="User:admin", resource="topic:orders")
    assert node.audited(event="credential_set", principal="User:admin", resource="user:bob")
    metadata_log = ",".join(map(str, node.data.glob("__cluster_metadata-0/*.log")))
    outputs = [
        node.command(*words)
        for words in (
            ("users", "list", "--json"),
            ("cluster", "configs", "--broker", "1", "--json"),
            ("cluster", "describe", "--json"),
            ("kafka-configs", "--bootstrap-server", node.node.kafka, "--describe", "--all", "--broker", "1"),
            ("kafka-dump-log", "--cluster-metadata-decoder", "--files", metadata_log),
        )
    ]
    assert [code for code, _ in outputs] == [0] * 5, outputs
    metrics = node.http("/metrics", ADMIN)[1]
    assert "\nottla_failed_logins_total 0" not in metrics
    assert "\nottla_audit_dropped_events_total 0" in metrics
    stored = b"".join(each.read_bytes() for each in node.data.rglob("*") if each.is_file()).decode("latin-1")
    texts = [node.node.log.read_text(), metrics, stored, *(text for _, text in outputs)]
    encoded = [base64.b64encode(b"x" * shift + CANARY.encode() + b"-of-").decode()[4:-4] for shift in range(3)]
    for secret in (CANARY, CANARY.encode().hex(), *encoded, *(each.rpartition(".")[2] for each in node.tokens)):
        assert [number for number, text in enumerate(texts) if secret in text] == [], secret
