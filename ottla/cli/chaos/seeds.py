"""`ottla simulate`: runs seeds in several processes, and reports the first one that fails."""

import gc
import hashlib
import multiprocessing
import os
import signal
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from functools import cache
from pathlib import Path

import msgspec
from msgspec.structs import replace

import ottla
from ottla.chaos.checkers.verdict import EXIT_CODES
from ottla.chaos.errors import ChaosError
from ottla.chaos.history import History, encode_events
from ottla.chaos.host import describe_host
from ottla.chaos.report.files import HISTORY, PAGE, write_reports
from ottla.chaos.scenario import ChaosScenario
from ottla.chaos.scenario_files import load_scenario
from ottla.chaos.simulation import regression_test, shrink_scenario, simulate_scenario
from ottla.cli import reports, waits
from ottla.cli.terminal import echo
from ottla.common.commands import command_line
from ottla.common.wording import counted

LISTED_MAX = 20
COLLECT_AFTER_OBJECTS = 10_000


class SeedResult(msgspec.Struct):
    """The verdict of one seed."""

    seed: int
    result: str
    explanation: str
    anomaly: str
    """The gravest anomaly, if any."""
    faults: dict[str, int]
    """How often each fault occurred, as in {"kill leader": 2}."""
    virtual_seconds: float
    cpu_seconds: float
    trace: str
    key: str = ""
    """Identifies the scenario and the code that ran it."""
    features: tuple[str, ...] = ()
    """The features of the scenario that this seed has."""
    weak_settings: tuple[str, ...] = ()


def run_seeds(scenario: ChaosScenario, count: int, jobs: int, state: Path | None) -> list[SeedResult]:
    """Return the results of `count` seeds from the scenario's on. state: a file with the finished ones."""
    first, results = scenario.seed or 0, finished_seeds(scenario, state)
    missing = [replace(scenario, seed=seed) for seed in range(first, first + count) if seed not in results]
    if len(missing) < count:
        echo(f"{counted(count - len(missing), 'finished seed was', 'finished seeds were')} read from {state}", err=True)
    key = _key(scenario) if state is not None else ""
    with waits.progress_bar(f"seeds {first} to {first + count - 1}", len(missing)) as advance:
        for result in _run_all(missing, min(jobs, len(missing))):
            result.key, results[result.seed] = key, result
            if state is not None:
                with state.open("ab") as file:
                    file.write(msgspec.json.encode(result) + b"\n")
            advance(1)
    return [results[seed] for seed in range(first, first + count)]


def finished_seeds(scenario: ChaosScenario, state: Path | None) -> dict[int, SeedResult]:
    """Return the results in a file that belong to this scenario and this code. Raises ChaosError."""
    if state is None or not state.exists():
        return {}
    whole, newline, torn = state.read_bytes().rpartition(b"\n")
    try:
        results = msgspec.json.Decoder(SeedResult).decode_lines(whole if newline else torn)
    except msgspec.DecodeError as error:
        raise ChaosError(f"--state {state} is not a file of finished seeds ({error}): name a new file") from None
    if newline and torn:
        # A run that was killed has left half a line.
        os.truncate(state, len(whole) + 1)
    key = _key(scenario)
    return {result.seed: result for result in results if result.key == key}


def _key(scenario: ChaosScenario) -> str:
    """Return a hash of the scenario, the versions, Ottla's sources, and the file of the user's app."""
    digest = hashlib.sha256(msgspec.json.encode((replace(scenario, seed=None), describe_host())))
    sources = [Path(scenario.app.file)] if scenario.app and scenario.app.file else []
    for folder, _, names in sorted(os.walk(ottla.__path__[0], followlinks=True)):
        sources += [Path(folder, name) for name in sorted(names) if name.endswith(".py")]
    for source in sources:
        digest.update(source.read_bytes())
    return digest.hexdigest()[:16]


def _run_all(scenarios: Sequence[ChaosScenario], jobs: int) -> Iterator[SeedResult]:
    if jobs <= 1:
        yield from map(_run_seed, scenarios)
        return
    spawn = multiprocessing.get_context("spawn")
    pool = ProcessPoolExecutor(jobs, spawn, signal.signal, (signal.SIGINT, signal.SIG_DFL))
    try:
        yield from pool.map(_run_seed, scenarios)
    finally:
        pool.shutdown(cancel_futures=True)


