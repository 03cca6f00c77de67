"""The programs of this version and of earlier releases."""

import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from ottla import __version__
from tests.support.tracked import ROOT

FOLDER = ROOT / "tests/integration/upgrade"
RELEASES: dict[str, str] = tomllib.loads((FOLDER / "releases.toml").read_text(encoding="utf-8"))
LATEST_RELEASE = list(RELEASES)[-1]
PREVIOUS_RELEASE = next((release for release in reversed(RELEASES) if release != __version__), LATEST_RELEASE)
"""This differs from LATEST_RELEASE until the version is raised after a release, unless it is the only one."""
ROLLING_RELEASES = sorted({PREVIOUS_RELEASE, LATEST_RELEASE})
Program = dict[str, str]
"""The environment in which Python imports one version of Ottla."""


@pytest.fixture(params=ROLLING_RELEASES)
def old(request: pytest.FixtureRequest, tmp_path: Path) -> Program:
    """Each release from which a rolling upgrade to this code must work."""
    return install_release(request.param, tmp_path)


def install_release(release: str, folder: Path) -> Program:
    """Install a release into a folder. It uses the libraries of this environment."""
    source, installed = folder / "source", folder / "installed"
    subprocess.run(["git", "clone", "--quiet", "--no-checkout", ROOT, source], check=True)
    subprocess.run(["git", "checkout", "--quiet", RELEASES[release]], cwd=source, check=True)
    subprocess.run(
        [sys.executable, "-m", "pip", "install", "-q", "--no-deps", "--target", installed, source], check=True
    )
    return {**os.environ, "PYTHONPATH": str(installed)}
