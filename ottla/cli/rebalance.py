"""`ottla cluster rebalance`: spreads replicas and leaders evenly over the nodes."""

from collections import Counter
from typing import TYPE_CHECKING, Annotated, Any

import typer

from ottla.cli import common
from ottla.cli.reassign import Moves, id_list, ongoing_moves, start_moves, wait_for_moves
from ottla.cli.terminal import echo

if TYPE_CHECKING:
    from ottla.client.admin import Admin
    from ottla.client.maintenance.reassignment_plan import RebalancePlan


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
    bootstrap: common.Bootstrap = common.DEFAULT_BOOTSTRAP,
    json: common.Json = False,
) -> None:
    """Spread replicas and leaders evenly, for example after nodes were added, and separate replicas that share a host.

    Examples: ottla cluster rebalance --dry-run; ottla cluster rebalance --throttle 50000000

    It counts partitions, not bytes, and waits until the moves are complete. Clients keep working meanwhile.

    After Ctrl-C the moves and the throttle continue; run the same command again to finish.

    Exit code 1 if a node is down, or if a move or an election was rejected.
    """

    async def work() -> dict[str, Any]:
        from ottla.client.admin import Admin
        from ottla.client.maintenance.reassignment_plan import plan_rebalance

        async with Admin(bootstrap) as admin:
            with common.waiting("planning"):
                plan = await plan_rebalance(admin)
            facts = _facts(plan)
            if not json:
                _show_plan(facts, with_moves=dry_run)
            errors = [] if dry_run else await execute_rebalance(admin, plan.moves, throttle)
            return facts | {"dry_run": dry_run, "errors": errors}

    facts = common.run(work())
    outcome = "dry run: nothing was changed" if dry_run else "incomplete" if facts["errors"] else "done"
    common.report(json, facts, outcome)
    for message in () if json else facts["warnings"] + facts["errors"]:
        echo(f"ottla: {message}", err=True)
    if facts["errors"]:
        raise typer.Exit(1)


async def execute_rebalance(admin: "Admin", moves: Moves, rate: int | None) -> list[str]:
    """Complete these moves and the ongoing ones, and elect the preferred leaders. Returns the refusals."""
    from ottla.client.maintenance.throttles import unthrottle

    if rate is not None:
        await _throttle(admin, moves, rate)
    errors = [row["error"] for row in await start_moves(admin, moves) if row["error"]]
    await wait_for_moves(admin, {(row["topic"], row["partition"]) for row in await ongoing_moves(admin)})
    if rate is not None:
        # An interrupted run may have throttled topics whose moves are complete by now.
        await unthrottle(admin, [topic.name for topic in await admin.topics()])
    return errors + [election.error.message for election in await admin.elect_leaders() if election.error.message]


async def _throttle(admin: "Admin", moves: Moves, rate: int) -> None:
    from ottla.client.maintenance.throttles import throttle

    sources, targets = {}, {}
    for topic in await admin.topics():
        for partition in topic.partitions:
            key = topic.name, partition.partition
            if key in moves or partition.adding_replicas:
                sources[key] = [broker for broker in partition.replicas if broker not in partition.adding_replicas]
                targets[key] = moves.get(key, list(partition.replicas))
    await throttle(admin, sources, targets, rate)


def _facts(plan: "RebalancePlan") -> dict[str, Any]:
    from ottla.client.maintenance.shared_hosts import shared_host_warnings

    after = [old._replace(replicas=plan.moves.get((old.topic, old.partition), old.replicas)) for old in plan.partitions]
    changes = [(old, new) for old, new in zip(plan.partitions, after, strict=True) if old != new]
    counts = {}
    for suffix, partitions in (("_before", plan.partitions), ("", after)):
        counts[f"replicas{suffix}"] = Counter(broker for partition in partitions for broker in partition.replicas)
        counts[f"leaders{suffix}"] = Counter(partition.replicas[0] for partition in partitions)
    return {
        "nodes": [
            {"node_id": broker.node_id, "host": broker.broker_host}
            | {name: count[broker.node_id] for name, count in counts.items()}
            for broker in sorted(plan.brokers, key=lambda broker: broker.broker_host)
        ],
        "moves": [new._asdict() | {"replicas_before": old.replicas} for old, new in changes],
        "copied_replicas": sum(len(set(new.replicas) - set(old.replicas)) for old, new in changes),
        "changed_leaders": sum(new.replicas[0] != old.replicas[0] for old, new in changes),
        "warnings": shared_host_warnings(plan.brokers, after),
    }


def _show_plan(facts: dict[str, Any], *, with_moves: bool) -> None:
    if not facts["moves"]:
        echo("no new moves are needed")
        return
    for move in facts["moves"] if with_moves else ():
        echo(f"{move['topic']}-{move['partition']}: {id_list(move['replicas_before'])} -> {id_list(move['replicas'])}")
    common.print_table(
        ["HOST", "NODE", "REPLICAS", "LEADERS"],
        [
            (
                node["host"] or "-",
                node["node_id"],
                f"{node['replicas_before']} -> {node['replicas']}",
                f"{node['leaders_before']} -> {node['leaders']}",
            )
            for node in facts["nodes"]
        ],
    )
    echo(f"replicas to copy: {facts['copied_replicas']}, leaders to change: {facts['changed_leaders']}")
