"""Commands take a client configuration, and ask for passwords without showing them."""

import os
import pty
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest
import typer.main

from ottla.cli.main.program import app
from tests.support.timeouts import LIMIT_S


def _options_by_command(command: Any, name: str = "ottla") -> Iterator[tuple[str, set[str]]]:
    yield name, {option for each in command.params for option in each.opts}
    if hasattr(command, "list_commands"):
        context = command.context_class(command)
        for each in command.list_commands(context):
            yield from _options_by_command(command.get_command(context, each), f"{name} {each}")


def test_commands_with_bootstrap_take_a_client_config() -> None:
    clients = {name: it for name, it in _options_by_command(typer.main.get_command(app)) if "--bootstrap" in it}
    assert "ottla topics list" in clients
    assert [name for name, options in clients.items() if "--client-config" not in options] == ["ottla chaos run"]


@pytest.mark.level("nightly")
@pytest.mark.timeout(LIMIT_S)
def test_a_password_is_typed_twice_and_not_shown() -> None:
    program = "from ottla.cli.security.users import read_password; print(read_password(None, generate=False))"
    keyboard, terminal = pty.openpty()
    command, shown = [sys.executable, "-c", program], b""
    with subprocess.Popen(
        command, stdin=terminal, stdout=subprocess.PIPE, stderr=terminal, start_new_session=True
    ) as process:
        for prompt in (b"Password: ", b"confirmation: "):
            while prompt not in shown:
                shown += os.read(keyboard, 1000)
            os.write(keyboard, b"swordfish\n")
        assert process.communicate()[0].strip() == b"swordfish"
    shown += os.read(keyboard, 1000)
    os.close(terminal)
    os.close(keyboard)
    assert b"swordfish" not in shown
