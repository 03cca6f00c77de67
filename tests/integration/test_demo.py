"""The README shows what the demo really prints."""

import re
import subprocess
import sys

import pytest

from tests.support.examples import example

pytestmark = pytest.mark.level("nightly")


def _events(output: str) -> set[str]:
    """Return the lines without their numbers, which differ from run to run."""
    return {re.sub(r"\d[\d,.: ]*", "N", line.strip()) for line in output.splitlines()}


def test_the_readme_shows_the_output_of_the_demo() -> None:
    documented = example("readme/demo").removeprefix("$ make demo\n")
    assert _events(subprocess.check_output([sys.executable, "-m", "ottla", "demo"], text=True)) == _events(documented)
