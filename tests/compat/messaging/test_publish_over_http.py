"""Publishing over HTTP with the commands of the docs and with Connect's client."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path

import google.rpc
import pytest

from ottla.local.cluster import LocalCluster
from ottla.local.layout import LocalNode
from tests.compat.clients.programs import node
from tests.support.examples import example, examples
from tests.support.three_nodes import ottla, three_nodes
from tests.support.timeouts import LIMIT_S
from tests.support.tracked import ROOT

pytestmark = pytest.mark.level("nightly")

CONNECT = Path(__file__).parent / "connect"
PUBLISHES, PULLS = example("grpc/http"), example("grpc/pull-script")
PUBLISH = "/ottla.v1.MessagingService/Publish"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """A cluster shared by all tests that inject no faults."""
    with three_nodes(tmp_path_factory.mktemp("cluster")) as made:
        yield made


@pytest.fixture
def orders(cluster: LocalCluster) -> Iterator[None]:
    """The topic that the page publishes to."""
    ottla(cluster, "topics", "create", "orders", "--replication-factor", "3")
    yield
    ottla(cluster, "topics", "delete", "orders")


def in_shell(asked: LocalNode, lines: str) -> str:
    """Run the page's shell lines against a node; return the output."""
    assert lines.count("127.0.0.1:19391") == 1
    lines = lines.replace("127.0.0.1:19391", asked.http)
    done = subprocess.run(["sh", "-ec", lines], check=True, capture_output=True, timeout=LIMIT_S)
    return done.stdout.decode()


@pytest.mark.usefixtures("orders")
def test_curl_publishes_at_each_node(cluster: LocalCluster) -> None:
    said = [in_shell(each, PUBLISHES) for each in cluster.nodes]
    assert [json.loads(each) for each in said] == [
        {"records": [{"partition": 0, "offset": f"{offset}"}]} for offset in range(3)
    ]
    found = ottla(cluster, "consume", "orders", "--from-beginning", "-e", "-f", "%k %v\n")
    assert found == "apple hello\n" * 3


@pytest.mark.usefixtures("orders")
@pytest.mark.needs("jq")
def test_a_script_processes_each_available_record_once(cluster: LocalCluster) -> None:
    for each in cluster.nodes:
        in_shell(each, PUBLISHES)
        assert in_shell(each, PULLS) == "apple hello\n"


@pytest.mark.needs("jq")
def test_the_page_about_workers_builds_a_queue_and_redrives_its_dead_letter(cluster: LocalCluster) -> None:
    command = f'ottla() {{ "{sys.executable}" -m ottla "$@" --bootstrap {cluster.bootstrap}; }}\n'
    build, redrive = examples("grpc/queue/"), example("grpc/redrive")
    wait = "until ottla dead-letters list billing | grep 'CardDeclined *the card has expired'; do sleep 0.1; done\n"
    said = in_shell(cluster.nodes[0], "".join([command, *build, wait, redrive]))
    first, redriven = (json.loads(each)["records"][0] for each in re.findall(r'(?m)^{.*"ackId".*', said))
    (shown,) = json.loads(example("grpc/pulled"))["records"]
    shown["ackId"], shown["record"]["timestampMs"] = first["ackId"], first["record"]["timestampMs"]
    assert first == shown
    assert redriven["record"]["keyText"] == "order-2"


@pytest.mark.needs("jq")
def test_the_page_about_controls_does_what_it_says(cluster: LocalCluster) -> None:
    command = f'ottla() {{ "{sys.executable}" -m ottla "$@" --bootstrap {cluster.bootstrap} 2>&1; }}\n'
    said = in_shell(cluster.nodes[0], "".join([command, *examples("grpc/control/")]))
    for expected in (
        r"mailer +0 +0 +retry",
        "mailer is paused until",
        "0 ready jobs, 1 waiting retry",
        r"remind-4711 +- +4711 +please pay",
        '"outcome":"SCHEDULED_OUTCOME_CANCELLED"',
        "digest is due next at",
        "cancelled 1 record",
    ):
        assert re.search(expected, said), said


@pytest.mark.usefixtures("orders")
@pytest.mark.needs("node")
def test_the_client_of_connect_publishes_and_understands_refusals(cluster: LocalCluster, tmp_path: Path) -> None:
    """In protobuf and JSON, compressed and not."""
    command = node(CONNECT, tmp_path)
    of_google = Path(next(iter(google.rpc.__path__))).parents[1]
    made = ["--include_imports", f"--descriptor_set_out={tmp_path / 'ottla.binpb'}"]
    files = ["ottla/v1/messaging.proto", "google/rpc/error_details.proto"]
    subprocess.run(
        [sys.executable, "-m", "grpc_tools.protoc", "-Iproto", f"-I{of_google}", *made, *files],
        cwd=ROOT,
        check=True,
        timeout=LIMIT_S,
    )
    address = f"http://{cluster.nodes[0].http}"
    done = subprocess.run(
        [*command, "publish.mjs", address, "orders"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        check=False,
    )
    refused = "NotFound UNKNOWN_TOPIC_OR_PARTITION"
    wanted = [line for offset in range(4) for line in (f"offset {offset}", refused)]
    assert done.stdout.splitlines() == wanted, done.stderr


def test_a_stopping_node_redirects_waiting_clients(tmp_path: Path) -> None:
    with three_nodes(tmp_path / "cluster") as own:
        strict = ("--replication-factor", "3", "--config", "min.insync.replicas=3")
        ottla(own, "topics", "create", "orders", *strict)
        own.kill(3)
        asked, health = (HTTPConnection(own.nodes[1].http, timeout=LIMIT_S) for _ in range(2))
        body = json.dumps({"topic": "orders", "records": [{"valueText": "hello"}]})
        asked.request("POST", PUBLISH, body, {"content-type": "application/json"})
        # This request is sent later, so its response shows that the node has received both.
        health.request("GET", "/livez")
        assert health.getresponse().status == 200
        own.stop(2)
        answer = asked.getresponse()
        assert (answer.status, json.load(answer)["code"]) == (503, "unavailable")
        asked.close()
        health.close()
