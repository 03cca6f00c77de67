"""`ottla acls`, `ottla users` and Kafka's commands for them, and the HTTP listener, on a real node."""

import asyncio
import json
import random
import shlex
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import confluent_kafka.admin
import pytest

from ottla.client.admin import Admin
from ottla.client.security.acl_roles import TOPIC, allowing_acls
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.ottla.cli.conftest import Ottla
from tests.support.examples import example, examples

pytestmark = pytest.mark.level("nightly")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """One node. Its clients may administer it for as long as the cluster has no ACL."""
    made = LocalCluster.init(
        tmp_path_factory.mktemp("cluster"),
        nodes=1,
        base_port=free_base_port(1, random.Random()),
        settings={"authorizer.class.name": "standard", "allow.everyone.if.no.acl.found": "true"},
    )
    try:
        asyncio.run(made.up())
        yield made
    finally:
        made.down()


@pytest.fixture
def kafka(cluster: LocalCluster) -> str:
    return f"--bootstrap-server {cluster.nodes[0].kafka}"


def test_the_commands_of_the_page_work(ottla: Ottla, cluster: LocalCluster, tmp_path: Path) -> None:
    (tmp_path / "billing.txt").write_text("pencil\n", encoding="utf-8")
    page = "".join(examples("access/commands/"))
    page = page.replace("billing.txt", str(tmp_path / "billing.txt")).replace("127.0.0.1:19291", cluster.nodes[0].kafka)
    commands = [shlex.split(line)[1:] for line in page.splitlines() if line.startswith("ottla ")]
    assert len(commands) > 10
    for words in commands:
        done = ottla("", *words, stdin="pencil\n")
        assert done.code == 0, (words, done)
    for principal in ("shop", "reports", "*"):
        assert ottla(f"acls remove --principal User:{principal}").code == 0
    assert ottla("acls list --json").facts == []
    ottla("acls add --allow User:anna --operation write --topic orders")
    command, _, printed = example("access/explain").removeprefix("$ ottla ").partition("\n")
    assert ottla(command)[:2] == (1, printed)
    assert ottla(printed.splitlines()[-1].strip().removeprefix("ottla ")).code == 0
    assert ottla(command).out.startswith("allowed: an ACL allows it\n  --allow User:anna --operation read")


def test_users_are_created_once_and_a_generated_password_is_printed(ottla: Ottla, kafka: str) -> None:
    assert len(ottla("users create carl --generate --mechanism SCRAM-SHA-512 --json").facts["password"]) == 32
    assert "already exists" in ottla("users create carl", stdin="pencil\n").err
    assert "has no password" in ottla("users rotate carl").err
    assert "RESOURCE_NOT_FOUND" in ottla("users rotate nobody --generate").err
    tool = f"kafka-configs {kafka} --user carl"
    assert ottla(f"{tool} --alter --add-config SCRAM-SHA-256=[iterations=8192,password=pencil]").code == 0
    assert "pencil" not in "".join(ottla(f"{tool} --alter --add-config SCRAM-SHA-256=password=pencil")[1:])
    assert ottla(f"{tool} --alter --delete-config SCRAM-SHA-512").code == 0
    described = "SCRAM credential configs for user-principal 'carl' are SCRAM-SHA-256=iterations=8192\n"
    assert ottla(f"{tool} --describe").out == described
    assert {"name": "carl", "iterations": {"SCRAM-SHA-256": 8192}} in ottla("users list --json").facts


def test_kafka_acls_adds_lists_and_removes(ottla: Ottla, kafka: str) -> None:
    tool = f"kafka-acls {kafka}"
    assert ottla(f"{tool} --add --allow-principal User:dora --operation DescribeConfigs --topic bills").code == 0
    assert ottla(f"{tool} --list --topic bills").out == (
        "Current ACLs for resource `ResourcePattern(resourceType=TOPIC, name=bills, patternType=LITERAL)`:\n"
        "\t(principal=User:dora, host=*, operation=DESCRIBE_CONFIGS, permissionType=ALLOW)\n\n"
    )
    for answer, is_left in (("n", True), ("y", False)):
        ottla(f"{tool} --remove --topic bills", stdin=f"{answer}\n")
        assert bool(ottla(f"{tool} --list --topic bills").out) == is_left


def test_http_needs_the_same_rights(ottla: Ottla, cluster: LocalCluster) -> None:
    """A second listener must not be a way around the ACLs."""

    def status(path: str, body: object = None) -> int:
        data = None if body is None else json.dumps(body).encode()
        url = f"http://{cluster.nodes[0].http}{path}"
        try:
            with urllib.request.urlopen(urllib.request.Request(url, data, {"content-type": "application/json"})) as got:
                return int(got.status)
        except urllib.error.HTTPError as error:
            with error:
                return error.code

    def statuses() -> list[int]:
        pages = ("/metrics", "/metrics/cluster", "/metrics/targets", "/public_metrics")
        calls = {
            "Publish": {"topic": "web", "records": [{"valueText": "apple"}]},
            "Pull": {"group": "web", "topics": ["web"]},
            "Acknowledge": {"group": "web"},
        }
        return [*map(status, pages), *(status(f"/ottla.v1.MessagingService/{it}", body) for it, body in calls.items())]

    assert ottla("topics create web").code == 0
    assert statuses() == [200] * 7
    ottla("acls add --allow User:ANONYMOUS --operation all --cluster")
    operations = "--operation describe --operation read --operation write"
    ottla(f"acls add --deny User:ANONYMOUS {operations} --cluster --topic web --group web")
    assert statuses() == [403] * 7
    assert [status("/livez"), status("/readyz")] == [200, 200]
    assert "may not DESCRIBE the cluster" in ottla("acls list").err
    assert ottla("acls remove --principal User:ANONYMOUS").code == 0


