"""Commands for handlers, against nodes in this process."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

import pytest
from typer.testing import CliRunner

from ottla.cli.main.program import app
from ottla.test_cluster.cluster import Cluster
from tests.ottla.cli.conftest import Ottla, Ran
from tests.support.timeouts import LIMIT_S


@pytest.fixture
def ottla(ottla_cluster: Cluster) -> Ottla:
    """Runs a command line against the cluster."""

    def run(line: str, *words: str, stdin: str = "") -> Ran:
        told = {"OTTLA_BOOTSTRAP": ottla_cluster.grpc}
        done = CliRunner().invoke(app, [*line.split(), *words], input=stdin, env=told)
        if done.exception is not None and not isinstance(done.exception, SystemExit):
            raise done.exception
        return Ran(done.exit_code, done.stdout, done.stderr)

    return run


class Service:
    """A folder with modules, and `ottla run` in it."""

    def __init__(self, folder: Path, environment: Mapping[str, str]) -> None:
        self.folder = folder
        self._environment = {**os.environ, **environment}
        self._processes: list[subprocess.Popen[bytes]] = []

    def run(self, *words: str) -> subprocess.Popen[bytes]:
        """Start `ottla run` with these arguments."""
        with (self.folder / "said").open("wb") as said:
            process = subprocess.Popen(
                [sys.executable, "-m", "ottla", "run", *words], cwd=self.folder, env=self._environment, stderr=said
            )
        self._processes.append(process)
        return process

    def text(self, name: str) -> str:
        """Return a file's text, or "" if the file does not exist."""
        file = self.folder / name
        return file.read_text(encoding="utf-8") if file.exists() else ""

    def until(self, condition: Callable[[], bool]) -> None:
        """Wait until the condition holds."""
        ends_s = time.perf_counter() + LIMIT_S
        while not condition():
            assert time.perf_counter() < ends_s, self.text("said")
            time.sleep(0.02)

    def stop(self, process: subprocess.Popen[bytes]) -> int:
        """Send SIGTERM to the process and return its exit code."""
        process.send_signal(signal.SIGTERM)
        return process.wait(LIMIT_S)

    def close(self) -> None:
        """Kill any processes that the test has left running."""
        for each in self._processes:
            each.kill()
            each.wait(LIMIT_S)


@pytest.fixture
def service(tmp_path: Path, ottla_cluster: Cluster) -> Iterator[Service]:
    """A service in its own folder. Apps without a bootstrap address connect to the test's cluster."""
    made = Service(tmp_path, {"OTTLA_BOOTSTRAP": ottla_cluster.grpc})
    try:
        yield made
    finally:
        made.close()
