"""`ottla cluster check`: checks a cluster, for scripts and people."""

import asyncio
from typing import Annotated

import typer

from ottla.cli import params, reports, runner
from ottla.cli.terminal import echo
from ottla.client.admin import Admin
from ottla.common.wording import counted

POLL_S = 0.5


def check(
    wait: Annotated[
        str, typer.Option("--wait", metavar="DURATION", help="How long to wait for a healthy cluster, for example 30s.")
    ] = "0s",
    nodes: Annotated[
        int,
        typer.Option(
            metavar="N", help="The expected number of nodes. Use it while nodes are still joining a new cluster."
        ),
    ] = 1,
    safe_to_stop: Annotated[
        int | None,
        typer.Option(
            metavar="NODE",
            help="Check instead whether this node and its host can be stopped safely. Nothing is stopped.",
        ),
    ] = None,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Check that every node is up, every replica is in sync and has no known damage, and a record can be written
    and read. Exit code 0 if so.
    """
    from ottla.client.cluster_check import check_cluster

    wait_s = params.duration_s(wait)
    if safe_to_stop is not None:
        if nodes != 1:
            raise typer.BadParameter("it does not apply to --safe-to-stop: run a check for each", param_hint="--nodes")
        obstacle = runner.ask_admin(bootstrap, lambda admin: _stop_obstacle(admin, safe_to_stop, wait_s))
        verdict = f"must not stop yet: {obstacle}" if obstacle else "can stop"
        reports.report(json, {"ok": not obstacle, "obstacle": obstacle}, f"node {safe_to_stop} {verdict}")
        raise typer.Exit(1 if obstacle else 0)
    health = runner.ask(check_cluster(bootstrap, wait_s, nodes))
    if json:
        reports.print_json({"ok": not health.problems, **health._asdict()})
    elif not health.problems:
        verdict = "healthy, but see the warning" if health.warnings else "healthy"
        echo(
            f"{verdict}: {counted(health.nodes, 'node is', 'nodes are')} up, "
            f"{counted(health.partitions, 'partition is', 'partitions are')} in sync, and a record was written and "
            f"read back in {health.round_trip_s * 1000:.0f} ms"
        )
    else:
        echo(f"ottla: not healthy: {'; '.join(health.problems)}", err=True)
    if not json:
        for warning in health.warnings:
            echo(f"ottla: {warning}", err=True)
    if health.problems:
        raise typer.Exit(1)


async def _stop_obstacle(admin: Admin, node_id: int, wait_s: float) -> str:
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + wait_s
    while True:
        obstacle = await admin.stop_obstacle(node_id)
        if not obstacle or loop.time() >= deadline_s:
            return obstacle
        await asyncio.sleep(POLL_S)
