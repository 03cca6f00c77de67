"""Imports and builds a command when it is first used."""

from collections.abc import Iterator, Mapping
from copy import copy
from importlib import import_module
from typing import Any

import typer
import typer.main
from typer.models import CommandInfo

from ottla.cli import kafka
from ottla.cli.main.client_config_option import add_client_config_option
from ottla.cli.main.commands import SUBCOMMANDS
from ottla.cli.main.help_layout import PlainCommand, PlainGroup

_PASS_ON: dict[str, Any] = {"allow_extra_args": True, "ignore_unknown_options": True, "help_option_names": []}
"""Makes typer pass all arguments to a command that has its own parser."""


class LazyCommands(Mapping[str, Any]):
    """The commands of a group, by name. Each is defined by its location, or by what `@app.command` has recorded."""

    def __init__(self, definitions: Mapping[str, str | CommandInfo]) -> None:
        self._definitions = definitions
        self._built: dict[str, Any] = {}

    def __getitem__(self, name: str) -> Any:
        """Return a command, and build it the first time."""
        if name not in self._built:
            definition = self._definitions[name]
            self._built[name] = _load(name, definition) if isinstance(definition, str) else _build_command(definition)
        return self._built[name]

    def __iter__(self) -> Iterator[str]:
        """Iterate over the names, without loading a command."""
        return iter(self._definitions)

    def __len__(self) -> int:
        """Return the number of commands."""
        return len(self._definitions)


def _load(name: str, location: str) -> Any:
    module, _, attribute = location.partition(":")
    found = getattr(import_module(f"ottla.cli.{module}"), attribute)
    if isinstance(found, typer.Typer):
        return _build_group(name, found)
    return _build_command(CommandInfo(name, callback=found, context_settings=_PASS_ON if name in kafka.TOOLS else None))


def _build_command(info: CommandInfo) -> Any:
    info.cls = PlainCommand
    app = typer.Typer(add_completion=False, rich_markup_mode=None)
    app.registered_commands = [info]
    command = typer.main.get_command(app)
    add_client_config_option(command)
    return command


def _build_group(name: str, app: typer.Typer) -> Any:
    app.info.cls = PlainGroup
    empty = copy(app)
    empty.registered_commands = []
    group: Any = typer.main.get_group(empty)
    group.name = name
    own = {_name(info): info for info in app.registered_commands}
    group.commands = LazyCommands({**own, **SUBCOMMANDS.get(name, {})})
    return group


def _name(info: CommandInfo) -> str:
    assert info.callback is not None
    return info.name or typer.main.get_command_name(info.callback.__name__)
