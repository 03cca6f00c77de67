"""The help of every command is readable at 80 columns."""

import re
from collections.abc import Iterator
from typing import Any

import pytest
import typer.main
from typer.testing import CliRunner

from ottla.cli.kafka import TOOLS
from ottla.cli.main.program import app


def all_commands(command: Any, line: str = "") -> Iterator[tuple[str, Any]]:
    yield line, command
    for name, child in getattr(command, "commands", {}).items():
        yield from all_commands(child, f"{line} {name}".strip())


COMMANDS = dict(all_commands(typer.main.get_command(app)))


@pytest.mark.parametrize("line", COMMANDS)
def test_help_fits_80_columns_and_cuts_nothing(line: str) -> None:
    done = CliRunner().invoke(app, f"{line} --help", env={"COLUMNS": "80"})
    assert done.exit_code == 0
    assert not [row for row in done.stdout.splitlines() if len(row) > 80 or re.search(r"…|<bool|\\\[|\w-$", row)]
    assert not re.search(r"\[\[|\.{3}[]}]\.{3}", done.stdout.splitlines()[0]), "typer adds brackets and dots itself"
    command = COMMANDS[line]
    shown = [parameter for parameter in command.params if not parameter.hidden]
    expected = [option for parameter in shown for option in parameter.opts if option.startswith("-")]
    expected += [child.help.splitlines()[0] for child in getattr(command, "commands", {}).values()]
    expected += [] if line in TOOLS else command.help.split()
    assert not [text for text in expected if text not in " ".join(done.stdout.split())]
