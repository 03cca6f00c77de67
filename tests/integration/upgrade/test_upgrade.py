"""A cluster under load goes from the previous release to this version, back, and forward again.

`releases.toml` names the releases. They are built from the repository's history.
"""

import asyncio
import hashlib
import os
import random
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from subprocess import PIPE
from typing import Any

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from ottla import Admin
from ottla.kraft.metadata.records import LATEST_METADATA_LEVEL, MIN_METADATA_LEVEL
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.records.stream import decode_batches
from tests.integration.groups_lab import until
from tests.integration.operations.commands import ottla as command
from tests.integration.upgrade.load import PARTITIONS
from tests.support.releases import FOLDER, ROLLING_RELEASES, Program, install_release, old
from tests.support.timeouts import LIMIT_S
from tests.support.tracked import ROOT

__all__ = ["old"]

pytestmark = pytest.mark.level("nightly")

CURRENT: Program = {**os.environ, "PYTHONPATH": str(ROOT)}


@contextmanager
def dropping(port: int) -> Iterator[None]:
    """Let no connection to a port be answered, as behind a firewall: its backlog is full, and nobody accepts."""
    with socket.create_server(("127.0.0.1", port), backlog=0), socket.create_connection(("127.0.0.1", port)):
        yield


class MixedNodes:
    """Runs each node of a local cluster with a program of its own."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster = cluster
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.first_control_port = 0
        """If set, nodes of 0.6.0 have their second ports from here on, which a firewall blocks for the others."""
        self._firewalls = {node.node_id: ExitStack() for node in cluster.nodes}

    def start(self, node_id: int, program: Program) -> None:
        """Start a node without waiting for it."""
        node = self.cluster.nodes[node_id - 1]
        self._firewalls[node_id].close()
        if self.first_control_port:
            port = self.first_control_port + node_id
            if program is CURRENT:
                self._firewalls[node_id].enter_context(dropping(port))
            program = {**program, "OTTLA_PEER_CONTROL_PORT": str(port)}
        with node.log.open("ab") as log:
            self.processes[node_id] = subprocess.Popen(
                [sys.executable, "-m", "ottla", "server", "--config", node.config],
                env=program,
                cwd=node.folder,
                stdout=log,
                stderr=log,
            )

    def end(self, node_id: int, *, crashes: bool = False) -> None:
        """Stop or kill a node."""
        process = self.processes[node_id]
        (process.kill if crashes else process.terminate)()
        assert process.wait(LIMIT_S) == (-9 if crashes else 0)

    def replace(self, node_id: int, program: Program, *, crashes: bool = False) -> None:
        """Stop or kill a node, start it with a program, and wait until the cluster is healthy."""
        self.end(node_id, crashes=crashes)
        self.start(node_id, program)
        self.wait_until_healthy()

    def wait_until_healthy(self) -> None:
        """Wait until all nodes serve and are in sync."""
        command(self.cluster, f"cluster check --nodes 3 --wait {LIMIT_S:g}s")

    def stop(self) -> None:
        """Stop all nodes at once."""
        for process in self.processes.values():
            process.terminate()
        for process in self.processes.values():
            process.wait(LIMIT_S)
        for firewall in self._firewalls.values():
            firewall.close()


@pytest.fixture
def nodes(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[MixedNodes]:
    """The nodes of a new cluster. Its parameter is "plain", "TLS" or "firewall"."""
    network = getattr(request, "param", "plain")
    settings = {"safe.stop.timeout.ms": "60000"}
    base_port = free_base_port(3, random.Random())
    cluster = LocalCluster.init(tmp_path / "cluster", base_port=base_port, settings=settings, secure=network == "TLS")
    nodes = MixedNodes(cluster)
    if network == "firewall":
        nodes.first_control_port = free_base_port(3, random.Random())
    yield nodes
    nodes.stop()


def _digest(folder: Path) -> tuple[int, str]:
    """Return the number of records of a replica, and the digest of their bytes."""
    data = b"".join(segment.read_bytes() for segment in sorted(folder.glob("*.log")))
    return sum(1 for _ in decode_batches(data)), hashlib.sha256(data).hexdigest()


async def _create_topics(cluster: LocalCluster, *names: str) -> None:
    async with Admin(cluster.admin_access()) as admin:
        for name in names:
            await admin.create_topic(name, partitions=PARTITIONS)


def _transact(cluster: LocalCluster) -> None:
    """Abort one record and commit another, and read only the second."""
    settings: dict[str, Any] = {"bootstrap.servers": ",".join(node.kafka for node in cluster.nodes), "log_level": 0}
    producer = Producer(settings | {"transactional.id": "upgrade"})
    producer.init_transactions(LIMIT_S)
    for value, end in ((b"aborted", producer.abort_transaction), (b"committed", producer.commit_transaction)):
        producer.begin_transaction()
        producer.produce("transactions", value, partition=0)
        producer.flush(LIMIT_S)
        end(LIMIT_S)
    with closing(Consumer(settings | {"group.id": "upgrade", "isolation.level": "read_committed"})) as consumer:
        consumer.assign([TopicPartition("transactions", 0, OFFSET_BEGINNING)])
        assert [message.value() for message in consumer.consume(1, LIMIT_S)] == [b"committed"]


@pytest.mark.parametrize(
    ("old", "level", "nodes"),
    [
        ("0.6.0", 7, "firewall"),
        *((release, MIN_METADATA_LEVEL, each) for release in ROLLING_RELEASES for each in ("plain", "TLS")),
    ],
    indirect=["old", "nodes"],
)
def test_upgrade_rollback_upgrade_and_raise_level_lose_nothing(old: Program, nodes: MixedNodes, level: int) -> None:
    cluster, programs, sent = nodes.cluster, {"old-sdk": old, "new-sdk": CURRENT}, dict[str, int]()
    for node_id in (1, 2, 3):
        nodes.start(node_id, old | {"OTTLA_INITIAL_METADATA_LEVEL": str(level)})
    nodes.wait_until_healthy()
    assert f"metadata level {level}" in command(cluster, "cluster describe")
    asyncio.run(_create_topics(cluster, "transactions", *programs))
    access = str(cluster.security.admin_file) if cluster.is_secure else cluster.bootstrap
    with ExitStack() as stack:
        loads = {}
        for topic, program in programs.items():
            words = [sys.executable, str(FOLDER / "load.py"), access, topic]
            load = loads[topic] = stack.enter_context(subprocess.Popen(words, env=program, stdin=PIPE, stdout=PIPE))
            stack.callback(load.kill)
            assert load.stdout.readline().decode().startswith(program["PYTHONPATH"])
        for first, program, previous in ((1, CURRENT, old), (2, old, CURRENT), (3, CURRENT, old)):
            second, third = sorted({1, 2, 3} - {first})
            nodes.replace(first, program)
            assert f"metadata level {MIN_METADATA_LEVEL}" in command(cluster, "cluster describe")
            nodes.replace(third, previous, crashes=True)
            nodes.replace(second, program, crashes=True)
            nodes.replace(third, program)
        assert f"ottla cluster raise-level {LATEST_METADATA_LEVEL}" in command(cluster, "cluster describe")
        command(cluster, f"cluster raise-level {LATEST_METADATA_LEVEL}")
        nodes.replace(1, CURRENT, crashes=True)
        assert "raise-level" not in command(cluster, "cluster describe")
        if not cluster.is_secure:
            _transact(cluster)
        for topic, load in loads.items():
            sent[topic] = int(load.communicate(timeout=LIMIT_S)[0])
    nodes.stop()
    for topic, count in sent.items():
        for partition in range(PARTITIONS):
            folders = [node.folder / f"node{node.node_id}" / f"{topic}-{partition}" for node in cluster.nodes]
            ((records, _),) = set(map(_digest, folders))
            assert records == count // PARTITIONS > 0


def _files(folder: Path) -> dict[Path, bytes | None]:
    return {path: path.read_bytes() if path.is_file() else None for path in folder.rglob("*")}


@pytest.mark.parametrize("release", ["0.4.0", "0.5.0"])
async def test_an_older_cluster_is_raised_only_after_its_nodes_have_stopped(
    nodes: MixedNodes, tmp_path: Path, release: str
) -> None:
    cluster, older = nodes.cluster, install_release(release, tmp_path)
    first = cluster.node(1)
    for node_id in (1, 2, 3):
        nodes.start(node_id, older)
    await asyncio.to_thread(nodes.wait_until_healthy)
    await _create_topics(cluster, "orders")
    await asyncio.to_thread(command, cluster, "produce orders before")

    # Beside older nodes, it waits and changes nothing, so the older release can continue.
    nodes.end(1)
    files = _files(first.folder / "node1")
    nodes.start(1, CURRENT)
    await until(lambda: "nodes 2 and 3 run a release before 0.6.0" in first.log.read_text("utf-8"), "the reason")
    nodes.end(1)
    assert _files(first.folder / "node1") == files
    nodes.start(1, older)
    await asyncio.to_thread(nodes.wait_until_healthy)

    # A node that is only paused does not answer, and is refused when it resumes.
    nodes.processes[3].send_signal(signal.SIGSTOP)
    try:
        for node_id in (1, 2):
            nodes.end(node_id, crashes=True)
        files = _files(first.folder / "node1")
        nodes.start(1, CURRENT)
        await until(lambda: "a majority of the voters must run" in first.log.read_text("utf-8"), "the reason")
        assert _files(first.folder / "node1") == files
        nodes.start(2, CURRENT)
        await until(lambda: any("level raised" in cluster.node(n).log.read_text("utf-8") for n in (1, 2)), "the raise")
        await asyncio.to_thread(command, cluster, "produce orders during")
    finally:
        nodes.processes[3].send_signal(signal.SIGCONT)
    assert await asyncio.to_thread(nodes.processes[3].wait, LIMIT_S) == 1
    assert "the cluster is at 8" in cluster.node(3).log.read_text("utf-8")
    nodes.start(3, CURRENT)
    await asyncio.to_thread(nodes.wait_until_healthy)
    read = await asyncio.to_thread(command, cluster, "consume orders --offset earliest --exit")
    assert sorted(read.split()) == ["before", "during"]
