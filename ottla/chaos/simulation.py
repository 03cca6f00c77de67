"""Runs scenarios in the simulator, and reduces a failing one to the faults that matter."""

import asyncio
import hashlib
import logging
from collections.abc import MutableMapping
from typing import Any, NamedTuple, NoReturn

import structlog
from msgspec.structs import replace

from ottla.chaos.checkers.verdict import Verdict, judge_history
from ottla.chaos.faults.plan import plan_faults
from ottla.chaos.history import History, encode_events
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.run import ChaosRun
from ottla.chaos.scenario import ChaosScenario
from ottla.chaos.scenario_files import parse_scenario, scenario_text
from ottla.chaos.targets.simulated import SimulatedTarget
from ottla.common.clock import IS_SIMULATED
from ottla.common.node_log import JOURNAL
from ottla.simulator.loop import simulate
from ottla.simulator.object_store import small_objects
from ottla.test_cluster.pausable_loop import NODE

LOG_LINES_MAX = 100_000


class SimulationResult(NamedTuple):
    """The outcome of a simulated test."""

    verdict: Verdict
    history: History
    trace: str
    """A hash of all messages and of the history."""
    log: list[str]
    """The log lines of all nodes."""


class _SimulationLog:
    """A structlog processor that keeps the log lines of all nodes, with the times of the history."""

    def __init__(self, recorder: HistoryRecorder) -> None:
        self._recorder = recorder
        self.lines: list[str] = []

    def __call__(self, _logger: object, level: str, fields: MutableMapping[str, Any]) -> NoReturn:
        if len(self.lines) < LOG_LINES_MAX:
            head = f"{self._recorder.now():9.3f} node {NODE.get('-')} {level}: {fields.pop('event')}"
            self.lines.append(" ".join([head, *(f"{key}={value}" for key, value in fields.items())]))
        raise structlog.DropEvent

    def filter(self, record: logging.LogRecord) -> bool:
        """Take over the lines that the simulation writes with the standard library's logging."""
        journal = JOURNAL.get()
        if journal is None or not IS_SIMULATED.get():
            return True
        journal.log(record.levelno, record.getMessage())
        return False


def simulate_scenario(scenario: ChaosScenario | str) -> SimulationResult:
    """Run a scenario, or the text of its file, in virtual time. The default seed is 0. Raises OttlaError."""
    if isinstance(scenario, str):
        scenario = parse_scenario(scenario)
    seed = scenario.seed or 0
    with small_objects():
        return simulate(_simulate(scenario.with_features_of(seed), seed))


async def _simulate(scenario: ChaosScenario, seed: int) -> SimulationResult:
    target = SimulatedTarget(scenario, seed)
    run = ChaosRun(replace(scenario, seed=seed), target, "chaos")
    recorder, log = run.recorder, _SimulationLog(run.recorder)
    processors: list[Any] = [structlog.processors.format_exc_info, log]
    JOURNAL.set(structlog.wrap_logger(None, processors, structlog.make_filtering_bound_logger(logging.INFO)).bind())

    def record_unhandled(_loop: object, context: dict[str, Any]) -> None:
        text = f"an exception was not handled: {context.get('exception') or context['message']!r}"
        recorder.record_violation("crash", text)

    asyncio.get_running_loop().set_exception_handler(record_unhandled)
    logging.getLogger("ottla").addFilter(log)
    try:
        await run.execute({})
    finally:
        logging.getLogger("ottla").removeFilter(log)
    history = History(recorder.events)
    trace = hashlib.sha256(target.cluster.network.trace.encode() + encode_events(history.events[1:])).hexdigest()
    return SimulationResult(judge_history(history), history, trace, log.lines)


def shrink_scenario(scenario: ChaosScenario, anomaly: str) -> ChaosScenario:
    """Return a scenario with the same anomaly, from which no single fault can be removed.

    It removes ever smaller runs of faults (delta debugging: Zeller and Hildebrandt, 2002), and then the idle time.
    """

    def fails(candidate: ChaosScenario) -> bool:
        return bool(simulate_scenario(candidate).verdict.checks[anomaly])

    scenario = scenario.with_features_of(scenario.seed or 0)
    rules = tuple(fault.as_rule() for fault in plan_faults(scenario, scenario.seed or 0))
    size = (len(rules) + 1) // 2
    while size:
        count = len(rules)
        for start in reversed(range(0, count, size)):
            fewer = rules[:start] + rules[start + size :]
            if fails(replace(scenario, faults=fewer)):
                rules = fewer
        size = 1 if size == 1 and len(rules) < count else size // 2
    reduced = replace(scenario, faults=rules, description="")
    last_s = max(((rule.at or 0) + rule.seconds for rule in rules), default=0)
    shorter = replace(reduced, seconds=float(round(last_s + 2)))
    return shorter if shorter.seconds < reduced.seconds and fails(shorter) else reduced


def regression_test(scenario: ChaosScenario) -> str:
    """Return the source of a pytest test that runs a scenario."""
    return (
        "from ottla.chaos.simulation import simulate_scenario\n\n"
        f'SCENARIO = r"""\n{scenario_text(scenario)}"""\n\n\n'
        f"def test_seed_{abs(scenario.seed or 0)}() -> None:\n"
        "    verdict = simulate_scenario(SCENARIO).verdict\n"
        '    assert verdict.result == "pass", verdict.explanation\n'
    )
