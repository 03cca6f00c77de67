"""`ottla new`: the service that it writes passes its own tests, and runs."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from ottla import App
from ottla.common.durations import seconds
from ottla.test_cluster.cluster import Cluster
from tests.ottla.cli.conftest import Ottla
from tests.ottla.cli.handlers.conftest import Service
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("ci")


@pytest.fixture
def written(ottla: Ottla, service: Service) -> Path:
    """The folder of a new service."""
    folder = service.folder = service.folder / "billing"
    done = ottla("new", str(folder))
    assert done.code == 0, done.err
    return folder


def run(folder: Path, *words: str) -> str:
    """Run a module, which must succeed."""
    done = subprocess.run(
        [sys.executable, "-m", *words],
        cwd=folder,
        env={**os.environ, "PYTHONWARNINGS": "ignore"},
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.level("nightly")
def test_a_new_service_passes_its_own_tests_and_linters(written: Path) -> None:
    assert "4 passed" in run(written, "pytest", "-q", "-p", "no:asyncio")
    run(written, "ruff", "check", "--isolated", "--select", "E4,E7,E9,F,I", ".")
    run(written, "ruff", "format", "--isolated", "--check", ".")


def test_a_new_service_runs(written: Path, service: Service, ottla_cluster: Cluster) -> None:
    ottla_cluster.topic("orders")
    process = service.run("app:app")
    ottla_cluster.send("orders", [("ann", {"customer": "ann", "amount": 3})])
    service.until(lambda: "billing: ann has paid 3" in service.text("said"))
    assert service.stop(process) == 0


def test_nothing_is_left_of_the_template(written: Path) -> None:
    assert "\n  billing:\n" in (written / "compose.yaml").read_text()
    assert not [each for each in written.iterdir() if each.is_file() and "SERVICE" in each.read_text()]


def test_a_folder_with_something_in_it_is_left_alone(ottla: Ottla, tmp_path: Path) -> None:
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine" / "app.py").write_text("mine")
    refused = ottla("new", str(tmp_path / "mine"))
    assert (refused.code, "not empty" in refused.err) == (1, True)
    assert [each.name for each in (tmp_path / "mine").iterdir()] == ["app.py"]
    assert ottla("new", str(tmp_path / "My Service")).code == 2


def test_a_new_service_does_not_ask_pypi_for_ottla(written: Path) -> None:
    assert not re.search(r"^ottla\b", (written / "requirements.txt").read_text(), re.MULTILINE)
    for name in ("README.md", "Dockerfile", "requirements.txt"):
        assert not re.search(r"pip install.*[ ']ottla\b", (written / name).read_text()), name


def test_compose_waits_longer_than_the_handlers_may_take(written: Path) -> None:
    service = (written / "compose.yaml").read_text().partition("\n  billing:\n")[2]
    (grace,) = re.findall(r"stop_grace_period: (\S+)", service)
    assert seconds(grace, "stop_grace_period") > App("billing")._drain_s
