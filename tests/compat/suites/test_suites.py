"""Other projects' tests of their clients: all that pass on Apache Kafka pass here, less those in ../README.md."""

import asyncio
import random
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from fnmatch import fnmatchcase
from pathlib import Path
from typing import NamedTuple

import pytest

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.compat.settings import LIKE_KAFKA
from tests.compat.suites.kafka_python import KafkaPython
from tests.compat.suites.librdkafka import Librdkafka
from tests.needs import TEST_TOOLS, only_with

LIMIT_S = 45 * 60.0
pytestmark = [pytest.mark.level("nightly"), pytest.mark.timeout(LIMIT_S)]

HERE = Path(__file__).parent
REPEATS_MAX = 2
# Apache Kafka ran the suites with these settings.
SETTINGS = {
    **LIKE_KAFKA,
    "num.partitions": "4",
    "auto.create.topics.enable": "true",
    "default.replication.factor": "3",
    "min.insync.replicas": "1",
    "group.initial.rebalance.delay.ms": "0",
    "group.min.session.timeout.ms": "1000",
    "group.consumer.min.heartbeat.interval.ms": "1000",
    "group.consumer.heartbeat.interval.ms": "1000",
    "group.consumer.min.session.timeout.ms": "1000",
    "group.share.min.heartbeat.interval.ms": "1000",
    "group.share.heartbeat.interval.ms": "1000",
    "group.share.min.session.timeout.ms": "1000",
    "group.share.min.record.lock.duration.ms": "1000",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "allow.everyone.if.no.acl.found": "true",
}
EXCEPTION = re.compile(r"^\| (?P<suite>[a-z-]+) \| `(?P<test>[^`]+)` \| (?P<why>.+) \|$", re.MULTILINE)


@contextmanager
def fresh_cluster(folder: Path) -> Iterator[str]:
    """Yield the addresses of three new nodes: the suites' topics and groups have fixed names."""
    base_port = free_base_port(3, random.Random())
    made = LocalCluster.init(folder, base_port=base_port, settings=SETTINGS)
    try:
        asyncio.run(made.up())
        yield ",".join(node.kafka for node in made.nodes)
    finally:
        made.down()


class Exceptions(NamedTuple):
    """Patterns of test names: tests that always fail, and tests that must pass in one of three runs."""

    fails: list[str]
    varies: list[str]


def exceptions(suite: str) -> Exceptions:
    """Return a suite's exceptions from README.md, which gives the reason for each."""
    text = (HERE.parent / "README.md").read_text(encoding="utf-8")
    found = [match for match in EXCEPTION.finditer(text) if match["suite"] == suite]
    varies = [match["test"] for match in found if match["why"].startswith("varies")]
    return Exceptions([each["test"] for each in found if each["test"] not in varies], varies)


def matches(test: str, patterns: list[str]) -> bool:
    return any(fnmatchcase(test, pattern) for pattern in patterns)


@pytest.mark.parametrize(
    ("name", "install"),
    [
        pytest.param("kafka-python", KafkaPython, marks=only_with("lz4"), id="kafka-python"),
        pytest.param("librdkafka", Librdkafka, marks=pytest.mark.needs("node", "c-libraries"), id="librdkafka"),
    ],
)
def test_what_passes_on_apache_kafka_passes_on_ottla(
    name: str, install: type[KafkaPython | Librdkafka], tmp_path_factory: pytest.TempPathFactory
) -> None:
    suite, known = install(tmp_path_factory.mktemp(name)), exceptions(name)

    def failures(*tests: str) -> list[str]:
        with fresh_cluster(tmp_path_factory.mktemp("suite") / "cluster") as bootstrap:
            return suite.failures(tests, bootstrap)

    lines = (HERE / f"{name}.txt").read_text(encoding="utf-8").splitlines()
    failed = failures(*(line for line in lines if not line.startswith("#")))
    assert [test for test in failed if not matches(test, known.fails + known.varies)] == []
    stale = [pattern for pattern in known.fails if not any(fnmatchcase(test, pattern) for test in failed)]
    assert stale == [], "these pass now: take them off the list in README.md"
    for test in failed:
        if matches(test, known.varies):
            assert not all(failures(test) for _ in range(REPEATS_MAX)), f"{test} varies, but has failed in every run"


@pytest.mark.needs("test-tools")
@pytest.mark.parametrize("name", ["kcat", "java-tools"])
def test_the_optional_suites_of_tools_pass(name: str, tmp_path: Path) -> None:
    """The script fails unless all its checks that pass on Apache Kafka pass here."""
    with fresh_cluster(tmp_path / "cluster") as bootstrap:
        done = subprocess.run([TEST_TOOLS / "suites/compare", name, bootstrap], timeout=LIMIT_S, check=False)
    assert done.returncode == 0
