"""Runs kafka-python's integration tests, from the source distribution of the release that is installed."""

import os
import subprocess
import sys
from collections.abc import Sequence
from importlib.metadata import version
from pathlib import Path

from tests.compat.clients.programs import fetch

TEST_S = 60


class KafkaPython:
    """A test is named by its id in pytest."""

    def __init__(self, folder: Path) -> None:
        """Download the tests. Skips if that fails."""
        self._folder = folder
        release = f"kafka-python=={version('kafka-python')}"
        fetch([sys.executable, "-m", "pip", "download", "--no-deps", "--no-binary", "kafka-python", release], folder)
        subprocess.run(["tar", "xzf", *folder.glob("*.tar.gz"), "--strip-components=1"], cwd=folder, check=True)
        # The distribution lacks these files. Its fixtures use neither class with a cluster that is already running.
        (folder / "test/__init__.py").touch()
        (folder / "test/service.py").write_text("ExternalService = SpawnedService = lambda *_: None\n")

    def failures(self, tests: Sequence[str], bootstrap: str) -> list[str]:
        """Run the tests, and return those that have not passed."""
        variables = {
            "KAFKA_URI": f"kafka://{bootstrap.partition(',')[0]}",
            # It only has to exist.
            "KAFKA_ROOT": str(self._folder),
            # A test compares this with the release that the client infers from ApiVersions.
            "KAFKA_VERSION": "4.3.0",
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        }
        options = ["-p", "pytest_timeout", f"--timeout={TEST_S}", "-o", "addopts=", "-q", "-rp", "--tb=short"]
        done = subprocess.run(
            [sys.executable, "-m", "pytest", *options, *tests],
            cwd=self._folder,
            env=os.environ | variables,
            stdout=subprocess.PIPE,
            text=True,
            check=False,
        )
        print(done.stdout)
        return [test for test in tests if f"PASSED {test}" not in done.stdout.splitlines()]
