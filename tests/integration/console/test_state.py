"""The overview, the brokers and the clients on a secure cluster: through the API, the command line and a browser."""

import json
import subprocess
import sys
import tarfile
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import expect

from ottla import TopicPartition
from ottla.errors import OttlaError
from ottla.retries.core import dead_letter_records as dead
from ottla.sync import Consumer, Producer
from ottla.test_cluster.waiting import ConditionWait
from ottla.v1 import admin_pb2 as pb
from tests.integration.console.secure_console import PASSWORD, SecureConsole, running_secure_console
from tests.integration.console.tab import ConsoleTab
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

CANARY = "canary-7f3a9c"
SECRETS = {
    "ssl.key.password": CANARY,
    "listener.name.kafka.ssl.key.password": CANARY,
    "sasl.oauthbearer.jwks.endpoint.url": f"https://keys:{CANARY}@127.0.0.1:1/jwks",
    "sasl.oauthbearer.expected.audience": "ottla",
    "sasl.enabled.mechanisms": "SCRAM-SHA-512,PLAIN",
}
GROUP, HIDDEN = "billing", "salaries"


def may_describe(kind: pb.AclResourceType.ValueType, name: str) -> pb.Acl:
    return pb.Acl(
        resource_type=kind,
        resource_name=name,
        pattern_type=pb.ACL_PATTERN_TYPE_LITERAL,
        principal="User:anna",
        host="*",
        operation=pb.ACL_OPERATION_DESCRIBE,
        permission=pb.ACL_PERMISSION_ALLOW,
    )


def write_records(console: SecureConsole) -> None:
    """The group is 20 records behind in orders and 7 in the hidden topic. Two of its three dead letters wait."""
    access = console.cluster.admin_access()
    letter = dead.dead_letter_headers((), dead.RecordOrigin("orders", 0, 0, 0, GROUP), dead.FailureReason("KeyError"))
    with Producer(access) as producer:
        for topic, partition, count in (("orders", 0, 15), ("orders", 1, 10), (HIDDEN, 0, 7)):
            for _ in range(count):
                producer.send(topic, b"value", key=b"key", partition=partition)
        for headers in (letter, letter, letter, dead.decision_headers(dead.DeadLetterVerdict.DISCARDED, [1])):
            producer.send(f"{GROUP}.dead-letters", b"", headers=headers)
    for group in (GROUP, f"{HIDDEN}-group"):
        with Consumer(access, group_id=group) as consumer:
            offsets = {("orders", 0): 5, ("orders", 1): 0, (HIDDEN, 0): 0}
            consumer.commit({TopicPartition(*where): offset for where, offset in offsets.items()})


@pytest.fixture(scope="module")
def console(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecureConsole]:
    """anna may describe the cluster, the topic orders and the group."""
    for made in running_secure_console(tmp_path_factory.mktemp("state") / "cluster", SECRETS):
        with made.admin() as admin:
            admin.create_topic("orders", partitions=3)
            admin.create_topic(HIDDEN, partitions=1, configs={"cleanup.policy": "compact"})
            admin.create_topic(f"{GROUP}.dead-letters", partitions=1)
            kinds = (pb.ACL_RESOURCE_TYPE_CLUSTER, pb.ACL_RESOURCE_TYPE_TOPIC, pb.ACL_RESOURCE_TYPE_GROUP)
            admin.create_acls(list(map(may_describe, kinds, ("kafka-cluster", "orders", GROUP), strict=True)))
        write_records(made)
        made.add_user("anna")
        yield made


@pytest.fixture(scope="module")
def admin(console: SecureConsole) -> Mapping[str, str]:
    return dict(console.cluster.admin_access().credentials().grpc_metadata())


def until(console: SecureConsole, login: Mapping[str, str], path: str, holds: Callable[[Any], object]) -> Any:
    wait = ConditionWait(f"{path} has the expected content", LIMIT_S)
    while (answer := console.call(2, "GET", f"/api/v1{path}", login)).status != 200 or not holds(answer.body):
        wait.record_obstacle(str(answer.body))
        time.sleep(wait.pause_s)
    return answer.body


def run_command(console: SecureConsole, *words: str) -> str:
    command = [sys.executable, "-m", "ottla", *words, "--client-config", str(console.cluster.security.admin_file)]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=LIMIT_S).stdout


def test_any_node_shows_topics_lag_and_dead_letters(console: SecureConsole, admin: Mapping[str, str]) -> None:
    def is_complete(topic: Any) -> bool:
        """A view leaves out the part of a node that answers late."""
        ends = [each.get("high_watermark") for each in topic["partitions"]]
        lags = [(each["group"], each["lag"]) for each in topic["groups"]]
        return ends == [15, 10, 0] and lags == [(GROUP, 20), (f"{HIDDEN}-group", 20)]

    path = f"/groups/{GROUP}/lag"
    until(console, admin, path, lambda it: (it["summary"]["lag"], it["summary"]["dead_letters"]) == (27, 2))
    topic = until(console, admin, "/topics/orders", is_complete)
    assert topic["summary"]["records"] == 25
    until(console, admin, f"/groups/{GROUP}/history", lambda it: it["lag"][-1] == 27)
    until(console, admin, "/topics/orders/history", lambda it: it["size_bytes"][-1] == topic["summary"]["size_bytes"])
    # The fixture's writes may precede the first sample of their node, and a latency needs two samples.
    with Producer(console.cluster.admin_access()) as producer:
        producer.send(HIDDEN, b"value", key=b"key")
    until(console, admin, "/history", lambda it: it["groups"]["lag"][-1] == 56 and any(it["ack_p99_ms"]))


