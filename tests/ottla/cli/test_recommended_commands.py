"""Every command that a message recommends: it is complete, and the program can parse it."""

import ast
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest
import typer
from typer.testing import CliRunner

from ottla.cli.main.program import app

ROOT = Path(__file__).parents[3]
SOURCES = ("cluster", "kraft", "storage", "ottla")
COMMAND = re.compile(r"`(ottla [^`]+)`")
BUILT = re.compile(r"""command_line\(\s*["'](ottla [^"']+)["'],""")
WITH_NUMBERS = {
    "ottla cluster configs --set default.replication.factor={} --set min.insync.replicas=2",
    "ottla cluster raise-level {}",
    "ottla quorum remove {}",
    "ottla topics reassign --move-off {}",
    "ottla topics reassign --move-off {} --wait",
    "ottla topics reassign --replication-factor {} --wait",
}
"""The commands that need no quotes."""


COMMANDS = {
    "ottla chaos scenarios": "ottla chaos scenarios",
    "ottla chaos run failover": "ottla chaos run failover",
    # The cluster and its nodes.
    "ottla cluster check": "ottla cluster check",
    "ottla scheduled list {}": "ottla scheduled list orders",
    "ottla scheduled list": "ottla scheduled list orders",
    "ottla local start {}": "ottla local start 2",
    "ottla cluster describe": "ottla cluster describe",
    "ottla cluster check --wait 30s": "ottla cluster check --wait 30s",
    "ottla cluster configs --set default.replication.factor={} --set min.insync.replicas=2": (
        "ottla cluster configs --set default.replication.factor=3 --set min.insync.replicas=2"
    ),
    "ottla cluster configs": "ottla cluster configs",
    "ottla cluster configs --set cluster.defaults=ottla": ("ottla cluster configs --set cluster.defaults=ottla"),
    "ottla cluster configs --set {}": ("ottla cluster configs --set num.partitions=7"),
    "ottla groups resume {}": "ottla groups resume billing",
    "ottla groups list --verbose": "ottla groups list --verbose",
    "ottla groups reset-offsets {} --all-topics --to-latest": (
        "ottla groups reset-offsets billing --all-topics --to-latest"
    ),
    "ottla quorum describe": "ottla quorum describe",
    "ottla quorum recover": "ottla quorum recover",
    "ottla quorum remove {}": "ottla quorum remove 3",
    "ottla cluster raise-level {}": "ottla cluster raise-level 9",
    "ottla cluster raise-level 8": "ottla cluster raise-level 8",
    "ottla cluster rebalance": ("ottla cluster rebalance"),
    "ottla server --nodes": "ottla server --nodes auto",
    "ottla certs create --nodes-per-host": ("ottla certs create --nodes 3 --nodes-per-host 8"),
    "ottla acls list": "ottla acls list",
    "ottla acls add --allow {} --operation alter --cluster": (
        "ottla acls add --allow User:anna --operation alter --cluster"
    ),
    "ottla acls add --deny {} --operation read --topic {}": (
        "ottla acls add --deny User:anna --operation read --topic billing.dead-letters"
    ),
    "ottla export --bootstrap-server HOST:9092 --output topics.toml": (
        "ottla export --bootstrap-server kafka:9092 --output topics.toml"
    ),
    # Backups.
    "ottla backup list": "ottla backup list",
    "ottla backup verify": "ottla backup verify",
    "ottla backup status": "ottla backup status",
    "ottla backup status --wait": ("ottla backup status --wait"),
    "ottla backup accept-loss": ("ottla backup accept-loss"),
    # Transactions.
    "ottla transactions list": "ottla transactions list",
    "ottla transactions describe {}": "ottla transactions describe payments-1",
    "ottla transactions find-hanging": "ottla transactions find-hanging",
    "ottla transactions abort --topic {} --partition {} --start-offset {}": (
        "ottla transactions abort --topic orders --partition 0 --start-offset 42"
    ),
    # Topics.
    "ottla topics create {}": "ottla topics create orders",
    "ottla topics create {} --config cleanup.policy=compact": (
        "ottla topics create seats --config cleanup.policy=compact"
    ),
    "ottla topics alter {} --config cleanup.policy=compact": (
        "ottla topics alter seats --config cleanup.policy=compact"
    ),
    "ottla topics alter {} --config delete.retention.ms=86400000": (
        "ottla topics alter seats --config delete.retention.ms=86400000"
    ),
    "ottla consume {}": "ottla consume orders",
    "ottla topics alter {} --config retention.ms=604800000": (
        "ottla topics alter orders --config retention.ms=604800000"
    ),
    "ottla topics trim TOPIC --finished": "ottla topics trim jobs --finished",
    "ottla topics trim {} --finished": "ottla topics trim jobs --finished",
    "ottla topics alter {} --config retention.finished.ms=3600000": (
        "ottla topics alter jobs --config retention.finished.ms=3600000"
    ),
    "ottla topics list --long": "ottla topics list --long",
    "ottla topics list": "ottla topics list",
    "ottla topics delete {}": "ottla topics delete orders",
    "ottla topics trace {} KEY": "ottla topics trace seats A12",
    "ottla topics copy {} NEW --partitions {}": "ottla topics copy orders NEW --partitions 6",
    "ottla topics copy {} NEW --by-key": "ottla topics copy orders NEW --by-key",
    "ottla topics alter {} --partitions {}": ("ottla topics alter orders --partitions 3"),
    "ottla topics alter {} --config {}": ("ottla topics alter orders --config max.message.bytes=2000000"),
    "ottla topics describe --unavailable": "ottla topics describe --unavailable",
    "ottla topics elect {} --unclean": "ottla topics elect orders bills --unclean",
    "ottla topics reassign {} --move-off {}": "ottla topics reassign orders --move-off 3",
    "ottla topics reassign --move-off {}": ("ottla topics reassign --move-off 4"),
    "ottla topics reassign --replication-factor {} --wait": ("ottla topics reassign --replication-factor 3 --wait"),
    "ottla topics reassign --move-off {} --wait": ("ottla topics reassign --move-off 102 --move-off 103 --wait"),
    "ottla topics reassign --replication-factor 3 --wait": "ottla topics reassign --replication-factor 3 --wait",
    "ottla topics reassign {} --replication-factor {} --wait": (
        "ottla topics reassign orders --replication-factor 2 --wait"
    ),
    "ottla users create NAME": "ottla users create shop",
    "ottla apply FILE": "ottla apply topics.toml",
    "ottla apply {}": "ottla apply topics.toml",
    "ottla topics reassignments": "ottla topics reassignments",
    # Groups, their retries and their dead letters.
    "ottla groups describe {}": "ottla groups describe billing",
    "ottla groups delete --idle-for 30d": "ottla groups delete --idle-for 30d",
    "ottla groups list": "ottla groups list",
    "ottla groups delete-offsets {} --topic {}": ("ottla groups delete-offsets billing --topic gone --topic lost"),
    "ottla groups reset-offsets {} --topic {} --to-earliest --execute": (
        "ottla groups reset-offsets billing --topic orders --to-earliest --execute"
    ),
    "ottla run --http": "ottla run --http 127.0.0.1:8081 billing:app",
    "ottla retries list {}": "ottla retries list billing",
    "ottla retries give-up {}": ("ottla retries give-up billing"),
    "ottla dead-letters list {}": "ottla dead-letters list billing",
    "ottla dead-letters redrive {} {}": "ottla dead-letters redrive billing 12",
    "ottla dead-letters edit {} {}": "ottla dead-letters edit billing 12",
    "ottla cluster accept-loss {} --partition {} --offsets {}": (
        "ottla cluster accept-loss payments --partition 0 --offsets 4-4"
    ),
    # Stray logs.
    "ottla stray-logs list": "ottla stray-logs list",
    "ottla stray-logs restore {}": "ottla stray-logs restore orders",
    "ottla stray-logs restore {} --append": "ottla stray-logs restore orders --append",
    "ottla stray-logs delete {}": "ottla stray-logs delete orders",
    # Clusters on one machine.
    "ottla local init": "ottla local init",
    "ottla local up": "ottla local up",
    "ottla local up --dir {}": "ottla local up --dir here",
    "ottla local start {} --dir {}": "ottla local start 1 --dir here",
    "ottla local kill {} --dir {}": "ottla local kill 1 --dir here",
    "ottla local status": "ottla local status",
    "ottla local kill 1": "ottla local kill 1",
}

