"""Runs the commands of docs/operations/backups.md, with a folder as the store."""

import json
import os
import random
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.request import urlopen

import pytest

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.ottla.cli import conftest
from tests.ottla.cli.conftest import Ottla
from tests.support.examples import example, examples
from tests.support.security_page import until

pytestmark = [pytest.mark.level("nightly"), pytest.mark.timeout(600)]
ottla = conftest.ottla


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """The files of three nodes."""
    port, settings = free_base_port(3, random.Random()), {"log.retention.check.interval.ms": "500"}
    cluster = LocalCluster.init(tmp_path / "ottla-data", base_port=port, settings=settings)
    try:
        yield cluster
    finally:
        cluster.down()


def shell(cluster: LocalCluster, script: str, **variables: str) -> str:
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = os.environ | {"PATH": path, "OTTLA_BOOTSTRAP": cluster.bootstrap} | variables
    result = subprocess.run(
        ["bash", "-ec", script], cwd=cluster.folder.parent, env=environment, capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def get(cluster: LocalCluster, path: str) -> str:
    with urlopen(cluster.nodes[0].http_url + path) as response:
        return str(response.read().decode())


def test_backup_page(cluster: LocalCluster, ottla: Ottla) -> None:
    def follow(name: str) -> str:
        return shell(cluster, example(f"backups/{name}"))

    assert "is intact" in follow("try")
    assert "ottla_backup_interval_seconds 300" in get(cluster, "/metrics")
    assert json.loads(get(cluster, "/api/v1/overview"))["restore_point_age_ms"] is not None
    assert "Group offsets are not restored" in follow("restore-topic")
    assert ottla("backup create").code == 0
    assert "choose one with --topic-id" in ottla("restore --topic orders").err
    deleted, _present = ottla("backup list --topic orders --json").facts
    assert "`ottla backup status --wait`" in ottla(f"restore --topic orders --topic-id {deleted['topic_id']}").err
    assert ottla("backup status --wait --json").facts["downloading_partitions"] == 0
    assert ottla("restore --topic", "").code == 2
    for point in ottla("backup list --json").facts:
        assert ottla(f"backup verify --at {point['time']} --json").facts == {"restore_point": point, "problems": []}
    assert follow("restore-cluster").endswith("no longer depends on the source.\n1\n2\n3\n")
    assert ottla("restore --json").facts["status"]["sources"] == []


def test_tiered_storage_page(cluster: LocalCluster, ottla: Ottla) -> None:
    write, read = examples("backups/tiered/")
    shell(cluster, write)
    until(lambda: ottla("topics describe clicks --json").facts[0]["partitions"][0]["storage"]["size_bytes"] == 0)
    output = shell(cluster, read)
    assert "LOCAL  REMOTE" in output
    assert output.endswith("1\n2\n3\n")
    assert ottla("topics trim clicks --offset 10").out == "clicks-0 now begins at offset 10\n"
    assert ottla("topics list --long --json").facts[0]["records"] == 990
    assert ottla("topics reassign clicks --replication-factor 2 --wait").code == 0
    assert ottla("topics reassign clicks --replication-factor 3 --wait").code == 0
    assert ottla("consume clicks --offset earliest --max-messages 1").out == "11\n"

    assert ottla("backup create").code == 0
    (last,) = cluster.folder.glob("backup/logs/*/*/0/*/*-1000-*")
    last.write_bytes(last.read_bytes()[:-1])
    verified = ottla("backup verify")
    assert verified.code == 1
    assert last.name in verified.err
    until(lambda: "`ottla backup accept-loss`" in ottla("cluster check").err)
    assert ottla("backup status").code == ottla("backup accept-loss", stdin="n\n").code == 1
    command = example("backups/accept-loss")
    assert shell(cluster, f"echo y | {command}").strip() == "accepted 1 loss"
    assert [
        ottla(command).code for command in ("backup create", "backup verify", "backup status", "cluster check")
    ] == [0] * 4


def test_a_partial_restore_point_needs_a_choice(cluster: LocalCluster, ottla: Ottla) -> None:
    shell(
        cluster,
        "ottla local up --backup; ottla topics create orders --replica-assignment 3; seq 3 | ottla produce orders",
    )
    shell(cluster, "ottla backup create; ottla local kill 3")
    created = ottla("backup create")
    assert (created.code, "created partial restore point" in created.out) == (1, True)
    assert "older in it: orders-0" in ottla("backup status").err
    assert "Add --partial for it, or --complete" in ottla("restore --topic orders --as copy").err
    for choice in ("partial", "complete"):
        said = ottla(f"restore --topic orders --as {choice} --{choice} --dry-run")
        assert (said.code, "parts of transactions" in said.out) == (0, choice == "partial")


def test_a_node_without_a_store_does_not_import_its_code(cluster: LocalCluster, ottla: Ottla) -> None:
    def imports() -> str:
        return "".join(node.log.read_text() for node in cluster.nodes)

    shell(cluster, "ottla local up 2>&1 | (! grep -E 'object_storage.runtime|obstore')", PYTHONPROFILEIMPORTTIME="1")
    assert ottla("topics create orders").code == ottla("topics list --long").code == 0
    assert "REMOTE" not in ottla("topics describe").out
    assert "has no backup" in ottla("backup status").err
    assert "ottla_backup" not in get(cluster, "/metrics")
    assert not json.loads(get(cluster, "/api/v1/overview"))["has_backup"]
    assert "object_storage.runtime" not in imports()
    assert ottla("local up --backup").code == 0
    assert "object_storage.runtime" in imports()
    assert "obstore" not in imports()
