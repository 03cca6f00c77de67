"""The options of `ottla chaos` and `ottla simulate`. Their work is imported on demand, because it loads a broker."""

import os
import random
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import msgspec
import typer

from ottla.cli import params, reports, waits
from ottla.cli.terminal import echo, write_data
from ottla.common.platforms import require_node_support
from ottla.errors import OttlaError

if TYPE_CHECKING:
    from ottla.chaos.scenario import ChaosScenario

EPILOG = "Exit codes: 0 pass; 1 fail; 2 wrong usage; 3 inconclusive; 130 interrupted."
RUNNING = "A cluster that is already running"
RUNS_ON = """
Every scenario checks for lost, duplicated and reordered records, and that the cluster recovers after its faults.

compose    the compose cluster: deploy/compose/chaos.yml, or --compose
hooks      any running cluster, also Apache Kafka: --bootstrap with --hook, or --dir
new        real processes that the test starts: the default, or --nodes 3
simulator  virtual time: `ottla simulate`"""

app = typer.Typer(
    no_args_is_help=True,
    help="Inject faults into a cluster under load, and check that its guarantees hold. Try `ottla chaos run failover`.",
    epilog=EPILOG,
)

ScenarioName = Annotated[str, typer.Argument(help="A TOML file, or a name from `ottla chaos scenarios`.")]
Minutes = Annotated[float | None, typer.Option(help="How long to inject faults. Default: the scenario's value.")]
Seed = Annotated[
    int | None, typer.Option(help="The seed that determines the faults. Default: the scenario's, or a random one.")
]
NodeCount = Annotated[
    int | None, typer.Option(help="The number of nodes in a new cluster. Default: the scenario's value.")
]
MaxDowntime = Annotated[
    float | None,
    typer.Option(
        parser=params.duration_s,
        metavar="DURATION",
        help="Fail if a client has to wait longer than this, for example 5s. Default: the scenario's value. For "
        "`failover`, that is 10s for producers and 30s for consumers with Ottla, and 60s and 180s with other "
        "brokers.",
    ),
]
OUT_HELP = "The directory for report.html, verdict.json and junit.xml."


@contextmanager
def _exit_codes() -> Iterator[None]:
    """Exit with code 2 for an error that prevents a test, and 3 for a bug: 1 means that the cluster has failed."""
    try:
        yield
    except (OttlaError, OSError) as error:
        if isinstance(error, BrokenPipeError):
            raise
        echo(f"ottla: {error}", err=True)
        raise typer.Exit(2) from None
    except typer.Exit, typer.Abort, typer.BadParameter:
        raise
    except Exception as error:  # noqa: BLE001 - it is printed
        traceback.print_exception(error)
        echo(f"ottla: inconclusive, because the test itself has failed: {error!r}", err=True)
        raise typer.Exit(3) from None


def _seeded(
    name: str, seed: int | None, minutes: float | None, nodes: int | None, max_downtime_s: float | None = None
) -> ChaosScenario:
    from ottla.chaos.scenario_files import load_scenario

    scenario = load_scenario(name)
    if seed is None and scenario.seed is None:
        seed = random.Random().randrange(10**6)
    guarantees = None
    if max_downtime_s is not None:
        limits = dict.fromkeys(("downtime_seconds", "read_downtime_seconds"), max_downtime_s)
        guarantees = msgspec.to_builtins(scenario.guarantees) | limits
    return load_scenario(name, seed=seed, seconds=minutes and minutes * 60, nodes=nodes, guarantees=guarantees)


