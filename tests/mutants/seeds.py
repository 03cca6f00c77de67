"""Finds the seed with which `ottla simulate` detects a mutant. seeds.json keeps the results of earlier searches."""

import signal
import subprocess
import sys
from pathlib import Path

import msgspec

FILE = Path(__file__).with_name("seeds.json")
SEED_S = 30
"""Processor time after which a seed counts as an endless loop."""


class FailingSeed(msgspec.Struct, frozen=True):
    """A simulation that fails, and the checkers that report anomalies in it."""

    scenario: str
    seed: int
    anomalies: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.scenario} seed {self.seed}: {', '.join(self.anomalies)}"


def known_seeds() -> dict[str, FailingSeed]:
    """Return the recorded seeds by the names of their mutants."""
    return msgspec.json.decode(FILE.read_bytes(), type=dict[str, FailingSeed])


def record_seed(name: str, found: FailingSeed) -> None:
    """Add or replace the seed of a mutant."""
    entries = sorted((known_seeds() | {name: found}).items())
    FILE.write_bytes(b"{\n%b\n}\n" % b",\n".join(msgspec.json.encode(dict([each]))[1:-1] for each in entries))


def first_failing_seed(tree: Path, scenario: str, first: int, count: int) -> FailingSeed | None:
    """Simulate with the code in a tree. Raises CalledProcessError if the simulator itself fails or loops."""
    command = [sys.executable, "-B", "-m", "tests.mutants.seeds", scenario, str(first), str(count)]
    output = subprocess.run(command, cwd=tree, capture_output=True, check=True).stdout
    return msgspec.json.decode(output, type=FailingSeed) if output else None


def _search(scenario: str, first: int, count: int) -> None:
    from ottla.chaos.scenario_files import load_scenario
    from ottla.chaos.simulation import simulate_scenario

    for seed in range(first, first + count):
        signal.setitimer(signal.ITIMER_VIRTUAL, SEED_S)
        checks = simulate_scenario(load_scenario(scenario, seed=seed)).verdict.checks
        if anomalies := tuple(name for name, found in checks.items() if found):
            sys.stdout.buffer.write(msgspec.json.encode(FailingSeed(scenario, seed, anomalies)))
            return


if __name__ == "__main__":
    _search(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]))
