"""`ottla demo`: demonstrates a failover."""

import os
from pathlib import Path
from typing import Annotated

import typer

from ottla.client.security.client_config import ENVIRONMENT_VARIABLE
from ottla.common.platforms import require_node_support


def demo(
    file: Annotated[
        Path | None,
        typer.Option(
            "--file", exists=True, dir_okay=False, help="The file to stream. Default: one that comes with Python."
        ),
    ] = None,
    web: Annotated[
        bool, typer.Option("--web", help="Afterwards, open the web console and keep the cluster running until Ctrl-C.")
    ] = False,
) -> None:
    """Stream a file through three nodes, kill the leader midway, and compare the output with the file.

    Exit code 0 only if every byte arrived once and in order.
    """
    require_node_support()
    from ottla.cli.demo.run import default_file, demo
    from ottla.cli.rich_console import Console

    # The demo has its own cluster.
    os.environ.pop(ENVIRONMENT_VARIABLE, None)
    if not demo(file or default_file(), Console(soft_wrap=True), web=web):
        raise typer.Exit(1)