MENTIONED = {
    "ottla acls remove",
    "ottla apply",
    "ottla consume --json",
    "ottla chaos run",
    "ottla cluster raise-level",
    "ottla local up",
    "ottla simulate",
    "ottla dead-letters list",
    "ottla groups delete",
    "ottla groups describe --members",
    "ottla groups reset-offsets",
    "ottla local",
    "ottla quorum",
    "ottla retries list",
    "ottla server",
    "ottla topics elect --unclean",
    "ottla kafka-dump-log",
    "ottla topics reassign",
}
"""Commands that option descriptions and messages mention without their required arguments."""


def _said(tree: ast.AST) -> Iterator[str]:
    """Yield all strings of a module except docstrings, with {} for the fields of f-strings."""
    silent = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            first = node.body[0] if node.body else None
            if isinstance(first, ast.Expr):
                silent.add(id(first.value))
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            # A string below a constant documents it.
            silent.add(id(node.value))
    for node in ast.walk(tree):
        if isinstance(node, ast.JoinedStr):
            silent.update(map(id, node.values))
            yield "".join(str(each.value) if isinstance(each, ast.Constant) else "{}" for each in node.values)
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in silent:
            yield node.value


def recommended() -> set[str]:
    """The commands that sources and alerts suggest."""
    found = set()
    for folder in SOURCES:
        for path in (ROOT / folder).rglob("*.py"):
            source = path.read_text(encoding="utf-8")
            found.update(BUILT.findall(source))
            for text in _said(ast.parse(source)):
                found.update(COMMAND.findall(text))
    for path in (ROOT / "deploy/monitoring").rglob("*.yml"):
        text = re.sub(r"{{[^}]*}}", "{}", path.read_text(encoding="utf-8"))
        found.update(COMMAND.findall(text))
    return found