@app.command(epilog=EPILOG)
def run(
    scenario: ScenarioName = "failover",
    minutes: Minutes = None,
    seed: Seed = None,
    nodes: NodeCount = None,
    max_downtime: MaxDowntime = None,
    out: Annotated[Path, typer.Option(help=f"{OUT_HELP} history.jsonl is written there too.")] = Path("chaos-report"),
    folder: Annotated[
        Path | None, typer.Option("--dir", help="The directory of an `ottla local` cluster.", rich_help_panel=RUNNING)
    ] = None,
    compose: Annotated[
        str,
        typer.Option(
            help="The command that manages the compose project, such as 'docker compose'.", rich_help_panel=RUNNING
        ),
    ] = "",
    bootstrap: Annotated[
        str, typer.Option(help="Kafka addresses of any cluster, such as Apache Kafka.", rich_help_panel=RUNNING)
    ] = "",
    hook: Annotated[
        list[str] | None,
        typer.Option(
            metavar="ACTION=COMMAND",
            help="With --bootstrap: the shell command for kill, start, pause, resume, stop, upgrade or power-cut, "
            "as in 'kill=docker kill kafka-{node}'. {node} is the broker's id, {host} its host.",
            rich_help_panel=RUNNING,
        ),
    ] = None,
    yes: Annotated[
        bool, typer.Option("--yes", help="Do not ask before injecting faults into a running cluster or a service.")
    ] = False,
    json: params.Json = False,
) -> None:
    """Run a scenario on real processes.

    By default, it starts a cluster of its own and removes it afterwards. In the container of deploy/compose/chaos.yml,
    it tests the compose cluster, unless you pass --nodes. A scenario with an [app] table also tests a service of your
    own, in any language: see docs/chaos/services.md.
    """
    with _exit_codes():
        require_node_support()
    from ottla.chaos.errors import ChaosError
    from ottla.cli.chaos.real_run import confirm_faults, run_and_report
    from ottla.cli.chaos.targets import ClusterOptions, chosen_target

    with _exit_codes():
        if find_spec("confluent_kafka") is None:
            raise ChaosError("the Kafka clients of a test need confluent-kafka: pip install 'ottla[chaos]'")
        chosen = _seeded(scenario, seed, minutes, nodes, max_downtime)
        options = ClusterOptions(nodes, folder, compose, bootstrap, params.parse_assignments("--hook", hook or ()))
        with chosen_target(chosen, options, out) as (target, instances):
            if instances is not None or target.target_type != "new":
                confirm_faults(chosen, target, instances, yes=yes)
            raise typer.Exit(run_and_report(chosen, target, instances, out, json=json))


@app.command(epilog=EPILOG)
def check(
    history: Annotated[
        Path, typer.Argument(help="A history.jsonl written by `ottla chaos run` or by your own clients.")
    ],
    out: Annotated[Path | None, typer.Option(help=OUT_HELP)] = None,
    json: params.Json = False,
) -> None:
    """Check a recorded history for anomalies. docs/chaos/verdicts.md describes its format."""
    from ottla.chaos.history import decode_history
    from ottla.cli.chaos.output import judge_and_report

    with _exit_codes():
        with history.open("rb") as lines, waits.waiting("reading the history"):
            decoded = decode_history(lines)
        raise typer.Exit(judge_and_report(decoded, out, json=json))


@app.command()
def scenarios(
    name: Annotated[str, typer.Argument(help="Print this scenario as TOML, as a starting point for your own.")] = "",
    json: params.Json = False,
) -> None:
    """List the built-in scenarios and where each can run, or print one."""
    with _exit_codes():
        require_node_support()
    from ottla.chaos.faults.support import target_types
    from ottla.chaos.scenario_files import BUILT_IN, load_scenario, scenario_text

    with _exit_codes():
        listed = [load_scenario(listed_name) for listed_name in ([name] if name else BUILT_IN)]
    if json:
        reports.print_json([msgspec.to_builtins(scenario) | {"runs_on": target_types(scenario)} for scenario in listed])
    elif name:
        write_data(scenario_text(listed[0]))
    else:
        listed.sort(key=lambda scenario: -len(target_types(scenario)))
        rows = [(scenario.name, " ".join(target_types(scenario)), scenario.description) for scenario in listed]
        reports.print_table(("NAME", "RUNS ON", "DESCRIPTION"), rows)
        echo(RUNS_ON)


def simulate(
    scenario: ScenarioName = "random",
    seed: Seed = None,
    seeds: Annotated[int, typer.Option(min=1, max=100_000, help="How many seeds to run, from --seed upwards.")] = 1,
    jobs: Annotated[int, typer.Option(min=1, max=512, help="How many seeds to run in parallel.")] = os.cpu_count() or 1,
    minutes: Minutes = None,
    nodes: NodeCount = None,
    out: Annotated[Path | None, typer.Option(help=f"{OUT_HELP} They show the first seed that fails.")] = None,
    state: Annotated[
        Path | None, typer.Option(help="A file that records finished seeds, so that an interrupted run can resume.")
    ] = None,
    shrink: Annotated[bool, typer.Option(help="Reduce a failing seed to the faults that matter.")] = True,
    json: params.Json = False,
) -> None:
    """Run a chaos test on real broker and client code in virtual time. The same seed always gives the same run.

    Exit codes: 0 pass; 1 fail; 2 wrong usage; 3 inconclusive; 130 interrupted.
    """
    with _exit_codes():
        require_node_support()
    from ottla.cli.chaos.seeds import finished_seeds, report_seeds, run_seeds

    with _exit_codes():
        chosen = _seeded(scenario, seed, minutes, nodes)
        if seed is None and (finished := finished_seeds(chosen, state)):
            chosen = _seeded(scenario, min(finished), minutes, nodes)
        results = run_seeds(chosen, seeds, jobs, state)
        raise typer.Exit(report_seeds(scenario, chosen, results, out, shrink=shrink, json=json))
