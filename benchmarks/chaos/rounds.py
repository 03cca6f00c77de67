"""Runs a scenario on real processes again and again. Finished rounds are kept, so an interrupted run continues."""

import itertools
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import msgspec

from ottla.chaos.checkers.verdict import Verdict


def passed_rounds(scenario: Path) -> Iterator[tuple[Verdict, Path]]:
    """Yield the verdict and the directory of each seed. Raises CalledProcessError for one that does not pass."""
    for seed in itertools.count():
        folder = scenario.with_name(f"{scenario.stem}-{seed}")
        if not (folder / "passed").exists():
            options = f"--seed={seed}", f"--out={folder}"
            subprocess.run([sys.executable, "-m", "ottla", "chaos", "run", scenario, *options], check=True)
            (folder / "passed").touch()
        yield msgspec.json.decode((folder / "verdict.json").read_bytes(), type=Verdict), folder