def test_librdkafka_manages_acls_and_users_and_sees_a_denial(ottla: Ottla, cluster: LocalCluster) -> None:
    config: dict[str, Any] = {"bootstrap.servers": cluster.nodes[0].kafka}
    admin: Any = confluent_kafka.admin
    client = admin.AdminClient(config)
    fields: Any = ("TOPIC", "vault", "LITERAL", "User:ANONYMOUS", "*", "DESCRIBE", "ALLOW")
    assert ottla("topics create vault").code == 0
    (created,) = client.create_acls([admin.AclBinding(*fields)]).values()
    created.result(10)
    assert client.describe_acls(admin.AclBindingFilter(*fields)).result(10) == [admin.AclBinding(*fields)]

    errors: list[Any] = []
    producer = confluent_kafka.Producer(config)
    producer.produce("vault", b"gold", on_delivery=lambda error, _: errors.append(error))
    producer.flush(10)
    assert [error.name() for error in errors] == ["TOPIC_AUTHORIZATION_FAILED"]
    (deleted,) = client.delete_acls([admin.AclBindingFilter(*fields)]).values()
    assert deleted.result(10) == [admin.AclBinding(*fields)]

    wanted = admin.ScramCredentialInfo(admin.ScramMechanism.SCRAM_SHA_512, 8192)
    upsertion = admin.UserScramCredentialUpsertion("erik", wanted, b"pencil", b"salt" * 4)
    client.alter_user_scram_credentials([upsertion])["erik"].result(10)
    (found,) = client.describe_user_scram_credentials(["erik"])["erik"].result(10).scram_credential_infos
    assert (found.mechanism, found.iterations) == (wanted.mechanism, wanted.iterations)


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ("--deny User:eve --operation write --topic t --host 127.0.0.0/8", "single IP addresses"),
        ("--deny User:eve --operation write --topic t --host 2001:DB8::7", "single IP addresses"),
        ("--deny User:eve --operation write --topic t --host 0.0.0.0", "single IP addresses"),
        ("--deny user:eve --operation write --topic t", "write User:eve"),
        ("--deny User:eve --operation write --topic pay*", "a prefix without *"),
        ("--deny User:eve --operation write --topic * --prefixed", "a prefix without *"),
        ("--deny User:eve --operation write --group g", "has no operation write"),
    ],
)
def test_an_acl_that_can_never_match_is_refused(ottla: Ottla, options: str, reason: str) -> None:
    done = ottla(f"acls add {options}")
    assert (done.code, reason in done.err) == (2, True), done.err


def test_an_acl_that_can_never_match_can_be_removed(ottla: Ottla, cluster: LocalCluster, kafka: str) -> None:
    async def add_with_the_sdk() -> None:
        async with Admin(cluster.nodes[0].grpc) as admin:
            await admin.create_acls(allowing_acls("user:eve", ["write"], TOPIC, "t"))

    assert "never matches" in ottla(f"kafka-acls {kafka} --add --allow-principal user:eve --topic t").err
    asyncio.run(add_with_the_sdk())
    assert ottla("acls remove --allow user:eve --operation write --topic t").code == 0


def test_a_denial_warns_of_readable_copies_and_prints_the_rule_that_closes_them(ottla: Ottla) -> None:
    for topic in (
        "payroll",
        "hr.payroll.retry-log",
        "hr.dead-letters",
        "payroll-hr-dlt",
        "payroll-eu",
        "payroll-eu-dlt",
    ):
        assert ottla(f"topics create {topic} --partitions 1").code == 0
    ottla("acls add --allow User:ANONYMOUS --operation all --topic payroll --topic hr.payroll.retry-log")
    ottla("acls add --allow User:eve --operation read --topic hr. --prefixed")
    ottla("acls add --allow User:ANONYMOUS --operation all --topic hr. --prefixed")
    explain = "acls explain --principal User:eve --operation read --topic payroll"
    for done in (ottla("acls add --deny User:eve --operation all --topic payroll"), ottla(explain)):
        assert "failed records of payroll in hr.dead-letters, payroll-hr-dlt. This" in done.err
    (rule,) = (line.split(maxsplit=1)[1] for line in done.err.splitlines() if line.startswith("  ottla"))
    assert ottla(rule).code == 0
    assert "failed records" not in ottla(explain).err
