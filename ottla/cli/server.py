"""`ottla server`: runs a node in the foreground."""

from pathlib import Path
from typing import Annotated

import typer

from ottla.cli import common


def server(
    config: Annotated[
        Path | None, typer.Option("--config", help="A TOML or .properties file; `ottla local init` writes examples.")
    ] = None,
    set_: Annotated[
        list[str] | None,
        typer.Option(
            "--set", metavar="KEY=VALUE", help="A setting, which overrides all other sources. Can be repeated."
        ),
    ] = None,
) -> None:
    """Run a node in the foreground.

    Settings come from these sources, and later ones override earlier ones: defaults, the --config file, the environment
    (OTTLA_NODE_ID=1 is node.id=1), --set. After SIGTERM or Ctrl-C, the node waits until the cluster can spare it (see
    safe.stop.timeout.ms), moves its leaderships, and stops. Each further signal skips the current step.
    """
    # Imported here, because other commands do not need it and should start fast.
    from ottla.cluster.node.process import run_node

    common.guarded(lambda: run_node(config, set_ or []))
