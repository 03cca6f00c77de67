"""The programs of this version and of earlier releases."""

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


@pytest.fixture
def old(tmp_path: Path) -> Program:
    """The previous release."""
    return install_release(list(RELEASES)[-1], tmp_path)


def install_release(release: str, folder: Path) -> Program:
    """Install a release into a folder. It uses the libraries of this environment."""
    source, installed = folder / "source", folder / "installed"
    subprocess.run(["git", "clone", "--quiet", "--no-checkout", ROOT, source], check=True)
    subprocess.run(["git", "checkout", "--quiet", RELEASES[release]], cwd=source, check=True)
    subprocess.run(
        [sys.executable, "-m", "pip", "install", "-q", "--no-deps", "--target", installed, source], check=True
    )
    return {**os.environ, "PYTHONPATH": str(installed)}
