"""The command line against a cluster of real processes."""

import asyncio
import json
import random
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import pytest
from typer.testing import CliRunner

from ottla.cli.main.program import app
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port


class Ran(NamedTuple):
    """A command's output and exit code."""

    code: int
    out: str
    err: str

    @property
    def facts(self) -> Any:
        """Parse the output as JSON."""
        return json.loads(self.out)


Ottla = Callable[..., Ran]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """Four nodes for the tests of one file, which may stop them."""
    yield from four_nodes(tmp_path_factory)


@pytest.fixture(scope="package")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """Four nodes for all files whose tests stop none."""
    yield from four_nodes(tmp_path_factory)


def four_nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """Four nodes: one more than a topic's replication factor."""
    made = LocalCluster.init(
        tmp_path_factory.mktemp("cluster"),
        nodes=4,
        base_port=free_base_port(4, random.Random()),
        settings={"log.roll.ms": "86400000"},
    )
    try:
        asyncio.run(made.up())
        yield made
    finally:
        made.down()


@pytest.fixture
def kafka(cluster: LocalCluster) -> str:
    """The `--bootstrap-server` option of Kafka's tools, set to a Kafka listener."""
    return f"--bootstrap-server {cluster.nodes[1].kafka}"


@pytest.fixture
def ottla(cluster: LocalCluster) -> Ottla:
    """Runs a command line against the cluster."""

    def run(line: str, *words: str, stdin: str = "") -> Ran:
        environment = {"OTTLA_BOOTSTRAP": cluster.bootstrap, "OTTLA_LOCAL_DIR": str(cluster.folder)}
        done = CliRunner().invoke(app, [*line.split(), *words], input=stdin, env=environment)
        if done.exception is not None and not isinstance(done.exception, SystemExit):
            raise done.exception
        return Ran(done.exit_code, done.stdout, done.stderr)

    return run
