"""`ottla top` and `ottla cluster report`."""

import sys
import time
from pathlib import Path
from typing import Annotated

import typer

from ottla.cli import params, reports
from ottla.cli.terminal import echo
from ottla.common.wording import named_nodes

Urls = Annotated[
    str,
    typer.Option(
        "--url",
        metavar="URL[,URL]",
        help="The console URLs of one or more nodes, such as http://127.0.0.1:19391. By default, they are discovered "
        "through --bootstrap.",
    ),
]


def top(
    once: Annotated[bool, typer.Option("--once", help="Print the overview once and exit.")] = False,
    url: Urls = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Show health, problems, throughput, latency and lag, refreshed every second (or once, with --json)."""
    from ottla.cli.console.api_client import ConsoleApiClient
    from ottla.cli.console.top_screen import TopScreen

    client = ConsoleApiClient.of_cluster(bootstrap, url)
    if json:
        sys.stdout.buffer.write(client.get_json("/overview"))
    elif once or not sys.stdout.isatty():
        TopScreen(client).print_once()
    else:
        TopScreen(client).show_until_interrupted()


def report(
    output: Annotated[
        Path | None, typer.Option("--output", "-o", metavar="FILE", help="Default: ottla-report-TIME.tar.gz.")
    ] = None,
    url: Urls = "",
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Write a support bundle: the state of the cluster, recent events, and each node's settings without secrets, its
    metrics and its last log lines. The bundle contains the names of topics, groups, users and hosts.
    """
    from ottla.cli.console.api_client import ConsoleApiClient
    from ottla.cli.console.support_bundle import SupportBundle

    path = output or Path(time.strftime("ottla-report-%Y%m%d-%H%M%S.tar.gz"))
    bundle = SupportBundle(ConsoleApiClient.of_cluster(bootstrap, url))
    bundle.collect_files()
    bundle.write_archive(path)
    if not json:
        for part, reason in bundle.missing.items():
            echo(f"ottla: {part} is missing: {reason}", err=True)
    facts = {"file": str(path), "nodes": bundle.nodes, "missing": bundle.missing}
    reports.report(
        json, facts, f"wrote {path} with the files of {named_nodes(bundle.nodes) if bundle.nodes else 'no node'}"
    )
