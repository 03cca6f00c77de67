"""`ottla server`: runs a node in the foreground."""

import os
import sys
from pathlib import Path
from typing import Annotated

import typer

from ottla.cli import exits
from ottla.common.platforms import require_node_support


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
    nodes: Annotated[
        str | None,
        typer.Option(
            "--nodes",
            metavar="auto|N",
            help="Run N nodes on this host, because one node uses about one core. auto chooses N from the number of "
            "cores on the first start. The number is stored in log.dir. Default: the stored number, or 1.",
        ),
    ] = None,
) -> None:
    """Run a node in the foreground.

    Settings come from these sources, and later ones override earlier ones: defaults, the --config file, the environment
    (OTTLA_NODE_ID=1 is node.id=1), --set. After SIGTERM or Ctrl-C, the node waits until it is safe to stop (see
    safe.stop.timeout.ms), hands over leadership, and stops. Each further signal skips the current step.

    Use --nodes to run additional nodes on this host. Their ids are derived from node.id: if it is 2, they are 202, 203
    and so on. Their ports increase in steps of node.port.step, and their data is in log.dir/nodes.

    Example: ottla server --config node.toml --nodes auto
    """
    require_node_support()
    exits.guarded(lambda: _run(config, set_ or [], nodes))


def run_if_plain(arguments: list[str]) -> None:
    """Run a node and exit, if the arguments are pairs of an option and its value. All other forms need typer."""
    pairs = list(zip(arguments[::2], arguments[1::2], strict=False))
    last = dict(pairs)
    if len(arguments) % 2 == 0 and last.keys() <= {"--config", "--set", "--nodes"}:
        config = Path(last["--config"]) if "--config" in last else None
        server(config, [value for option, value in pairs if option == "--set"], last.get("--nodes"))
        sys.exit(0)


def _run(file: Path | None, assignments: list[str], nodes: str | None) -> None:
    # Imported here, because other commands do not need it and should start fast.
    from ottla.cluster.node.process import run_configured_node
    from ottla.cluster.settings.node_config import NODES_FOLDER, SettingsSources

    sources = SettingsSources(file, os.environ, assignments)
    config = sources.load_config()
    if nodes is None and not os.access(Path(config.log_dir, NODES_FOLDER), os.F_OK):
        run_configured_node(sources, config)
    from ottla.cluster.host.parent import run_host

    run_host(sources, config, nodes)