@pytest.mark.level("ci")
def test_names_get_into_commands_only_through_command_line() -> None:
    sources = (path.read_text(encoding="utf-8") for folder in SOURCES for path in (ROOT / folder).rglob("*.py"))
    texts = (text for source in sources if "`ottla " in source for text in _said(ast.parse(source)))
    assert {
        command for text in texts for command in COMMAND.findall(text) if re.search("{}|%s", command)
    } <= WITH_NUMBERS


def parse(words: Sequence[str]) -> None:
    """Parse a command line as the program does, without running it. Raises click's UsageError."""
    command: Any = typer.main.get_command(app)
    context = command.make_context("ottla", list(words))
    while hasattr(command, "resolve_command"):
        name, command, rest = command.resolve_command(context, [*context._protected_args, *context.args])
        context = command.make_context(name, rest, parent=context)


@pytest.mark.level("nightly")
def test_the_table_has_what_is_recommended() -> None:
    assert recommended() == set(COMMANDS) | MENTIONED


@pytest.mark.parametrize("mentioned", sorted(MENTIONED))
def test_mentioned_commands_exist(mentioned: str) -> None:
    done = CliRunner().invoke(app, [*mentioned.split()[1:], "--help"])
    assert done.exit_code == 0
    assert all(word in done.stdout for word in mentioned.split() if word.startswith("--"))


@pytest.mark.parametrize("example", COMMANDS.values())
@pytest.mark.level("nightly")
def test_recommended_commands_are_complete(example: str) -> None:
    parse(example.split()[1:])


def test_a_command_without_required_arguments_is_incomplete() -> None:
    with pytest.raises(Exception, match="Missing"):
        parse(["groups", "delete-offsets"])
