"""`ottla chaos run`: asks for permission, runs the test, and ends its faults when it is interrupted."""

import asyncio
import gc
import secrets
import shlex
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import typer

from ottla.chaos.checkers.coverage import warnings_about_sends
from ottla.chaos.errors import ChaosError
from ottla.chaos.faults.plan import expected_seconds, plan_faults
from ottla.chaos.faults.support import check_supported
from ottla.chaos.history import History, RunAborted, encode_events
from ottla.chaos.host import describe_host, observe_host
from ottla.chaos.report.files import HISTORY, clear_reports
from ottla.chaos.run import ChaosRun
from ottla.chaos.scenario import APP_ROLE, AppWorkload, ChaosScenario
from ottla.chaos.targets.ports import ChaosTarget, ServiceInstances
from ottla.cli.chaos.live import show_progress
from ottla.cli.chaos.output import judge_and_report
from ottla.cli.terminal import echo
from ottla.common.concurrency import run_until_first_ends
from ottla.common.wording import counted

INTERRUPTED = 130


def confirm_faults(
    scenario: ChaosScenario, target: ChaosTarget, instances: ServiceInstances | None, *, yes: bool
) -> None:
    """Show what the test will do, and ask unless `yes`. Raises ChaosError if the user does not agree."""
    plan = plan_faults(scenario, scenario.seed or 0)  # An invalid scenario is refused before the question.
    check_supported(scenario, target)
    lines = [f"Planned faults on {target.description}:"]
    for rule in scenario.faults:
        if nodes := [role for role in rule.roles if role != APP_ROLE]:
            length = "until the failover" if rule.until_failover else f"for {rule.seconds:g} s"
            lines.append(f"  {', '.join(rule.kinds)} on {', '.join(nodes)}: {length}")
        if instances is not None and APP_ROLE in rule.roles:
            lines.append(f"  {', '.join(rule.kinds)} on {' or '.join(instances.names)}")
    lines += (f"  {fault.kind} on all instances at once: {fault.moment}" for fault in plan if fault.moment)
    if plan and plan[-1].fails_sends:
        lines.append(f"  kill on ALL NODES at once: for {plan[-1].seconds:g} s at the end, to make sends fail")
    if scenario.overlap:
        lines.append("Faults overlap, so all brokers may be down at once.")
    if scenario.service is None:
        lines.append("The test uses its own topics and groups, but the faults affect every client of the cluster.")
    else:
        lines.append(f"Expected duration: about {expected_seconds(plan, scenario):g} s, plus warm-up and final checks.")
        lines += warnings_about_sends(scenario.service)
        lines += _effects_on_service(scenario.service)
    echo("\n".join(dict.fromkeys(lines)), err=True)
    if not (yes or sys.stdin.isatty()):
        raise ChaosError("no fault was injected: confirm at a terminal, or pass --yes")
    if not (yes or typer.confirm("Inject these faults?", err=True)):
        raise ChaosError("no fault was injected")


def _effects_on_service(app: AppWorkload) -> Iterator[str]:
    commands = [f"  {counted(app.instances, 'instance')}: {app.command}"] if app.command else []
    for purpose, table in (("input", app.input), ("results", app.results)):
        if table is not None and table.command:
            commands.append(f"  {purpose}{f', in {table.service}' if table.service else ''}: {table.command}")
    if commands:
        yield from ("Commands:", *commands)
    if app.input is None:
        yield f"The test sends {counted(app.rate, 'record')} a second to {app.topics[0]}."
        yield "Before each fault, it may send thousands more."
    yield "ITS RECORDS STAY IN YOUR TOPICS AND CAUSE REAL EFFECTS, such as payments or emails."
    yield "The faults affect every client of the cluster."


def run_and_report(
    scenario: ChaosScenario, target: ChaosTarget, instances: ServiceInstances | None, out: Path, *, json: bool
) -> int:
    """Run a test, write its files to `out`, and return the exit code. Raises ChaosError, OSError."""
    # A full garbage collection of the imported modules would show as a gap of all clients.
    gc.freeze()
    try:
        history, is_interrupted = asyncio.run(_run(scenario, target, instances, out))
    finally:
        gc.unfreeze()
    (out / HISTORY).write_bytes(encode_events(history.events))
    code = judge_and_report(history, out, json=json)
    return INTERRUPTED if is_interrupted else code


async def _run(
    scenario: ChaosScenario, target: ChaosTarget, instances: ServiceInstances | None, out: Path
) -> tuple[History, bool]:
    run = ChaosRun(scenario, target, f"ottla-chaos-{secrets.token_hex(4)}", instances)
    clear_reports(out)
    duration = f"{'about ' if scenario.service else ''}{run.expected_s:g} s"
    echo(f"{scenario.name} on {target.description} for {duration}, seed {scenario.seed}", err=True)
    seed = [] if any(argument.startswith("--seed") for argument in sys.argv) else ["--seed", str(scenario.seed)]
    environment = {"command": shlex.join(["ottla", *sys.argv[1:], *seed])} | describe_host("confluent-kafka")
    interrupted = asyncio.Event()
    # The handlers stay, so that a second signal cannot leave a broker dead or paused.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        asyncio.get_running_loop().add_signal_handler(number, interrupted.set)

    async def wait_for_signal() -> None:
        await interrupted.wait()
        run.recorder.record(RunAborted(run.recorder.now(), "it was interrupted"))
        echo("interrupted: ending all faults", err=True)

    await run_until_first_ends(
        run.execute(environment),
        wait_for_signal(),
        show_progress(run),
        observe_host(run.recorder),
        run.recorder.write_continuously(out / HISTORY),
    )
    for leftover in run.leftovers:
        echo(f"ottla: {leftover}", err=True)
    return History(run.recorder.events), interrupted.is_set()
