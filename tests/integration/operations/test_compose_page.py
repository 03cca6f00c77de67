"""Follows docs/guides/compose.md: the start, a service of another project, a second cluster, an upgrade, a lost volume,
and more nodes. The same cluster serves the start of docs/guides/kafka.md.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.operations.compose import COMMAND_S, ROOT, Compose, docker, removed_afterwards
from tests.support.security_page import blocks

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("docker", "compose-v2"), pytest.mark.timeout(900)]

PAGE = "docs/guides/compose.md"
TOPIC_FILES_PAGE = "docs/guides/topic-files.md"
KAFKA_PAGE = "docs/guides/kafka.md"


def follow(compose: Compose, heading: str, page: str = PAGE) -> str:
    """Run the commands of a section, and return their output."""
    (script,) = blocks(page, heading, "sh")
    script = script.replace("ottla_data", f"{compose.project}_data").replace("localhost", compose.host)
    command = ["bash", "-ec", script.replace("docker compose", compose.command)]
    environment = {
        **os.environ,
        "OTTLA_HOST": compose.host,
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    }
    return subprocess.check_output(command, env=environment, stdin=subprocess.DEVNULL, timeout=COMMAND_S, text=True)


def run_service_with_topic_file(compose: Compose, folder: Path) -> None:
    """The service starts when its topic exists, although `orders` has fewer partitions than the file asks for."""
    (topics,) = blocks(TOPIC_FILES_PAGE, "Write the file", "toml")
    (services,) = blocks(TOPIC_FILES_PAGE, "In Docker compose", "yaml")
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
    heading, second = "Two clusters side by side", Compose("ottla-page-second", "127.0.0.70")
    (variables,) = blocks(PAGE, heading, "ini")
    (script,) = blocks(PAGE, heading, "sh")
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
    (line,) = blocks(KAFKA_PAGE, "A cluster at localhost:9092", "ini")
    name, value = line.strip().split("=")
    # Compose reads the environment like a file .env, which a test must not write into the checkout.
    monkeypatch.setenv(name, value)
    with removed_afterwards(Compose("ottla-page", "127.0.0.69")) as compose:
        follow(compose, "Start the cluster")

        (service,) = blocks(PAGE, "Connect your own service", "yaml")
        file = tmp_path / "compose.yaml"
        file.write_text(service.replace("ottla_default", f"{compose.project}_default"), encoding="utf-8")
        own_project = ("compose", "-p", "ottla-page-reader", "-f", str(file))
        try:
            assert docker(*own_project, "run", "--rm", "-T", "reader") == "apple\nbanana"
        finally:
            docker(*own_project, "down")

        run_second_cluster(compose, tmp_path)
        run_service_with_topic_file(compose, tmp_path)

        assert follow(compose, "Kafka's tools without Java", KAFKA_PAGE).endswith("\nhello\n")
        (program,) = blocks(KAFKA_PAGE, "Produce and consume", "python")
        subprocess.run(
            [sys.executable, "-c", program.replace("localhost", compose.host)], check=True, timeout=COMMAND_S
        )
        assert compose.ottla(1, "consume fruit --from-beginning --exit") == "one\n"

        assert "healthy: 3 nodes are up" in follow(compose, "Upgrade")

        directory_id = ("exec", "-T", "node2", "cat", "directory.id")
        lost_id = compose(*directory_id)
        assert "healthy: 3 nodes are up" in follow(compose, "Replace a lost volume")
        assert compose(*directory_id) != lost_id
        assert b"banana" in compose("exec", "-T", "node2", "sh", "-c", "cat orders-0/*.log")

        assert "healthy: 5 nodes are up" in follow(compose, "More nodes")
