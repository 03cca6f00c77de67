"""The console worker on a secure cluster: it has only its user's rights, and it ends with its node."""

import asyncio
import os
import signal
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import grpc
import msgspec
import pytest

from ottla.client.channels import CHANNELS
from ottla.client.consumer import Consumer
from ottla.cluster.console.worker_protocol import NodeCertificate, PeerAccess, PeerListener
from ottla.cluster.node.node_security import NodeSecurity
from ottla.cluster.security.caller import CALLER_KEY, THIS_BROKER, Caller
from ottla.cluster.settings.node_config import load
from ottla.console_worker.forwarding import ForwardingChannels, PeerConnections
from ottla.console_worker.messages.search_operations import READERS_PER_CALLER_MAX
from ottla.sync import Producer
from ottla.test_cluster.waiting import ConditionWait
from ottla.v1 import admin_pb2 as pb
from ottla.v1 import admin_pb2_grpc
from tests.integration.console.message_data import stream_events, worker_ids
from tests.integration.console.secure_console import SecureConsole, running_secure_console
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

MESSAGES = "/api/v1/topics/payroll/messages"
ADMIN = Caller("User:admin", "192.0.2.1", "", "HTTP")


@pytest.fixture(scope="module")
def console(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecureConsole]:
    """The user `anna` may read the topic, which has a record on each node; the user `nobody` has no rights."""
    for made in running_secure_console(tmp_path_factory.mktemp("worker") / "cluster"):
        reading = pb.Acl(
            resource_type=pb.ACL_RESOURCE_TYPE_TOPIC,
            resource_name="payroll",
            pattern_type=pb.ACL_PATTERN_TYPE_LITERAL,
            principal="User:anna",
            host="127.0.0.1",
            operation=pb.ACL_OPERATION_READ,
            permission=pb.ACL_PERMISSION_ALLOW,
        )
        with made.admin() as admin, Producer(made.cluster.admin_access()) as producer:
            admin.create_topic("payroll", partitions=3)
            admin.create_acls([reading])
            for partition in range(3):
                producer.send("payroll", b"salary", partition=partition)
        made.add_user("anna")
        made.add_user("nobody")
        yield made


def values_for(console: SecureConsole, cookie: dict[str, str]) -> list[str]:
    with console.opened(1, "GET", MESSAGES, cookie) as response:
        return [record["value"]["text"] for each in stream_events(response) for record in each["records"]]


def access_of_node(console: SecureConsole, *, migrates: bool = False) -> PeerAccess:
    """Return what node 1 gives to its worker."""
    tls = NodeSecurity(load(console.cluster.node(1).config, {}, [])).peers
    assert tls is not None
    keys = tls.key_material
    peers = [PeerListener(it.node_id, it.addresses()["PEER"], tls.name_of(it.node_id)) for it in console.cluster.nodes]
    return PeerAccess(1, "", peers, NodeCertificate(keys.trusted_pem, keys.key_pem, keys.chain_pem, migrates))


def test_each_request_has_only_the_rights_of_its_user(console: SecureConsole) -> None:
    anna, nobody = console.log_in("anna"), console.log_in("nobody")
    reads = [MESSAGES + each for each in ("", "?filter=true", "/tail", "/download", "/0/0")]
    changes = [
        ("POST", MESSAGES, {"value": "x"}),
        ("POST", f"{MESSAGES}/0/0/resend", {}),
        ("POST", "/api/v1/topics", {"topic": "new"}),
        ("DELETE", "/api/v1/topics/payroll", {}),
    ]
    # The worker has anna's connections while it serves the other user.
    with console.opened(1, "GET", f"{MESSAGES}/tail", anna) as tail:
        assert tail.status == 200
        assert [console.call(1, "GET", each, nobody).status for each in reads] == [403] * len(reads)
        for cookie in (nobody, anna):
            answers = [console.call(1, method, path, cookie, body) for method, path, body in changes]
            assert [each.status for each in answers] == [403] * len(changes), answers
    assert values_for(console, anna) == ["salary"] * 3


