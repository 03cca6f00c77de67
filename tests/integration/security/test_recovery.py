"""The first administrator, the audit log in a topic, and the recovery commands of docs/operations/security.md."""

import asyncio
import json
import stat
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

import ottla
import ottla.sync
from ottla.certificates.certificate_folder import CertificateFolder
from ottla.kraft.metadata.topic_names import AUDIT_TOPIC
from ottla.local.errors import LocalClusterError
from tests.cluster.security.authentication.logins_lab import basic
from tests.integration.node_logs import assert_quiet
from tests.integration.security.login_node import ADMIN_PASSWORD, CANARY, LoginNode
from tests.integration.security.tls_cluster import write_toml
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LoginNode]:
    """Its data directory has a path that is too long for the address of a socket."""
    made = LoginNode(tmp_path_factory.mktemp("recovery") / ("long" * 20))
    try:
        asyncio.run(made.local.up())
        yield made
    finally:
        made.local.down()
        assert_quiet([made.node.log])


def test_a_lost_password_is_replaced_and_the_first_one_never_returns(node: LoginNode) -> None:
    assert node.http("/metrics", basic("admin", ADMIN_PASSWORD))[0] == 200
    assert stat.S_IMODE((node.data / "recovery").stat().st_mode) == 0o700
    recover = ("users", "recover", "admin", "--data-dir", str(node.data))
    code, output = node.command(*recover, "--generate", "--json", password="lost")
    assert code == 0, output
    password = json.loads(output)["password"]
    assert '"event":"recovery"' in node.audit_text()
    assert node.audited(event="credential_set", client_id="recovery", resource="user:admin")
    node.local.kill(1)
    code, output = node.command(*recover, "--generate")
    assert (code, "no node with SASL or an authorizer runs in" in output) == (1, True)
    asyncio.run(node.local.up())
    assert [node.http("/metrics", basic("admin", each))[0] for each in (password, ADMIN_PASSWORD)] == [200, 401]
    assert password not in node.audit_text() + node.node.log.read_text()
    assert node.command(*recover, "--password-file", str(node.password_file))[0] == 0


def test_an_acl_that_locks_everybody_out_is_removed(node: LoginNode) -> None:
    with ottla.sync.Admin(node.client()) as admin:
        admin.set_password("anna", CANARY)
    for resource in (("--cluster",), ("--topic", "secrets")):
        assert node.command("acls", "add", "--deny", "User:*", "--operation", "all", *resource)[0] == 0
    assert node.command("acls", "list", user="anna", password=CANARY)[0] == 1
    code, output = node.command("acls", "recover", "--principal", "User:anna", "--data-dir", str(node.data))
    assert (code, output.count("added: "), output.count("removed: ")) == (0, 1, 1), output
    remove = ("acls", "remove", "--deny", "User:*", "--operation", "all", "--topic", "secrets")
    assert node.command(*remove, user="anna", password=CANARY)[0] == 0
    assert node.audited(event="recovery", operation="restore access", resource="User:anna")
    assert node.audited(event="acl_deleted", client_id="recovery", resource="cluster:kafka-cluster")


def test_expired_certificates_are_renewed_while_the_node_runs_or_is_down(node: LoginNode) -> None:
    def renewed(days: int) -> bool:
        assert node.command("certs", "renew", "--dir", str(node.tls.certs.folder), "--days", str(days))[0] == 0
        asyncio.run(node.local.up())
        ca = node.audited(event="certificates_loaded", listener="HTTP_TLS")[0]["detail"].partition(", ")[2]
        detail = f"certificate until {datetime.now(UTC) + timedelta(days):%Y-%m-%d}, {ca}"
        assert node.audited(event="certificates_loaded", listener="HTTP_TLS", detail=detail)
        return node.http("/readyz", tls=node.tls_context())[0] == 200

    # These certificates expire in a few seconds.
    CertificateFolder(node.tls.certs.folder, 1, datetime.now(UTC) - timedelta(days=1, seconds=-5)).renew_all()
    with pytest.raises(OSError, match="certificate has expired"):  # noqa: PT012
        while True:
            node.http("/readyz", tls=node.tls_context())
            time.sleep(0.2)
    assert renewed(100)
    node.local.down()
    CertificateFolder(node.tls.certs.folder, 1, datetime.now(UTC) - timedelta(days=2)).renew_all()
    with pytest.raises(LocalClusterError, match="expired"):
        asyncio.run(node.local.up())
    assert renewed(200)


def test_security_is_turned_on_later_with_the_audit_log_in_a_topic(tmp_path: Path) -> None:
    node = LoginNode(tmp_path, {"audit.log.destination": "topic"})
    secured = node.node.settings()
    write_toml(
        node.node.config, {key: secured[key] for key in ("node.id", "controller.quorum.voters", "listeners", "log.dir")}
    )

    async def run() -> None:
        async with ottla.Admin(node.client()) as admin, ottla.Producer(node.client()) as producer:
            await admin.delete_user("admin", mechanisms=["SCRAM-SHA-256"])
            while AUDIT_TOPIC not in [each.name for each in await admin.topics()]:  # noqa: ASYNC110
                await asyncio.sleep(0.1)
            with pytest.raises(ottla.BrokerError, match="only nodes write"):
                await producer.send_and_wait(AUDIT_TOPIC, b"forged")
            with pytest.raises(ottla.BrokerError, match="cannot be deleted"):
                await admin.delete_topic(AUDIT_TOPIC)
        async with ottla.Consumer(node.client(), group_id="g") as consumer:
            await consumer.subscribe([AUDIT_TOPIC])
            changes = []
            async for record in consumer:
                event = json.loads(record.value or b"")
                changes += [event["event"]] * (event.get("resource") == "user:admin")
                if "credential_deleted" in changes:
                    break
        assert changes == ["credential_set", "credential_set", "credential_deleted"]

    try:
        asyncio.run(node.local.up())
        assert not {"audit", "recovery"} & {each.name for each in node.data.iterdir()}
        node.local.down()
        write_toml(node.node.config, secured)
        asyncio.run(node.local.up())
        asyncio.run(asyncio.wait_for(run(), LIMIT_S))
        node.local.down()
        node.password_file.unlink()
        asyncio.run(node.local.up())
        assert node.http("/metrics", basic("admin", ADMIN_PASSWORD))[0] == 200
    finally:
        node.local.down()
    assert_quiet([node.node.log])
