"""Other people's client tests (in OTTLA_TEST_TOOLS): all that pass on Apache Kafka pass here, less the exceptions in
README.md.
"""

import asyncio
import os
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
from tests.needs import TEST_TOOLS

LIMIT_S = 45 * 60.0
pytestmark = [pytest.mark.level("nightly"), pytest.mark.timeout(LIMIT_S), pytest.mark.needs("test-tools")]

SCRIPTS = TEST_TOOLS / "suites"
REPEATS_MAX = 2
SUITES = ("kcat", "kafka-python", "java-tools", "librdkafka")
# The settings of the baselines.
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
BUILD_VARIABLES = {"CXXFLAGS": "-Wno-template-body"}
"""Otherwise GCC refuses Debian's RapidJSON, and librdkafka skips the tests that read its statistics."""
MISSING = "Kafka passes these, this broker does not:"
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
    text = (Path(__file__).parent / "README.md").read_text(encoding="utf-8")
    found = [match for match in EXCEPTION.finditer(text) if match["suite"] == suite]
    varies = [match["test"] for match in found if match["why"].startswith("varies")]
    return Exceptions([each["test"] for each in found if each["test"] not in varies], varies)


def run_script(folder: Path, *command: str, **variables: str) -> str:
    """Run a script of the suites against a new cluster, and return its output."""
    with fresh_cluster(folder) as bootstrap:
        done = subprocess.run(
            [str(SCRIPTS / command[0]), *command[1:], bootstrap],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=LIMIT_S,
            check=False,
            env=os.environ | BUILD_VARIABLES | variables,
        )
    print(done.stdout)
    assert done.returncode <= 1, f"the suite could not run: {done.stdout[-2000:]}"
    return done.stdout


def passes_alone(suite: str, test: str, folder: Path) -> bool:
    """Run one test of a suite. Each script reads only one of the variables."""
    only = {"ONLY": test.partition("/")[0], "PYTEST_ARGS": f"-k {test.rpartition('::')[2]}"}
    return f"PASS {test}" in run_script(folder, suite, **only).splitlines()


def matches(test: str, patterns: list[str]) -> bool:
    return any(fnmatchcase(test, pattern) for pattern in patterns)


@pytest.mark.parametrize("suite", SUITES)
def test_suites_that_pass_on_apache_kafka_pass_on_ottla(suite: str, tmp_path: Path) -> None:
    listed = run_script(tmp_path / "all", "compare", suite).partition(MISSING)[2].splitlines()
    failed = [line.strip() for line in listed if line.startswith("  ")]
    known = exceptions(suite)
    assert [test for test in failed if not matches(test, known.fails + known.varies)] == []
    stale = [pattern for pattern in known.fails if not any(fnmatchcase(test, pattern) for test in failed)]
    assert stale == [], "these pass now: take them off the list in README.md"
    for number, test in enumerate(test for test in failed if matches(test, known.varies)):
        repeats = (passes_alone(suite, test, tmp_path / f"{number}-{repeat}") for repeat in range(REPEATS_MAX))
        assert any(repeats), f"{test} is listed as varying, but has failed in every run"
