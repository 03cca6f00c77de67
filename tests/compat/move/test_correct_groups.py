"""`check_copy.py compare` moves groups to their places in the copy, and never past a record that they have not read.

A second Ottla node stands in for Kafka.
"""

import asyncio
import random
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from deploy.mirror_maker import check_copy
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

COPIED = range(100)


@pytest.fixture
def clusters(tmp_path: Path) -> Iterator[dict[str, str]]:
    """The addresses of the old and the new cluster, which have the same records."""
    with ExitStack() as cleanup:
        addresses = {}
        for alias in ("old", "new"):
            cluster = LocalCluster.init(tmp_path / alias, nodes=1, base_port=free_base_port(1, random.Random()))
            cleanup.callback(cluster.down)
            asyncio.run(cluster.up())
            addresses[alias] = cluster.node(1).kafka
            produce(addresses[alias], COPIED)
        lines = ["topics.exclude = __.*", *(f"{alias}.bootstrap.servers = {addresses[alias]}" for alias in addresses)]
        (tmp_path / "mm2.properties").write_text("\n".join(lines), encoding="utf-8")
        yield addresses


def produce(address: str, numbers: range) -> None:
    producer = Producer({"bootstrap.servers": address, "enable.idempotence": True})
    for number in numbers:
        producer.produce("orders", b"%d" % number, partition=0, timestamp=1_700_000_000_000 + number)
    assert producer.flush(LIMIT_S) == 0


def consumer_of(address: str, group: str) -> closing[Consumer]:
    return closing(Consumer({"bootstrap.servers": address, "group.id": group, "enable.auto.commit": False}))


def commit(address: str, **offsets: int) -> None:
    for group, offset in offsets.items():
        with consumer_of(address, group) as consumer:
            consumer.commit(offsets=[TopicPartition("orders", 0, offset)], asynchronous=False)


def committed(address: str, group: str) -> int:
    with consumer_of(address, group) as consumer:
        return int(consumer.committed([TopicPartition("orders", 0)], LIMIT_S)[0].offset)


def compare(folder: Path, *options: str) -> str:
    command = [sys.executable, check_copy.__file__, "compare", str(folder / "mm2.properties"), *options]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_low_offsets_are_raised_but_never_past_the_records_of_new_producers(
    clusters: dict[str, str], tmp_path: Path
) -> None:
    old, new = clusters["old"], clusters["new"]
    commit(old, behind=60, done=100)
    commit(new, behind=1, done=50)
    assert "orders-0: group behind would repeat up to 59 records: add --correct-groups" in compare(tmp_path)
    assert committed(new, "behind") == 1
    compare(tmp_path, "--correct-groups")
    assert [committed(new, group) for group in ("behind", "done")] == [60, 100]

    produce(new, range(100, 120))
    commit(old, low=100, missing=100)
    commit(new, low=7)
    compare(tmp_path, "--correct-groups")
    assert [committed(new, group) for group in ("behind", "done", "low", "missing")] == [60, 100, 100, 100]


@pytest.mark.parametrize("alias", ["old", "new"])
def test_the_offset_of_a_group_with_a_member_is_not_raised(
    alias: str, clusters: dict[str, str], tmp_path: Path
) -> None:
    commit(clusters["old"], billing=60)
    commit(clusters["new"], billing=1)
    with consumer_of(clusters[alias], "billing") as member:
        member.subscribe(["orders"])
        assert member.poll(LIMIT_S) is not None
        assert "would repeat up to 59 records: stop its members" in compare(tmp_path, "--correct-groups")
    assert committed(clusters["new"], "billing") == 1
