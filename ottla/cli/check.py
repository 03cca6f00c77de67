"""`ottla cluster check`: checks a cluster, for scripts and people."""

from typing import Annotated

import typer

from ottla.cli import common
from ottla.cli.terminal import echo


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
    bootstrap: common.Bootstrap = common.DEFAULT_BOOTSTRAP,
    json: common.Json = False,
) -> None:
    """Check that every node serves, every replica is in sync, and a record can be written and read. Exit code 0
    if so.
    """
    from ottla.client.cluster_check import check_cluster

    wait_s = common.duration_s(wait)
    found = common.ask(check_cluster(bootstrap, wait_s, nodes))
    if json:
        common.print_json({"ok": not found.problems, **found._asdict()})
    elif not found.problems:
        verdict = "healthy, but see the warning" if found.warnings else "healthy"
        echo(
            f"{verdict}: nodes that serve: {found.nodes}, partitions in sync: {found.partitions}, a record written "
            f"and read back in {found.round_trip_s * 1000:.0f} ms"
        )
    else:
        echo(f"ottla: not healthy: {'; '.join(found.problems)}", err=True)
    for warning in () if json else found.warnings:
        echo(f"ottla: {warning}", err=True)
    if found.problems:
        raise typer.Exit(1)
