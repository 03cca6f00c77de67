"""Gives `--client-config` to every command that connects to a cluster."""

import os
from typing import Annotated, Any

import typer
import typer.main

from ottla.client.security.client_config import ENVIRONMENT_VARIABLE


def add_client_config_option(group: Any) -> None:
    """Add the option to all commands below a group that take the addresses of nodes from OTTLA_BOOTSTRAP."""
    template = typer.Typer(add_completion=False)
    template.command()(_template)
    (option,) = typer.main.get_command(template).params
    commands = [group]
    while commands:
        command = commands.pop()
        commands += getattr(command, "commands", {}).values()
        if any(parameter.envvar == "OTTLA_BOOTSTRAP" for parameter in command.params):
            command.params.append(option)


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
            help=f"A TOML file with the addresses, the CA and the login. Default: {ENVIRONMENT_VARIABLE}.",
        ),
    ] = None,
) -> None:
    """Declare the option. The constructor of typer's options differs between its versions."""
