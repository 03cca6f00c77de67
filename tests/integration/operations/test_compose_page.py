"""Follows docs/guides/compose.md: the start, a service of another project, an upgrade, and more nodes."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.integration.operations.compose import COMMAND_S, Compose, docker, removed_afterwards
from tests.support.security_page import blocks

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("docker", "compose-v2"), pytest.mark.timeout(900)]

PAGE = "docs/guides/compose.md"
TOPIC_FILES_PAGE = "docs/guides/topic-files.md"


def follow(compose: Compose, heading: str) -> str:
    """Run the commands of a section, and return their output."""
    (script,) = blocks(PAGE, heading, "sh")
    command = ["bash", "-ec", script.replace("docker compose", compose.command)]
    environment = {**os.environ, "OTTLA_HOST": compose.host}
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


def test_the_commands_of_the_page_work(tmp_path: Path) -> None:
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

        run_service_with_topic_file(compose, tmp_path)
        assert "healthy: nodes that serve: 3" in follow(compose, "Upgrade")
        assert "healthy: nodes that serve: 5" in follow(compose, "More nodes")
