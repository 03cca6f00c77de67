"""Runs the long chaos tests: about six hours on two cores. Results stay in --out, so an interrupted run continues.

The tests with three and five nodes require 200 acknowledgements a second outside failovers, and fail on a host that is
too busy for that. So `.ci/nightly` runs only the power losses and full disks. A few simulated seeds are inconclusive,
because a network fault hits a link that carries nothing.
"""

import argparse
import json
import os
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from benchmarks.chaos.rounds import passed_rounds
from ottla.chaos.checkers.verdict import Verdict
from ottla.chaos.faults.data import NOT_REPAIRED
from ottla.chaos.faults.kinds import KINDS
from ottla.chaos.scenario import ChaosScenario, FaultRule, Guarantees, Workload
from ottla.chaos.scenario_files import load_scenario, scenario_text
from ottla.cli.chaos.seeds import SeedResult

FEW_CLIENTS = Workload(partitions=2, rate=10, consumers=(), topic_config={"segment.ms": "5000"})
BATCHING_CLIENTS = Workload(
    rate=100,
    producers=("grpc", "kafka", "kafka", "kafka"),
    producer_config={"socket.timeout.ms": "1000", "linger.ms": "100"},
    consumers=(),
)
"""400 records per second. If each record is its own batch, five nodes and their clients use up two cores at 240."""


class SimulatedFigure(NamedTuple):
    """Seeds of a built-in scenario.

    replayed: so many run again with another hash seed and must have the same trace. hours, faults: the least cluster
    time and number of faults in all. times: how often each kind of fault must hit each of its roles.
    """

    name: str
    seeds: int
    replayed: int = 0
    hours: int = 0
    faults: int = 0
    times: int = 1

    def measure_figure(self, out: Path) -> str:
        """Return a summary. Raises SystemExit if a seed fails, or if over 1 % have a fault without an effect."""
        results = self._run_seeds(out, self.seeds, hash_seed=1)
        again = self._run_seeds(out, self.replayed, hash_seed=2) if self.replayed else []
        if changed := [each.seed for each in again if each.trace != results[each.seed].trace]:
            raise SystemExit(f"the seeds {changed} of {self.name} have another trace with another PYTHONHASHSEED")
        results = [each for each in results if each.result == "pass"]
        virtual_s, cpu_s = sum(each.virtual_seconds for each in results), sum(each.cpu_seconds for each in results)
        rules = load_scenario(self.name).faults
        faults = Counter({f"{kind} {role}": 0 for rule in rules for kind in rule.kinds for role in rule.roles})
        for each in results:
            faults.update(each.faults)
        summary = (
            f"{len(results):,} of {self.seeds:,} seeds passed, "
            f"{virtual_s / 3600:.1f} h at {virtual_s / cpu_s:.0f} times real time, "
            f"{faults.total():,} faults, {len(faults)} pairs of kind and role at least {min(faults.values())} times, "
            f"{len(again)} equal traces"
        )
        if virtual_s < self.hours * 3600 or faults.total() < self.faults or min(faults.values()) < self.times:
            raise SystemExit(f"{summary}: this is less than {self}")
        return summary

    def _run_seeds(self, out: Path, count: int, hash_seed: int) -> list[SeedResult]:
        options = "--seed=0", f"--seeds={count}", f"--state={out}/{self.name}-{hash_seed}.jsonl", "--no-shrink"
        command = sys.executable, "-m", "ottla", "simulate", self.name, "--json", *options
        environment = os.environ | {"PYTHONHASHSEED": str(hash_seed)}
        output = subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=False).stdout
        results = msgspec.convert(json.loads(output)["seeds"], list[SeedResult])
        bad = [each for each in results if each.result != "pass"]
        # A cut link has no effect if the nodes happen to send nothing over it.
        if len(bad) > count // 100 or not all(each.explanation.endswith("no observable effect.") for each in bad):
            raise SystemExit("\n".join(f"{self.name} seed {each.seed}: {each.explanation}" for each in bad))
        return results


