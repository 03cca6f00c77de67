"""Every command that a message recommends: it is complete, and works in the state in which it is recommended."""

import ast
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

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


class Recommended(NamedTuple):
    """example: the command as a user sees it. tried: the test that runs it in the state in which it is recommended. A
    command without such a test only reads or starts something, and works in any state in which it is recommended.
    """

    example: str
    tried: str = ""


UNREGISTER = "tests/ottla/cli/test_unregister.py"
OPERATIONS = "tests/ottla/cli/test_operations.py::test_every_command_does_what_the_page_says"
TRANSACTIONS = "tests/ottla/cli/test_transactions.py::test_every_command_does_what_the_page_says"
TOPIC_FILES = "tests/ottla/cli/test_topic_files.py::test_the_commands_of_the_page_work"
REFUSALS = f"{UNREGISTER}::test_each_refusal_names_the_next_command"

RETENTION = "tests/ottla/cli/test_retention.py::test_the_commands_say_what_is_kept_and_change_it"

STATES = "tests/ottla/cli/test_recommended_states.py"
MISSING_TOPIC = f"{STATES}::test_a_missing_topic_can_be_created"
TABLE_TOPIC = f"{STATES}::test_a_topic_can_be_made_fit_for_a_table"
HANGING_NODE = f"{STATES}::test_a_node_that_does_not_stop_can_be_killed_and_started"