def test_a_peer_listener_accepts_forwarded_calls_only_from_nodes(console: SecureConsole) -> None:
    access = access_of_node(console)
    keys, peer = access.certificate, access.peers[1]
    node = grpc.ssl_channel_credentials(keys.trusted_pem, keys.key_pem, keys.chain_pem)
    listener = NodeSecurity(load(console.cluster.node(1).config, {}, [])).listeners["GRPC"].tls
    other = listener._loaded.material

    def status(credentials: grpc.ChannelCredentials, caller: Caller = ADMIN, **changes: str) -> str:
        greeting = {"source": "1", "target": "2", "cluster": ""} | changes
        metadata: tuple[tuple[str, str | bytes], ...] = (
            *((f"ottla-{key}", text) for key, text in greeting.items()),
            (CALLER_KEY, msgspec.json.encode(caller)),
        )
        with grpc.secure_channel(
            peer.address, credentials, [("grpc.ssl_target_name_override", peer.tls_name)]
        ) as channel:
            try:
                stub = admin_pb2_grpc.AdminServiceStub(channel)
                return stub.GetMetadata(pb.GetMetadataRequest(topics=["payroll"]), LIMIT_S, metadata).topics[0].name
            except grpc.RpcError as error:
                return error.code().name

    assert status(node) == "payroll"
    assert status(grpc.ssl_channel_credentials(keys.trusted_pem)) == "UNAVAILABLE"
    assert status(grpc.ssl_channel_credentials(keys.trusted_pem, other.key_pem, other.chain_pem)) == "UNAVAILABLE"
    assert status(node, source="3") == status(node, cluster="another") == "FAILED_PRECONDITION"
    assert status(node, THIS_BROKER) == "INVALID_ARGUMENT"


def test_the_worker_follows_a_new_certificate_and_detects_tls(console: SecureConsole) -> None:
    access = access_of_node(console, migrates=True)
    without_key = msgspec.structs.replace(access, certificate=NodeCertificate(None, None, None, migrates=False))

    async def count_partitions() -> int:
        connections = PeerConnections()
        await connections.use_access(without_key)
        for each in access.peers:
            connections.channel_to(each)
        await connections.use_access(access)
        CHANNELS.set(ForwardingChannels(connections, ADMIN))
        async with Consumer(connections.bootstrap, max_block_s=LIMIT_S) as consumer:
            return len(await consumer.partitions_of("payroll"))

    assert asyncio.run(count_partitions()) == 3


def test_readers_are_limited_and_end_with_their_connections(console: SecureConsole) -> None:
    anna = console.log_in("anna")
    with ExitStack() as tails:
        for _ in range(READERS_PER_CALLER_MAX):
            assert tails.enter_context(console.opened(3, "GET", f"{MESSAGES}/tail", anna)).status == 200
        assert console.call(3, "GET", MESSAGES, anna).status == 429
    console.until_status(200, 3, "GET", MESSAGES, anna)


def test_a_killed_worker_fails_its_requests_and_is_replaced(console: SecureConsole) -> None:
    anna = console.log_in("anna")
    with console.opened(1, "GET", f"{MESSAGES}/tail", anna) as response:
        events = stream_events(response)
        next(events)
        for each in worker_ids(console.cluster.node(1)):
            os.kill(each, signal.SIGKILL)
        assert list(events)[-1]["status"] == 503
    console.until_status(200, 1, "GET", MESSAGES, anna)
    assert values_for(console, anna) == ["salary"] * 3


def test_a_worker_has_no_files_of_its_node_and_ends_when_the_node_is_killed(console: SecureConsole) -> None:
    node = console.cluster.node(2)
    with console.opened(2, "GET", f"{MESSAGES}/tail", console.log_in("anna")) as response:
        next(stream_events(response))
        (worker,) = worker_ids(node)
        files = [each.resolve() for each in Path(f"/proc/{worker}/fd").iterdir()]
        assert [each for each in files if each.is_relative_to(console.cluster.folder)] == [node.log]
        assert os.getpriority(os.PRIO_PROCESS, worker) > os.getpriority(os.PRIO_PROCESS, 0)
        console.cluster.kill(2)
    wait = ConditionWait("the worker has ended", LIMIT_S)
    while is_running(worker):
        wait.record_obstacle("it runs")
        time.sleep(wait.pause_s)


def is_running(process_id: int) -> bool:
    """A zombie process stays listed in /proc, but has an empty command line."""
    try:
        return bool(Path(f"/proc/{process_id}/cmdline").read_bytes())
    except OSError:
        return False
