"""Runs the compose commands of docs/operations/backups.md on the secure cluster."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

import ottla
import ottla.sync
from tests.integration.operations.compose import COMMAND_S, ROOT, Compose, removed_afterwards
from tests.support.examples import example

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("docker", "compose-v2")]


def follow(compose: Compose, name: str, folder: Path) -> None:
    """Run an example's commands, and wait until the cluster serves."""
    script = example(name)
    command = ["bash", "-ec", script.replace("docker compose", compose.command)]
    environment = {**os.environ, "OTTLA_HOST": compose.host}
    subprocess.run(command, cwd=folder, env=environment, stdin=subprocess.DEVNULL, timeout=COMMAND_S, check=True)
    compose("up", "-d", "--wait")


def test_a_restored_cluster_has_its_records_and_logins(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    clients, earlier_clients = tmp_path / "clients", tmp_path / "earlier-clients"
    monkeypatch.setenv("OTTLA_CLIENTS", str(clients))
    secure = [ROOT / "deploy/compose/secure.yml"]
    with removed_afterwards(Compose("ottla-backup", "127.0.0.37", overrides=secure)) as compose:
        compose("up", "-d", "--wait")
        compose.ottla(1, "topics create orders")
        compose.ottla(1, "produce orders", b"apple\n")
        follow(compose, "backups/compose/copy", tmp_path)
        compose.ottla(1, "topics create after-the-backup")
        shutil.move(clients, earlier_clients)
        follow(compose, "backups/compose/restore", tmp_path)
        assert compose.ottla(2, "consume orders --from-beginning --exit") == "apple\n"
        for folder in (clients, earlier_clients):
            with ottla.sync.Admin(ottla.ClientConfig.from_file(folder / "admin.toml")) as admin:
                assert [topic.name for topic in admin.topics() if not topic.name.startswith("__")] == ["orders"]
