"""`ottla cluster raise-level` asks before principals lose a right, and its dry run foresees a refusal."""

import asyncio
from unittest.mock import AsyncMock

import pytest
from typer.testing import CliRunner

from ottla.cli import exits, runner
from ottla.cli.main.program import app
from ottla.cli.security import lost_rights
from ottla.v1 import admin_pb2 as pb


@pytest.fixture
def admin(monkeypatch):
    """A cluster at level 8, in which a raise takes a right from Eve. The command runs in a terminal."""
    admin = AsyncMock()
    brokers = [pb.Broker(node_id=node_id, max_metadata_level=9) for node_id in (1, 2)]
    admin.describe_cluster.return_value = pb.DescribeClusterResponse(metadata_level=8, brokers=brokers)
    admin.update_metadata_level.return_value = 9
    lost = lost_rights.LostRight("User:eve", ["hr.dead-letters"], True)
    monkeypatch.setattr(lost_rights, "lost_rights", AsyncMock(return_value=[lost]))
    monkeypatch.setattr(runner, "ask_admin", lambda _, work: asyncio.run(work(admin)))
    monkeypatch.setattr(exits, "may_ask", lambda *, yes: not yes)
    return admin


def raise_level(words, answer=""):
    return CliRunner().invoke(app, ["cluster", "raise-level", *words.split(), "--bootstrap", "127.0.0.1:1"], answer)


@pytest.mark.parametrize(
    ("words", "answer", "code", "raises"),
    [("9", "y\n", 0, 1), ("9", "n\n", 1, 0), ("9 --yes", "", 0, 1), ("9 --dry-run", "", 0, 0)],
)
def test_it_lists_the_lost_rights_and_raises_only_with_consent(admin, words, answer, code, raises):
    done = raise_level(words, answer)
    assert (done.exit_code, admin.update_metadata_level.await_count) == (code, raises)
    assert "User:eve: hr.dead-letters" in done.output
    assert ("Raise the metadata level to 9?" in done.stderr) == bool(answer)


@pytest.mark.parametrize(
    ("level", "said"), [(7, "8 cannot be lowered to 7"), (9, "node 2 does not"), (99, "nodes 1 and 2 do not")]
)
def test_a_dry_run_fails_if_the_raise_would(admin, level, said):
    admin.describe_cluster.return_value.brokers[1].max_metadata_level = 8
    done = raise_level(f"{level} --dry-run")
    assert (done.exit_code, said in done.stderr) == (1, True), done.output
    admin.update_metadata_level.assert_not_awaited()
