"""The installable package."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.timeouts import LIMIT_S
from tests.support.tracked import copy_tracked

BUILD = """
import sys
from setuptools import build_meta
target = sys.argv[1]
build_meta.build_wheel(target)
build_meta.build_sdist(target)
"""


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the wheel and the sdist, built from a clone as Git for Windows makes it."""
    tree, target = tmp_path_factory.mktemp("tree"), tmp_path_factory.mktemp("built")
    copy_tracked(tree, symlinks=False)
    subprocess.run(
        [sys.executable, "-c", BUILD, str(target)],
        cwd=tree,
        env={**os.environ, "PYTHONWARNINGS": ""},
        check=True,
        capture_output=True,
        timeout=LIMIT_S,
    )
    return target
