"""Runs operator commands, each in its own process."""

import os
import subprocess
import sys
import time

from ottla.local.cluster import LocalCluster
from tests.support.timeouts import LIMIT_S


def ottla(cluster: LocalCluster, line: str) -> str:
    """Run a command that must succeed, and return its output."""
    access = {"OTTLA_CLIENT_CONFIG": str(cluster.security.admin_file)} if cluster.is_secure else {}
    done = subprocess.run(
        [sys.executable, "-m", "ottla", *line.split()],
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        env={**os.environ, **access, "OTTLA_BOOTSTRAP": cluster.bootstrap, "OTTLA_LOCAL_DIR": str(cluster.folder)},
        stdin=subprocess.DEVNULL,
        check=False,
    )
    assert done.returncode == 0, done.stderr + done.stdout
    return done.stdout + done.stderr


def until_ottla_says(cluster: LocalCluster, line: str, said: str) -> None:
    """Repeat a command until these words are in what it prints."""
    deadline_s = time.perf_counter() + LIMIT_S
    while said not in (found := ottla(cluster, line)):
        assert time.perf_counter() < deadline_s, found
        time.sleep(0.2)
