"""Follows the manual on the compose cluster: the start, a service of another project, a second cluster, a topic file,
Kafka's clients, an upgrade, a lost volume, and more nodes.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.operations.compose import COMMAND_S, ROOT, Compose, docker, removed_afterwards
from tests.support.examples import example, examples

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("docker", "compose-v2"), pytest.mark.timeout(900)]


def follow(compose: Compose, name: str) -> str:
    """Run the commands of an example, and return their output."""
    script = example(name).replace("ottla_data", f"{compose.project}_data").replace("localhost", compose.host)
    command = ["bash", "-ec", script.replace("docker compose", compose.command)]
    environment = {
        **os.environ,
        "OTTLA_HOST": compose.host,
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    }
    return subprocess.check_output(command, env=environment, stdin=subprocess.DEVNULL, timeout=COMMAND_S, text=True)


def run_service_with_topic_file(compose: Compose, folder: Path) -> None:
    """The service starts when its topic exists, although `orders` has fewer partitions than the file asks for."""
    topics, services = example("topics/file"), example("topics/compose")
    (folder / "topics.toml").write_text(topics, encoding="utf-8")
    file = folder / "compose.yaml"
    file.write_text(services.replace("ottla_default", f"{compose.project}_default"), encoding="utf-8")
    own_project = ("compose", "-p", "ottla-page-topics", "-f", str(file))
    try:
        docker(*own_project, "run", "--rm", "-T", "reader")
        log = docker(*own_project, "logs", "topics")
    finally:
        docker(*own_project, "down")
    assert "+ topic customers: cleanup.policy=compact" in log
    assert "~ topic orders: partitions 1 -> 6" in log


def run_second_cluster(first: Compose, folder: Path) -> None:
    """Only the page's file separates the clusters, so the commands get neither a project nor an address from here."""
    second = Compose("ottla-page-second", "127.0.0.70")
    variables, script = examples("compose/second/")
    file = folder / "second.env"
    file.write_text(variables.replace("second", second.project).replace("127.0.0.2", second.host), encoding="utf-8")
    try:
        command = ["bash", "-ec", script.replace(file.name, str(file))]
        subprocess.run(command, cwd=ROOT, stdin=subprocess.DEVNULL, timeout=COMMAND_S, check=True)
        for compose, records in ((first, "apple\nbanana\n"), (second, "cherry\n")):
            read = ["consume", "orders", "--from-beginning", "--exit", "--bootstrap", f"{compose.host}:19091"]
            assert (
                subprocess.check_output([sys.executable, "-m", "ottla", *read], timeout=COMMAND_S, text=True) == records
            )
    finally:
        second("down", "-v")


def test_the_commands_of_the_page_work(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    name, value = example("kafka/localhost").strip().split("=")
    # Compose reads the environment like a file .env, which a test must not write into the checkout.
    monkeypatch.setenv(name, value)
    with removed_afterwards(Compose("ottla-page", "127.0.0.69")) as compose:
        follow(compose, "compose/start")

        service = example("compose/service")
        file = tmp_path / "compose.yaml"
        file.write_text(service.replace("ottla_default", f"{compose.project}_default"), encoding="utf-8")
        own_project = ("compose", "-p", "ottla-page-reader", "-f", str(file))
        try:
            assert docker(*own_project, "run", "--rm", "-T", "reader") == "apple\nbanana"
        finally:
            docker(*own_project, "down")

        run_second_cluster(compose, tmp_path)
        run_service_with_topic_file(compose, tmp_path)

        assert follow(compose, "kafka/tools").endswith("\nhello\n")
        program = example("kafka/produce-and-consume")
        subprocess.run(
            [sys.executable, "-c", program.replace("localhost", compose.host)], check=True, timeout=COMMAND_S
        )
        assert compose.ottla(1, "consume fruit --from-beginning --exit") == "one\n"

        assert "healthy: 3 nodes are up" in follow(compose, "compose/upgrade")

        directory_id = ("exec", "-T", "node2", "cat", "directory.id")
        lost_id = compose(*directory_id)
        assert "healthy: 3 nodes are up" in follow(compose, "compose/replace-volume")
        assert compose(*directory_id) != lost_id
        assert b"banana" in compose("exec", "-T", "node2", "sh", "-c", "cat orders-0/*.log")

        assert "healthy: 5 nodes are up" in follow(compose, "compose/more-nodes")
