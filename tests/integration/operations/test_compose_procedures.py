"""Runs the compose procedures of docs/operations/runbook.md under client load."""

import asyncio
import json
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.operations.clients import working
from tests.integration.operations.compose import ROOT, Compose, docker, removed_afterwards
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("docker"), pytest.mark.timeout(1500)]

PROJECT = "ottla-procedures"
HOST = "127.0.0.4"
GRPC, KAFKA = (",".join(f"{HOST}:{base + node}" for node in (1, 2, 3)) for base in (19090, 19290))
OLD = (1, 2, 3)
ALL = (1, 2, 3, 4, 5)


@pytest.fixture
def compose() -> Iterator[Compose]:
    """Three healthy nodes."""
    with removed_afterwards(Compose(PROJECT, HOST)) as project:
        project("up", "-d")
        asyncio.run(project.until("healthy", OLD))
        yield project


@pytest.fixture
def moved(tmp_path: Path) -> Compose:
    """The same project after an edit: each node has another address for its peers."""
    text = (ROOT / "docker-compose.yml").read_text(encoding="utf-8")
    file = tmp_path / "docker-compose.yml"
    file.write_text(text.replace("9190", "9290"), encoding="utf-8")
    return Compose(PROJECT, HOST, file)


async def test_growing_restarts_no_node_and_loses_no_record(compose: Compose) -> None:
    """Other tests stall this host, so tests/simulation/test_founding.py checks that no producer is interrupted."""

    async with working(GRPC, KAFKA) as clients:
        await asyncio.to_thread(compose, "restart", f"node{await clients.leader()}")
        await compose.until("healthy", OLD)
        await clients.wait_for_acks()
        before = await asyncio.to_thread(_processes, compose)
        await asyncio.to_thread(compose, "up", "-d", "node4", "node5")
        await compose.until("healthy", ALL)
        await clients.wait_for_acks()
        # As with COMPOSE_PROFILES=five in .env.
        await asyncio.to_thread(compose, "--profile", "five", "up", "-d")
        assert await asyncio.to_thread(_processes, compose) == before
        await asyncio.to_thread(compose.ottla, 5, "cluster check --nodes 5 --wait 60s")
        await asyncio.to_thread(compose.ottla, 1, "topics reassign --move-off 1 --wait")
        assert await clients.leader() != 1
        assert await asyncio.to_thread(_targets) == {f"{HOST}:{19390 + node}" for node in ALL}


def _targets() -> set[str]:
    """The scrape targets for a Prometheus on this machine."""
    with urllib.request.urlopen(f"http://{HOST}:19391/metrics/targets", timeout=LIMIT_S) as answer:
        (group,) = json.load(answer)
    return set(group["targets"])


def _processes(compose: Compose) -> list[str]:
    """Changes when a container is restarted or recreated."""
    return [compose.inspect(node, "{{.Id}} {{.State.StartedAt}}") for node in OLD]


async def test_all_nodes_get_new_addresses_at_once(compose: Compose, moved: Compose) -> None:
    async with working(GRPC, KAFKA):
        await asyncio.to_thread(moved, "up", "-d")
        await moved.until("healthy", OLD)


async def test_a_majority_loses_its_volumes_and_the_survivor_is_recovered(compose: Compose) -> None:

    async with working(GRPC, KAFKA):
        await asyncio.to_thread(_lose_and_recover, compose)
        await compose.until("healthy", OLD)
        await asyncio.to_thread(compose.ottla, 1, "cluster check --wait 60s")


def _lose_and_recover(compose: Compose) -> None:
    compose("kill")
    compose("rm", "-f", "node1", "node2")
    docker("volume", "rm", f"{PROJECT}_data1", f"{PROJECT}_data2")
    compose("up", "-d", "node1", "node2")
    for node in (1, 2):
        compose.until_it_says(node, "is waiting for node 3")
    compose("up", "-d", "node3")
    for node in OLD:
        compose.until_it_says(node, "recover from its metadata: `ottla quorum recover`")
    compose("stop", "node3")
    assert "term" in compose("run", "--rm", "node3", "quorum", "recover", "--look").decode()
    compose("run", "--rm", "node3", "quorum", "recover", "--yes")
    compose("up", "-d")