class RealFigure(NamedTuple):
    """Rounds of a scenario on real processes, for some minutes and until each kind of fault has occurred `times`."""

    name: str
    scenario: ChaosScenario
    minutes: int = 0
    times: int = 0

    def measure_figure(self, out: Path) -> str:
        """Return a summary. Raises CalledProcessError unless all rounds pass."""
        file = out / f"{self.name}.toml"
        file.write_text(scenario_text(self.scenario), encoding="utf-8")
        faults = Counter({kind: 0 for rule in self.scenario.faults for kind in rule.kinds})
        rounds, minutes, records = passed_rounds(file), 0.0, 0
        while minutes < self.minutes or min(faults.values()) < self.times:
            verdict, folder = next(rounds)
            _check_named_files(verdict, folder)
            faults.update(each.kind for each in verdict.faults)
            minutes, records = minutes + self.scenario.seconds / 60, records + verdict.acknowledged
        return f"{minutes:.0f} min, {records:,} records, {faults.total()} faults of {len(faults)} kinds"


def _check_named_files(verdict: Verdict, folder: Path) -> None:
    """Raise SystemExit if a node could not repair a damaged file, and its log does not name that file."""
    for fault in verdict.faults:
        path, log = fault.evidence.split()[0], folder / f"node{fault.nodes[0]}.log"
        if fault.kind == "delete-file":
            # A node cannot know the name of a missing segment.
            path = path.partition("/")[0]
        if fault.evidence.endswith(NOT_REPAIRED) and path not in log.read_text(encoding="utf-8"):
            raise SystemExit(f"{log} does not name {path}, which was damaged by {fault}")


def _repeated(seconds: float, *kinds: str, role: str = "leader", fault_s: float = 1) -> ChaosScenario:
    faults = (FaultRule(kinds, (role,), fault_s),)
    return ChaosScenario(seconds=seconds, fault_every=2, workload=FEW_CLIENTS, faults=faults)


def figures(*, short: bool) -> Iterator[SimulatedFigure | RealFigure]:
    """Return all figures, in full or in their short form."""
    if short:
        yield SimulatedFigure("soak", 100, replayed=50, hours=5)
        yield SimulatedFigure("corruption", 20, faults=50)
    else:
        yield SimulatedFigure("soak", 2000, replayed=500, hours=100, times=100)
        yield SimulatedFigure("corruption", 300, faults=1000)
    # The clients need time to send again, or the next power loss would find no records in flight.
    power_loss = replace(_repeated(80, "power-cut", role="all", fault_s=0.1), fault_every=8)
    yield RealFigure("real-power-loss", power_loss, times=5 if short else 50)
    yield RealFigure("real-full-disk", _repeated(60, "full-disk", fault_s=3), times=1 if short else 20)
    if not short:
        damage = _repeated(120, "flip-bit", "zero-bytes", "truncate-file", "delete-file", fault_s=0.1)
        yield RealFigure("real-corruption", damage, times=13)
        # An upgrade needs hooks and two releases. The other two kinds exist only in the simulator.
        kinds = KINDS.keys() - {"rolling-upgrade", "new-address", "lose-majority"}
        yield RealFigure("real-every-fault", _repeated(300, *sorted(kinds)), times=3)
    for nodes in (3, 5):
        failover = load_scenario("failover", nodes=nodes, seconds=300)
        busy = replace(failover, workload=BATCHING_CLIENTS, guarantees=Guarantees(acks_per_second=200))
        yield RealFigure(f"real-{nodes}-nodes", busy, minutes=5 if short else 60)
    yield RealFigure("real-overload", load_scenario("overload"), minutes=10 if short else 60)


def main() -> None:
    """Measure and print the chosen figures."""
    parser = argparse.ArgumentParser(description=__doc__)
    names = ", ".join(each.name for each in figures(short=False))
    parser.add_argument("--only", default="", help=f"a regular expression for the start of a name: {names}")
    parser.add_argument("--short", action="store_true", help="half an hour in all")
    parser.add_argument("--out", type=Path, default=Path("chaos-report/figures"), help="delete it after a change")
    options = parser.parse_args()
    chosen = [each for each in figures(short=options.short) if re.match(options.only, each.name)]
    if not chosen:
        parser.error(f"--only {options.only!r} matches none of {names}")
    options.out.mkdir(parents=True, exist_ok=True)
    for figure in chosen:
        print(f"{figure.name}: {figure.measure_figure(options.out)}", flush=True)


if __name__ == "__main__":
    main()
