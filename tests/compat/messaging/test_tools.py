"""The commands of the gRPC guide, and the files for third-party programs: gRPC's service config and Envoy's."""

import json
import re
import socket
import subprocess
from collections.abc import Sequence
from pathlib import Path

import grpc
import pytest

from ottla import Embedded
from ottla.local.cluster import LocalCluster
from ottla.test_cluster.cluster import Cluster
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Record
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub
from tests.compat.clients.programs import go
from tests.compat.messaging.programs import EXAMPLES
from tests.compat.messaging.stopping_server import stopping_server
from tests.support.examples import example, examples
from tests.support.three_nodes import ottla, three_nodes
from tests.support.timeouts import LIMIT_S
from tests.support.tracked import ROOT

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("go")]

MODULE = Path(__file__).parent / "go"
GRPCURL = "github.com/fullstorydev/grpcurl/cmd/grpcurl"
ENVOY = (ROOT / "deploy/envoy/envoy.yaml").read_text("utf-8")


def test_the_commands_of_the_guide_work_on_a_new_cluster(tmp_path: Path) -> None:
    """Local nodes take the place of the containers."""
    (grpcurl,) = go(MODULE, GRPCURL, tmp_path / "grpcurl")
    publish, read = examples("grpc/grpcurl/")
    curl = example("grpc/events")
    _, create = example("grpc/start").splitlines()
    with three_nodes(tmp_path / "cluster") as cluster:
        ottla(cluster, *create.removeprefix("docker compose exec node1 ottla ").split())
        responses = [
            subprocess.run(
                command.replace("grpcurl", grpcurl, 1).replace("127.0.0.1:19091", cluster.node(1).grpc),
                shell=True,
                check=True,
                capture_output=True,
                timeout=LIMIT_S,
            ).stdout
            for command in (publish, read, curl.replace("127.0.0.1:19391", cluster.node(1).http))
        ]
    published, messages, events = responses
    assert json.loads(published) == json.loads(example("grpc/published"))
    first, second = map(json.loads, re.findall(rb"^{.*?^}", messages, re.DOTALL | re.MULTILINE))
    assert list(first) == ["cursor"]
    assert [item["record"]["value_text"] for item in second["records"]] == ["hello"]
    assert events.count(b'"valueText":"hello"') == 1
    assert events.endswith(b"event: end\ndata: {}\n\n")


def test_grpcurl_logs_in_as_the_guide_says(tmp_path: Path) -> None:
    (grpcurl,) = go(MODULE, GRPCURL, tmp_path / "grpcurl")
    variables = "".join(re.findall(r"^export .*\n", example("grpc/tls"), re.MULTILINE))
    options = example("grpc/grpcurl-tls").strip()
    publish = example("grpc/grpcurl/publish").replace("grpcurl", grpcurl, 1).replace("-plaintext", options)
    with Embedded(tmp_path / "ottla-data", nodes=1, processes=True, secure=True) as cluster:
        cluster.topic("orders")
        publish = publish.replace("127.0.0.1:19091", LocalCluster(tmp_path / "ottla-data").node(1).grpc)
        subprocess.run(["sh", "-ec", variables + publish], cwd=tmp_path, check=True, timeout=LIMIT_S)
        assert len(cluster.read("orders")) == 1


def test_the_code_of_the_guide_is_from_the_python_example() -> None:
    sources = [path.read_text("utf-8") for path in EXAMPLES.glob("python/*.py")]
    lines = {line.strip() for source in sources for line in source.splitlines()}
    code = "".join(examples("grpc/excerpt/"))
    assert {line.strip() for line in code.splitlines()} - lines == {"..."}


def test_the_service_config_repeats_calls_and_limits_their_time(ottla_cluster: Cluster) -> None:
    options = [("grpc.service_config", (ROOT / "proto/service_config.json").read_text("utf-8"))]
    request = pb.PublishRequest(topic=ottla_cluster.topic(), records=[Record(value=b"x")], request_id="once")
    with (
        stopping_server() as (stopping, was_called),
        grpc.insecure_channel(f"ipv4:{stopping},{ottla_cluster.grpc}", options) as channel,
    ):
        client = MessagingServiceStub(channel)
        ottla_cluster.wait_until(lambda: client.Publish(request).records and was_called(), timeout=LIMIT_S)
    assert len(ottla_cluster.read(request.topic)) == 1
    # Like a hanging node, this socket accepts connections and never responds.
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        grpc.insecure_channel(f"127.0.0.1:{silent.getsockname()[1]}", options) as channel,
        pytest.raises(grpc.RpcError, match="DEADLINE_EXCEEDED"),
    ):
        MessagingServiceStub(channel).Publish.future(request, wait_for_ready=True).result(LIMIT_S)


def test_the_repeat_of_a_request_without_an_id_is_refused(ottla_cluster: Cluster) -> None:
    options = [("grpc.service_config", (ROOT / "proto/service_config.json").read_text("utf-8"))]
    request = pb.PublishRequest(topic=ottla_cluster.topic(), records=[Record(value=b"x")])
    stored: list[pb.PublishResponse] = []
    with (
        stopping_server() as (stopping, was_called),
        grpc.insecure_channel(f"ipv4:{stopping},{ottla_cluster.grpc}", options) as channel,
    ):
        client = MessagingServiceStub(channel)

        def has_reached_the_stopping_server() -> bool:
            stored.append(client.Publish(request))
            return was_called()

        with pytest.raises(
            grpc.RpcError, match=r"(?s)FAILED_PRECONDITION.*may have stored its records: set request_id"
        ):
            ottla_cluster.wait_until(has_reached_the_stopping_server, timeout=LIMIT_S)
        atomic, repeat = pb.PublishAtomicRequest(publishes=[request]), (("grpc-previous-rpc-attempts", "1"),)
    with grpc.insecure_channel(ottla_cluster.grpc.split(",")[0], [("grpc.enable_retries", 0)]) as channel:
        client = MessagingServiceStub(channel)
        with pytest.raises(grpc.RpcError, match="FAILED_PRECONDITION"):
            client.PublishAtomic(atomic, metadata=repeat)
        atomic.request_id = "once"
        client.PublishAtomic(atomic, metadata=repeat)
        messages = [pb.StreamPublishRequest(), *(pb.StreamPublishRequest(publish=request) for _ in range(2))]
        messages[1].publish.request_id = "in a stream"
        responses = client.StreamPublish(iter(messages), metadata=repeat)
        assert [len(next(responses).published.records) for _ in range(2)] == [0, 1]
        with pytest.raises(grpc.RpcError, match=r"(?s)FAILED_PRECONDITION.*set request_id"):
            next(responses)
    assert len(ottla_cluster.read(request.topic)) == len(stored) + 2


def judged(checker: Sequence[str], text: str) -> str:
    """Validate a configuration against Envoy's protos."""
    return subprocess.run(checker, input=text, capture_output=True, text=True, timeout=LIMIT_S, check=False).stderr


def test_envoy_accepts_its_config_file(tmp_path: Path) -> None:
    """Debian and conda-forge lack Envoy itself, but its protos define all fields and their valid values."""
    checker = go(MODULE, "envoy.go", tmp_path / "envoy")
    assert judged(checker, ENVOY) == ""
    assert "interval_" in judged(checker, ENVOY.replace("interval:", "interval_:"))
    assert "StatPrefix" in judged(checker, ENVOY.replace("stat_prefix: ottla", 'stat_prefix: ""'))