COMMANDS = {
    "ottla chaos scenarios": Recommended("ottla chaos scenarios"),
    "ottla chaos run failover": Recommended("ottla chaos run failover"),
    # The cluster and its nodes.
    "ottla cluster check": Recommended("ottla cluster check"),
    "ottla local start {}": Recommended("ottla local start 2"),
    "ottla cluster describe": Recommended("ottla cluster describe"),
    "ottla cluster check --wait 30s": Recommended("ottla cluster check --wait 30s", OPERATIONS),
    "ottla cluster configs --set default.replication.factor={} --set min.insync.replicas=2": Recommended(
        "ottla cluster configs --set default.replication.factor=3 --set min.insync.replicas=2",
        f"{STATES}::test_commands_recommended_for_a_grown_cluster_work",
    ),
    "ottla cluster configs": Recommended("ottla cluster configs"),
    "ottla cluster configs --set cluster.defaults=ottla": Recommended(
        "ottla cluster configs --set cluster.defaults=ottla", RETENTION
    ),
    "ottla cluster configs --set {}": Recommended(
        "ottla cluster configs --set num.partitions=7", f"{STATES}::test_an_ignored_setting_can_be_given_to_the_cluster"
    ),
    "ottla quorum describe": Recommended("ottla quorum describe", f"{STATES}::_looks_at_a_quorum_without_a_majority"),
    "ottla quorum recover": Recommended("ottla quorum recover", OPERATIONS),
    "ottla quorum remove {}": Recommended("ottla quorum remove 3", REFUSALS),
    "ottla cluster raise-level {}": Recommended("ottla cluster raise-level 8", OPERATIONS),
    "ottla cluster rebalance": Recommended(
        "ottla cluster rebalance",
        "tests/simulation/test_hosts.py::test_a_check_warns_of_replicas_on_one_host_and_a_rebalance_separates_them",
    ),
    "ottla server --nodes": Recommended("ottla server --nodes auto"),
    "ottla certs create --nodes-per-host": Recommended(
        "ottla certs create --nodes 3 --nodes-per-host 8",
        "tests/integration/test_host_nodes.py::test_a_secure_cluster_needs_certificates_that_name_all_nodes",
    ),
    "ottla acls list": Recommended("ottla acls list"),
    "ottla acls add --allow {} --operation alter --cluster": Recommended(
        "ottla acls add --allow User:anna --operation alter --cluster"
    ),
    "ottla acls add --deny {} --operation read --topic {}": Recommended(
        "ottla acls add --deny User:anna --operation read --topic billing.dead-letters"
    ),
    "ottla export --bootstrap-server HOST:9092 --output topics.toml": Recommended(
        "ottla export --bootstrap-server kafka:9092 --output topics.toml"
    ),
    # Backups.
    "ottla backup list": Recommended("ottla backup list"),
    "ottla backup verify": Recommended("ottla backup verify"),
    "ottla backup status": Recommended("ottla backup status"),
    "ottla backup status --wait": Recommended(
        "ottla backup status --wait", "tests/integration/object_storage/test_pages.py::test_backup_page"
    ),
    "ottla backup accept-loss": Recommended(
        "ottla backup accept-loss", "tests/integration/object_storage/test_pages.py::test_tiered_storage_page"
    ),
    # Transactions.
    "ottla transactions list": Recommended("ottla transactions list", TRANSACTIONS),
    "ottla transactions describe {}": Recommended("ottla transactions describe payments-1", TRANSACTIONS),
    "ottla transactions find-hanging": Recommended("ottla transactions find-hanging", TRANSACTIONS),
    "ottla transactions abort --topic {} --partition {} --start-offset {}": Recommended(
        "ottla transactions abort --topic orders --partition 0 --start-offset 42", TRANSACTIONS
    ),
    # Topics.
    "ottla topics create {}": Recommended("ottla topics create orders", MISSING_TOPIC),
    "ottla topics create {} --config cleanup.policy=compact": Recommended(
        "ottla topics create seats --config cleanup.policy=compact", TABLE_TOPIC
    ),
    "ottla topics alter {} --config cleanup.policy=compact": Recommended(
        "ottla topics alter seats --config cleanup.policy=compact", TABLE_TOPIC
    ),
    "ottla topics alter {} --config delete.retention.ms=86400000": Recommended(
        "ottla topics alter seats --config delete.retention.ms=86400000", TABLE_TOPIC
    ),
    "ottla consume {}": Recommended("ottla consume orders"),
    "ottla topics alter {} --config retention.ms=604800000": Recommended(
        "ottla topics alter orders --config retention.ms=604800000", RETENTION
    ),
    "ottla topics list --long": Recommended("ottla topics list --long"),
    "ottla topics list": Recommended("ottla topics list"),
    "ottla topics delete {}": Recommended("ottla topics delete orders", OPERATIONS),
    "ottla topics copy {} NEW": Recommended(
        "ottla topics copy orders NEW", "tests/ottla/cli/test_records_page.py::test_the_page"
    ),
    "ottla topics alter {} --partitions {}": Recommended(
        "ottla topics alter orders --partitions 3",
        f"{STATES}::test_a_topic_can_be_given_the_partitions_that_stray_logs_need",
    ),
    "ottla topics alter {} --config {}": Recommended(
        "ottla topics alter orders --config max.message.bytes=2000000",
        f"{STATES}::test_a_record_that_is_too_long_names_the_limit_that_takes_it",
    ),
    "ottla topics describe --unavailable": Recommended("ottla topics describe --unavailable", OPERATIONS),
    "ottla topics elect {} --unclean": Recommended("ottla topics elect orders bills --unclean", REFUSALS),
    "ottla topics reassign {} --move-off {}": Recommended("ottla topics reassign orders --move-off 3", REFUSALS),
    "ottla topics reassign --move-off {}": Recommended(
        "ottla topics reassign --move-off 4",
        f"{STATES}::test_replicas_move_off_nodes_that_were_unregistered_one_after_the_other",
    ),
    "ottla topics reassign --replication-factor {} --wait": Recommended(
        "ottla topics reassign --replication-factor 3 --wait",
        f"{STATES}::test_commands_recommended_for_a_grown_cluster_work",
    ),
    "ottla topics reassign --move-off {} --wait": Recommended(
        "ottla topics reassign --move-off 102 --move-off 103 --wait",
        "tests/integration/test_host_nodes.py::test_a_node_grows_and_shrinks_as_the_page_says",
    ),
    "ottla topics reassign {} --replication-factor {} --wait": Recommended(
        "ottla topics reassign orders --replication-factor 2 --wait", TOPIC_FILES
    ),
    "ottla users create NAME": Recommended("ottla users create shop"),
    "ottla apply FILE": Recommended("ottla apply topics.toml", TOPIC_FILES),
    "ottla apply {}": Recommended("ottla apply topics.toml", TOPIC_FILES),
    "ottla topics reassignments": Recommended("ottla topics reassignments"),
    # Groups, their retries and their dead letters.
    "ottla groups describe {}": Recommended("ottla groups describe billing"),
    "ottla groups describe --all-groups": Recommended("ottla groups describe --all-groups"),
    "ottla groups delete --idle-for 30d": Recommended("ottla groups delete --idle-for 30d"),
    "ottla groups list": Recommended("ottla groups list"),
    "ottla groups delete-offsets {} --topic {}": Recommended(
        "ottla groups delete-offsets billing --topic gone --topic lost",
        f"{STATES}::test_commands_recommended_by_a_group_diagnosis_work",
    ),
    "ottla groups reset-offsets {} --topic {} --to-earliest --execute": Recommended(
        "ottla groups reset-offsets billing --topic orders --to-earliest --execute",
        f"{STATES}::test_commands_recommended_by_a_group_diagnosis_work",
    ),
    "ottla run --http": Recommended("ottla run --http 127.0.0.1:8081 billing:app"),
    "ottla retries list {}": Recommended("ottla retries list billing"),
    "ottla retries give-up {}": Recommended(
        "ottla retries give-up billing", "tests/ottla/cli/handlers/test_retries.py::test_an_outage_is_shown_and_ended"
    ),
    "ottla dead-letters list {}": Recommended("ottla dead-letters list billing"),
    "ottla dead-letters redrive {} {}": Recommended("ottla dead-letters redrive billing 12", OPERATIONS),
    "ottla dead-letters edit {} {}": Recommended("ottla dead-letters edit billing 12"),
    "ottla cluster accept-loss {} --partition {} --offsets {}": Recommended(
        "ottla cluster accept-loss payments --partition 0 --offsets 4-4",
        "tests/ottla/cli/test_repair.py::test_a_scrub_repairs_what_it_can_and_names_the_command_for_the_rest",
    ),
    # Stray logs.
    "ottla stray-logs list": Recommended("ottla stray-logs list", OPERATIONS),
    "ottla stray-logs restore {}": Recommended("ottla stray-logs restore orders", OPERATIONS),
    "ottla stray-logs restore {} --append": Recommended("ottla stray-logs restore orders --append"),
    "ottla stray-logs delete {}": Recommended("ottla stray-logs delete orders", OPERATIONS),
    # Clusters on one machine.
    "ottla local init": Recommended("ottla local init"),
    "ottla local up": Recommended("ottla local up"),
    "ottla local up --dir {}": Recommended("ottla local up --dir here"),
    "ottla local start {} --dir {}": Recommended("ottla local start 1 --dir here", HANGING_NODE),
    "ottla local kill {} --dir {}": Recommended("ottla local kill 1 --dir here", HANGING_NODE),
    "ottla local status": Recommended("ottla local status"),
    "ottla local kill 1": Recommended("ottla local kill 1"),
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


@pytest.mark.parametrize("example", [each.example for each in COMMANDS.values()])
@pytest.mark.level("nightly")
def test_recommended_commands_are_complete(example: str) -> None:
    parse(example.split()[1:])


def test_a_command_without_required_arguments_is_incomplete() -> None:
    with pytest.raises(Exception, match="Missing"):
        parse(["groups", "delete-offsets"])


@pytest.mark.parametrize("tried", sorted({each.tried for each in COMMANDS.values()} - {""}))
def test_the_tests_that_try_it_exist(tried: str) -> None:
    path, name = tried.split("::")
    assert f"def {name}(" in (ROOT / path).read_text(encoding="utf-8")
