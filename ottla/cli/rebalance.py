"""`ottla cluster rebalance`: spreads replicas and leaders evenly over the nodes."""

from collections import Counter
from collections.abc import Sequence
from typing import Annotated

import msgspec
import typer

from ottla.cli import params, reports, runner, waits
from ottla.cli.reassign import Moves, ongoing_moves, start_moves, wait_for_moves
from ottla.cli.terminal import echo
from ottla.client.admin import Admin
from ottla.client.maintenance.reassignment_plan import RebalancePlan, plan_rebalance
from ottla.client.maintenance.shared_hosts import shared_host_warnings
from ottla.client.maintenance.throttles import throttle, unthrottle


class NodeLoad(msgspec.Struct, frozen=True):
    """How many replicas and preferred leaders a node has before and after a rebalance."""

    node_id: int
    host: str
    replicas_before: int
    leaders_before: int
    replicas: int
    leaders: int


class PlannedMove(msgspec.Struct, frozen=True):
    """The new and the old replicas of a partition, each with the preferred leader first."""

    topic: str
    partition: int
    replicas: Sequence[int]
    replicas_before: Sequence[int]


class RebalanceReport(msgspec.Struct):
    """The plan and the outcome of a rebalance. `--json` prints these fields."""

    nodes: list[NodeLoad]
    moves: list[PlannedMove]
    copied_replicas: int
    changed_leaders: int
    warnings: list[str]
    dry_run: bool
    errors: list[str] = []
    """The reasons for the moves and elections that were refused."""


def rebalance(
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the moves, and change nothing.")] = False,
    throttle: Annotated[
        int | None,
        typer.Option(
            metavar="BYTES",
            min=1,
            max=2**62,
            show_default=False,
            help="Copy at most this many bytes per second from and to each node. At the end, the replication "
            "throttles of all topics and nodes are removed.",
        ),
    ] = None,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Spread replicas and leaders evenly, for example after nodes were added, and separate replicas that share a host.

    Examples: ottla cluster rebalance --dry-run; ottla cluster rebalance --throttle 50000000

    It counts partitions, not bytes, and waits until the moves are complete. Clients keep working meanwhile.

    After Ctrl-C the moves and the throttle continue; run the same command again to finish.

    Exit code 1 if a node is down, or if a move or an election was rejected.
    """

    async def work(admin: Admin) -> RebalanceReport:
        with waits.waiting("planning"):
            plan = await plan_rebalance(admin)
        report = _describe_plan(plan, dry_run=dry_run)
        if not json:
            _show_plan(report)
        if not dry_run:
            report.errors = await execute_rebalance(admin, plan.moves, throttle)
        return report

    report = runner.run_admin(bootstrap, work)
    if json:
        reports.print_json(report)
    else:
        echo("dry run: nothing was changed" if dry_run else "incomplete" if report.errors else "done")
        for message in report.warnings + report.errors:
            echo(f"ottla: {message}", err=True)
    if report.errors:
        raise typer.Exit(1)


async def execute_rebalance(admin: Admin, moves: Moves, rate: int | None) -> list[str]:
    """Complete these moves and the ongoing ones, and elect the preferred leaders. Returns the refusals."""
    if rate is not None:
        await _throttle(admin, moves, rate)
    errors = [row["error"] for row in await start_moves(admin, moves) if row["error"]]
    await wait_for_moves(admin, {(row["topic"], row["partition"]) for row in await ongoing_moves(admin)})
    if rate is not None:
        # An interrupted run may have throttled topics whose moves are complete by now.
        await unthrottle(admin, [topic.name for topic in await admin.topics()])
    return errors + [election.error.message for election in await admin.elect_leaders() if election.error.message]


async def _throttle(admin: Admin, moves: Moves, rate: int) -> None:
    sources, targets = {}, {}
    for topic in await admin.topics():
        for partition in topic.partitions:
            key = topic.name, partition.partition
            if key in moves or partition.adding_replicas:
                sources[key] = [broker for broker in partition.replicas if broker not in partition.adding_replicas]
                targets[key] = moves.get(key, list(partition.replicas))
    await throttle(admin, sources, targets, rate)


def _describe_plan(plan: RebalancePlan, *, dry_run: bool) -> RebalanceReport:
    after = [old._replace(replicas=plan.moves.get((old.topic, old.partition), old.replicas)) for old in plan.partitions]
    changes = [(old, new) for old, new in zip(plan.partitions, after, strict=True) if old != new]
    replicas_before = Counter(broker for partition in plan.partitions for broker in partition.replicas)
    leaders_before = Counter(partition.replicas[0] for partition in plan.partitions)
    replicas = Counter(broker for partition in after for broker in partition.replicas)
    leaders = Counter(partition.replicas[0] for partition in after)
    return RebalanceReport(
        nodes=[
            NodeLoad(
                node_id=broker.node_id,
                host=broker.broker_host,
                replicas_before=replicas_before[broker.node_id],
                leaders_before=leaders_before[broker.node_id],
                replicas=replicas[broker.node_id],
                leaders=leaders[broker.node_id],
            )
            for broker in sorted(plan.brokers, key=lambda broker: broker.broker_host)
        ],
        moves=[PlannedMove(new.topic, new.partition, new.replicas, old.replicas) for old, new in changes],
        copied_replicas=sum(len(set(new.replicas) - set(old.replicas)) for old, new in changes),
        changed_leaders=sum(new.replicas[0] != old.replicas[0] for old, new in changes),
        warnings=shared_host_warnings(plan.brokers, after),
        dry_run=dry_run,
    )


def _show_plan(report: RebalanceReport) -> None:
    if not report.moves:
        echo("no new moves are needed")
        return
    if report.dry_run:
        for move in report.moves:
            before, after = reports.id_list(move.replicas_before), reports.id_list(move.replicas)
            echo(f"{move.topic}-{move.partition}: {before} -> {after}")
    reports.print_table(
        ["HOST", "NODE", "REPLICAS", "LEADERS"],
        [
            (
                node.host or "-",
                node.node_id,
                f"{node.replicas_before} -> {node.replicas}",
                f"{node.leaders_before} -> {node.leaders}",
            )
            for node in report.nodes
        ],
    )
    echo(f"replicas to copy: {report.copied_replicas}, leaders to change: {report.changed_leaders}")
