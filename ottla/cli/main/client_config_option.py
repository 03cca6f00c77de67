"""Gives `--client-config` to every command that connects to a cluster."""

import os
from typing import Annotated, Any

import typer
import typer.main

from ottla.client.security.client_config import ENVIRONMENT_VARIABLE


def add_client_config_option(command: Any) -> None:
    """Add the option to a command if it takes the addresses of nodes from OTTLA_BOOTSTRAP."""
    if any(parameter.envvar == "OTTLA_BOOTSTRAP" for parameter in command.params):
        template = typer.Typer(add_completion=False)
        template.command()(_template)
        command.params += typer.main.get_command(template).params


def _set_variable(context: typer.Context, path: str | None) -> None:
    """Set the variable while the command runs: its clients read it, also those in child processes."""
    before = os.environ.get(ENVIRONMENT_VARIABLE)

    def restore() -> None:
        if before is None:
            os.environ.pop(ENVIRONMENT_VARIABLE, None)
        else:
            os.environ[ENVIRONMENT_VARIABLE] = before

    if path is not None:
        os.environ[ENVIRONMENT_VARIABLE] = path and os.path.abspath(os.path.expanduser(path))
        context.call_on_close(restore)


def _template(
    client_config: Annotated[
        str | None,
        typer.Option(
            "--client-config",
            metavar="FILE",
            callback=_set_variable,
            expose_value=False,
            help="A TOML file with the cluster's addresses, its CA and your credentials. Default: "
            f"{ENVIRONMENT_VARIABLE}.",
        ),
    ] = None,
) -> None:
    """Declare the option. The constructor of typer's options differs between its versions."""