@cache
def _freeze_modules() -> None:
    """Exempt the imported modules from collections, once: they live as long as the process."""
    gc.freeze()


@contextmanager
def _fewer_garbage_collections() -> Iterator[None]:
    """Collect rarely, and only the objects of a simulation: most of them live until its end."""
    thresholds = gc.get_threshold()
    _freeze_modules()
    gc.set_threshold(COLLECT_AFTER_OBJECTS)
    try:
        yield
    finally:
        gc.collect()
        gc.set_threshold(*thresholds)


def _run_seed(scenario: ChaosScenario) -> SeedResult:
    began_s = time.process_time()
    with _fewer_garbage_collections():
        try:
            verdict, history, trace, _ = simulate_scenario(scenario)
        except Exception as error:
            error.add_note(f"This was seed {scenario.seed}.")
            raise
    return SeedResult(
        seed=scenario.seed or 0,
        result=verdict.result,
        explanation=verdict.explanation,
        anomaly=verdict.anomalies[0].name if verdict.anomalies else "",
        faults=dict(Counter(f"{fault.kind} {fault.role.partition(':')[0]}" for fault in verdict.faults)),
        virtual_seconds=history.end,
        cpu_seconds=time.process_time() - began_s,
        trace=trace,
        features=history.run.scenario.chosen_features,
        weak_settings=tuple(verdict.weak_settings),
    )


def report_seeds(
    name: str, scenario: ChaosScenario, results: Sequence[SeedResult], out: Path | None, *, shrink: bool, json: bool
) -> int:
    """Print the results, and return the exit code. name: the scenario as the user has named it."""
    not_passed = sorted(
        (result for result in results if result.result != "pass"), key=lambda result: result.result != "fail"
    )
    worst = not_passed[0] if not_passed else results[0]
    scenario = replace(scenario, seed=worst.seed)
    options, as_written = f"--seed {worst.seed}", load_scenario(name)
    if scenario.seconds != as_written.seconds:
        options += f" --minutes {scenario.seconds / 60}"
    if (scenario.nodes, scenario.features) != (as_written.nodes, as_written.features):
        options += f" --nodes {scenario.nodes}"
    command, test = command_line("ottla simulate {} " + options, name), ""
    if not json:
        for result in results if len(results) == 1 else not_passed[:LISTED_MAX]:
            features = f" ({', '.join(result.features)})" if result.features else ""
            echo(f"seed {result.seed}{features}: {result.explanation}")
        virtual_s, cpu_s = (
            sum(result.virtual_seconds for result in results),
            sum(result.cpu_seconds for result in results),
        )
        faults = sum(sum(result.faults.values()) for result in results)
        echo(
            f"{worst.result.upper()}: {len(results) - len(not_passed):,} of {counted(len(results), 'seed')} passed, "
            f"with {counted(faults, 'fault')} in {virtual_s / 60:,.1f} min of cluster time "
            f"({virtual_s / cpu_s:.0f} times real time per core)."
        )
    # After a pass, the settings that only some seeds have chosen are left out.
    lines = [line for line in worst.weak_settings if not_passed or all(line in seed.weak_settings for seed in results)]
    if not_passed:
        lines.append(f"Replay: {command}")
    if out is not None:
        _write_files(scenario, command, out)
        lines.append(f"Report of seed {worst.seed}: {out / PAGE}")
    if shrink and worst.anomaly:
        with waits.waiting(f"reducing seed {worst.seed} to the faults that matter"):
            test = regression_test(shrink_scenario(scenario, worst.anomaly))
        lines.append(f"\n{test}")
    reports.report(json, {"result": worst.result, "seeds": results, "test": test}, *lines)
    return EXIT_CODES[worst.result]


def _write_files(scenario: ChaosScenario, command: str, out: Path) -> None:
    with waits.waiting(f"writing the report of seed {scenario.seed}"):
        verdict, history, trace, log = simulate_scenario(scenario)
        run = replace(history.run, environment={"command": command, "trace": trace} | describe_host())
        history = History([run, *(event for event in history.events if event is not history.run)])
        write_reports(out, history, verdict)
        (out / HISTORY).write_bytes(encode_events(history.events))
        (out / "nodes.log").write_text("\n".join(log) + "\n", encoding="utf-8")
