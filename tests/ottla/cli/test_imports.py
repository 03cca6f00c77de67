"""A command loads only what it needs, because imports take most of its time."""

import subprocess
import sys

import pytest
import typer.main
from typer.testing import CliRunner

from ottla.cli import server
from ottla.cli.main import program

PROGRAM = """
import sys
from ottla.__main__ import main

try:
    main()
finally:
    print(*sys.modules)
"""
OTHER_COMMANDS = {"ottla.cli.bench", "ottla.cli.groups", "ottla.cli.reassign", "ottla.cli.kafka.acls"}


@pytest.mark.parametrize(
    ("line", "error", "unused"),
    [
        ("topics list --client-config missing.toml", "missing.toml", {"ottla.cluster", "ottla.cli.records", "rich"}),
        (
            "kafka-topics --list --bootstrap-server 127.0.0.1:1 --client-config missing.toml",
            "missing.toml",
            {"pydantic", "ottla.cli.topics"},
        ),
        ("server --set node.id=one", "node.id", {"pydantic", "ottla.cli.topics"}),
    ],
)
def test_a_command_does_not_load_the_others(line: str, error: str, unused: set[str]) -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM, *line.split()], capture_output=True, text=True, check=False)
    assert (done.returncode, error in done.stderr, done.stderr.count("\n")) == (1, True, 1), done.stderr
    assert not {*unused, *OTHER_COMMANDS} & set(done.stdout.split())


@pytest.mark.parametrize(("line", "meant"), [("topcis", "topics"), ("topics trin", "trim"), ("topics lst", "list")])
def test_commands_that_are_not_loaded_are_suggested(line: str, meant: str) -> None:
    assert f"Did you mean '{meant}'" in CliRunner().invoke(program.app, line).stderr


@pytest.mark.parametrize(("words", "completed"), [("ottla kafka-t", "kafka-topics"), ("ottla topics tri", "trim")])
def test_commands_that_are_not_loaded_are_completed(words: str, completed: str) -> None:
    environment = {"_OTTLA_COMPLETE": "complete_bash", "COMP_WORDS": words, "COMP_CWORD": str(words.count(" "))}
    assert CliRunner().invoke(program.app, env=environment).stdout.split() == [completed]


@pytest.mark.parametrize(
    "line",
    [
        "",
        "--config a.toml --set a=1 --nodes auto --set b=2",
        "--config a.toml --config b.toml --nodes 2 --nodes 3",
        "--config=a.toml --set=a=1",
        "--set --help",
        "--config",
        "--conf a.toml",
        "--config a.toml --help",
        "a.toml",
    ],
)
def test_a_node_gets_the_same_options_with_and_without_typer(line: str, monkeypatch: pytest.MonkeyPatch) -> None:
    started: list[object] = []
    monkeypatch.setattr(server, "_run", lambda *options: started.append(options))
    monkeypatch.setattr(sys, "argv", ["ottla", "server", *line.split()])
    outcomes = []
    for run in (program.main, typer.main.get_command(program.app)):
        with pytest.raises(SystemExit) as end:
            run()
        outcomes.append((end.value.code, started.copy()))
        started.clear()
    assert outcomes[0] == outcomes[1]
