"""The README shows what the demo really prints."""

import re
import subprocess
import sys

import pytest

from tests.support.tracked import ROOT

pytestmark = pytest.mark.level("nightly")


def _events(output: str) -> set[str]:
    """Return the lines without their numbers, which differ from run to run."""
    return {re.sub(r"\d[\d,.: ]*", "N", line.strip()) for line in output.splitlines()}


def test_the_readme_shows_the_output_of_the_demo() -> None:
    documented = (ROOT / "README.md").read_text("utf-8").partition("$ make demo\n")[2].partition("```")[0]
    assert _events(subprocess.check_output([sys.executable, "-m", "ottla", "demo"], text=True)) == _events(documented)
