"""Editing the compose file grows one node into three."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import confluent_kafka
import pytest

from tests.integration.operations.compose import ROOT, Compose, removed_afterwards
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("docker"), pytest.mark.timeout(900)]

PROJECT = "ottla-grown"
HOST = "127.0.0.3"
KAFKA = ",".join(f"{HOST}:1929{node}" for node in (1, 2, 3))
ALL = (1, 2, 3)


@pytest.fixture(scope="module")
def compose() -> Iterator[Compose]:
    with removed_afterwards(Compose(PROJECT, HOST)) as project:
        yield project


@pytest.fixture
def of_one(tmp_path: Path) -> Compose:
    """The same project before its file was edited: node 1 is the whole cluster."""
    text = (ROOT / "docker-compose.yml").read_text(encoding="utf-8")
    for now, before in (
        ("1@node1:9190,2@node2:9190,3@node3:9190\n", "1@node1:9190\n"),
        ('REPLICATION_FACTOR: "3"', 'REPLICATION_FACTOR: "1"'),
        ('INSYNC_REPLICAS: "2"', 'INSYNC_REPLICAS: "1"'),
    ):
        assert text.count(now) == 1
        text = text.replace(now, before)
    file = tmp_path / "docker-compose.yml"
    file.write_text(text, encoding="utf-8")
    return Compose(PROJECT, HOST, file)


def _lines(numbers: range) -> bytes:
    return b"".join(b"%d\n" % number for number in numbers)


def _read(consumer: confluent_kafka.Consumer, count: int) -> list[int]:
    found = consumer.consume(count, LIMIT_S)
    assert [each.error() for each in found if each.error()] == []
    return [int(each.value() or b"") for each in found]


def test_one_node_becomes_three_by_an_edit_and_groups_outlive_it(compose: Compose, of_one: Compose) -> None:
    compose("down", "-v")
    of_one("up", "-d", "node1")
    asyncio.run(of_one.until("healthy", (1,)))
    of_one.ottla(1, "topics create orders")
    of_one.ottla(1, "produce orders", _lines(range(10)))
    consumer = confluent_kafka.Consumer(
        {"bootstrap.servers": KAFKA, "group.id": "billing", "auto.offset.reset": "earliest"}
    )
    try:
        consumer.subscribe(["orders"])
        assert _read(consumer, 10) == list(range(10))
        compose("up", "-d", "node2", "node3")
        asyncio.run(compose.until("healthy", ALL))
        assert "reassign --replication-factor 3" in compose.ottla(3, "cluster describe --json")
        compose.ottla(3, "topics reassign --replication-factor 3 --wait")
        compose("kill", "node1")
        compose.ottla(3, "produce orders", _lines(range(10, 20)))
        assert _read(consumer, 10) == list(range(10, 20))
    finally:
        consumer.close()
