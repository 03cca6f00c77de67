"""The programs of this version and of the last release."""

import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.support.tracked import ROOT

FOLDER = ROOT / "tests/integration/upgrade"
RELEASES: dict[str, str] = tomllib.loads((FOLDER / "releases.toml").read_text(encoding="utf-8"))
Program = dict[str, str]
"""The environment in which Python imports one version of Ottla."""


@pytest.fixture(params=RELEASES)
def old(request: pytest.FixtureRequest, tmp_path: Path) -> Program:
    """An earlier release, installed into a folder. It uses the libraries of this environment."""
    source, installed = tmp_path / "source", tmp_path / "installed"
    subprocess.run(["git", "clone", "--quiet", "--no-checkout", ROOT, source], check=True)
    subprocess.run(["git", "checkout", "--quiet", RELEASES[request.param]], cwd=source, check=True)
    subprocess.run(
        [sys.executable, "-m", "pip", "install", "-q", "--no-deps", "--target", installed, source], check=True
    )
    return {**os.environ, "PYTHONPATH": str(installed)}
