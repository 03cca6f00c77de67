"""`ottla cluster scrub` and `accept-loss`, with real processes and files."""

import re

import pytest

from ottla import sync
from ottla.local.cluster import LocalCluster
from tests.ottla.cli.conftest import Ottla

pytestmark = pytest.mark.level("ci")


def test_a_scrub_repairs_what_it_can_and_names_the_command_for_the_rest(ottla: Ottla, cluster: LocalCluster) -> None:
    ottla("topics create payments --partitions 1")
    with sync.Producer(cluster.bootstrap) as producer:
        for amount in range(100, 106):
            producer.send_and_wait("payments", b"pay %d" % amount)
    assert ottla("cluster check --wait 30s").code == 0
    paths = sorted(cluster.folder.rglob("payments-0/*.log"))
    assert len(paths) == 3
    for path, amount in zip(paths, (100, 102, 103), strict=True):
        data = path.read_bytes().replace(b"pay %d" % amount, b"pay 900")
        with path.open("r+b") as file:
            file.write(data)
    assert ottla("cluster scrub --json").facts == {"ok": True, "nodes": [1, 2, 3, 4], "problems": []}

    for path in cluster.folder.rglob("payments-0/*.log"):
        data = path.read_bytes()
        assert b"pay 900" not in data
        with path.open("r+b") as file:
            file.write(data.replace(b"pay 104", b"pay 900"))
    assert ottla("cluster scrub").code == 1
    check = ottla("cluster check")
    (command,) = re.findall(r"`ottla ([^`]+)`", check.err)
    assert (check.code, command) == (1, "cluster accept-loss payments --partition 0 --offsets 4-4")
    assert ottla(command, stdin="y\n").code == 0
    assert ottla("cluster check --wait 30s").code == 0
    with sync.Consumer(cluster.bootstrap) as consumer:
        consumer.assign([("payments", 0)], start=0)
        values: list[bytes | None] = []
        while b"pay 105" not in values:
            values += (record.value for record in consumer.poll(1.0))
    assert values == [b"pay %d" % amount for amount in (100, 101, 102, 103, 105)]