def test_views_leave_out_what_the_caller_may_not_describe(console: SecureConsole, admin: Mapping[str, str]) -> None:
    anna = console.log_in("anna", 2)
    until(console, anna, "/history", lambda it: it["groups"]["lag"][-1] == 20)
    for path in ("/overview", "/topics", "/topics/orders", "/groups", f"/groups/{GROUP}/lag"):
        until(console, admin, path, lambda it: HIDDEN in str(it))
        assert HIDDEN not in str(until(console, anna, path, bool)), path
    assert until(console, anna, "/groups", lambda it: it["groups"])["groups"][0]["dead_letters"] is None
    assert until(console, anna, "/clients", bool)["quotas"] is None
    for path in (f"/topics/{HIDDEN}", f"/topics/{HIDDEN}/history", f"/groups/{HIDDEN}-group/history", "/support/1"):
        assert console.call(2, "GET", f"/api/v1{path}", anna).status == 403, path


def log_in(tab: ConsoleTab, console: SecureConsole, user: str, password: str) -> None:
    body = {"user": user, "password": password}
    assert tab.context.request.post(f"https://{console.address(2)}/api/v1/session", data=body).ok


@pytest.mark.needs("chromium")
def test_the_clients_page_shows_software_throttling_and_errors(console: SecureConsole, tab: ConsoleTab) -> None:
    access = console.cluster.admin_access()
    assert not isinstance(access, str)
    log_in(tab, console, "admin", access.credentials().password.reveal())
    with console.admin() as admin, Producer(access) as producer:
        admin.alter_client_quotas({"user": "admin"}, set_={"producer_byte_rate": 5000})
        tab.visit(console.address(2), "/clients", "https")
        expect(tab.page.get_by_role("table", name="Quotas")).to_contain_text("user admin")
        with pytest.raises(OttlaError, match="key"):
            producer.send_and_wait(HIDDEN, bytes(60_000))
        expect(tab.page.get_by_role("table", name="Connections")).to_contain_text("ottla-python")
        expect(tab.page.get_by_role("table", name="Errors")).to_contain_text("INVALID_RECORD")
        expect(tab.page.get_by_role("table", name="Throttling")).to_contain_text("producer_byte_rate")
        tab.check_page()
    expect(tab.page.get_by_text("No clients")).to_be_visible()


def test_top_prints_the_overview(console: SecureConsole) -> None:
    assert [each["node_id"] for each in json.loads(run_command(console, "top", "--json"))["nodes"]] == [1, 2, 3]
    # After a stall of the host, the quorum has no leader for a moment.
    wait = ConditionWait("`ottla top` names the quorum's leader", LIMIT_S)
    while "quorum: node" not in (lines := run_command(console, "top", "--once")):
        wait.record_obstacle(lines)
    assert all(each in lines for each in ("serving", "ack p99")), lines


@pytest.mark.needs("chromium")
def test_pages_and_commands_continue_without_a_node(console: SecureConsole, tab: ConsoleTab, tmp_path: Path) -> None:
    log_in(tab, console, "anna", PASSWORD)
    tab.visit(console.address(2), "/?range_s=60", "https")
    health = tab.page.get_by_role("region", name="Health")
    expect(health).to_contain_text("leads the quorum")
    expect(tab.page.get_by_role("img", name="Ack latency")).to_be_visible()
    console.cluster.kill(1)
    expect(health).to_contain_text("Node 1 is unavailable.")
    expect(health).to_contain_text("3 partitions of orders are under-replicated.")
    expect(health).to_contain_text("If it is lost, start it with an empty data directory")
    # The other two nodes have a replica of each partition already.
    expect(health).not_to_contain_text("--move-off")
    tab.check_page()
    health.get_by_role("link", name="Nodes").click()
    expect(tab.page.get_by_role("table", name="Nodes")).to_contain_text("unreachable")
    expect(tab.page.get_by_role("table", name="Follower lag")).to_contain_text("out of sync")
    expect(tab.page.get_by_role("table", name="ISR history")).to_contain_text("Node 1 left")
    tab.check_page()
    until(console, console.log_in("anna", 2), "/brokers", lambda it: it["slow_followers"])
    urls = ",".join(node.http_url for node in console.cluster.nodes)
    assert "Node 1 is unavailable" in run_command(console, "top", "--once", "--url", urls)
    check_report(console, tmp_path / "report.tar.gz")


def check_report(console: SecureConsole, file: Path) -> None:
    written = json.loads(run_command(console, "cluster", "report", "--json", "--output", str(file)))
    assert (written["nodes"], list(written["missing"])) == ([2, 3], ["node 1"])
    with tarfile.open(file) as archive:
        files = {each.name.partition("/")[2]: archive.extractfile(each) for each in archive.getmembers()}
        texts = {name: each.read().decode() for name, each in files.items() if each}
    assert "ssl.key.password=[hidden]" in texts["node3/settings.txt"]
    assert "ottla_ready" in texts["node3/metrics.txt"]
    assert "serving" in texts["node3/log.txt"]
    assert "fenced" in texts["events.json"]
    assert [name for name, text in texts.items() if CANARY in text or "PRIVATE KEY" in text] == []
