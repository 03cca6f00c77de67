"""Runs the commands that docs/operations/backups.md gives for deploy/compose/backup.yml."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.integration.operations.compose import COMMAND_S, ROOT, Compose, removed_afterwards
from tests.needs import find_program
from tests.support.examples import example

pytestmark = [
    pytest.mark.level("nightly"),
    pytest.mark.needs("docker", "compose-v2", "seaweedfs"),
    pytest.mark.timeout(900),
]

# Tests cannot pull images. This machine's SeaweedFS runs with the user, the command and the volume of the real one.
LOCAL_SEAWEEDFS = f"""
services:
  seaweedfs:
    image: ottla
    user: root
    healthcheck: {{disable: true}}
    volumes: ["{find_program("weed")}:/usr/bin/weed:ro"]
"""
ANONYMOUS_REQUESTS = """
from urllib.request import urlopen
for url in "http://seaweedfs:8333/ottla", "http://seaweedfs:8888/buckets":
    try:
        print(urlopen(url).status)
    except OSError as error:
        print(error)
"""


def test_the_backup_survives_the_loss_of_all_volumes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SEAWEEDFS_DATA", str(tmp_path / "backups"))
    (tmp_path / "seaweedfs.yml").write_text(LOCAL_SEAWEEDFS, encoding="utf-8")
    files = [ROOT / "deploy/compose/backup.yml", tmp_path / "seaweedfs.yml"]
    script = example("backups/seaweedfs")
    with removed_afterwards(Compose("ottla-seaweedfs", "127.0.0.49", overrides=files)) as compose:
        command = ["bash", "-ec", script.replace("docker compose", compose.command)]
        environment = {**os.environ, "OTTLA_HOST": compose.host}
        subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, timeout=COMMAND_S, check=True)
        compose("up", "-d", "--wait")
        assert compose.ottla(2, "consume orders --from-beginning --exit") == "1\n2\n3\n"
        s3, filer = compose("exec", "-T", "node1", "python", "-c", ANONYMOUS_REQUESTS).decode().splitlines()
        assert "403" in s3
        assert "Connection refused" in filer
        assert {path.stat().st_mode & 0o077 for path in (tmp_path / "backups").glob("*.dat")} == {0}
