"""Follows the part of docs/operations/topics.md about topic files, on a real, secure cluster."""

import json
import random
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest
from typer.testing import CliRunner

from ottla.cli.main.program import app
from ottla.local.ports import free_base_port
from tests.ottla.cli.conftest import Ran
from tests.support.examples import example

pytestmark = pytest.mark.level("nightly")


def ottla(line: str, stdin: str = "") -> Ran:
    done = CliRunner().invoke(app, shlex.split(line.removeprefix("ottla ")), input=stdin, catch_exceptions=False)
    return Ran(done.exit_code, done.stdout, done.stderr)


def follow(name: str) -> int:
    """Run the command of an example, compare its output if the page shows one, and return its exit code."""
    command, _, output = example(f"topics/{name}").removeprefix("$ ").partition("\n")
    done = ottla(command)
    assert not output or done.out == output, done
    return done.code


@pytest.fixture
def base_port(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[int]:
    monkeypatch.chdir(tmp_path)
    port = free_base_port(3, random.Random())
    try:
        assert ottla(f"local up --secure --base-port {port}").code == 0
        monkeypatch.setenv("OTTLA_CLIENT_CONFIG", str(tmp_path / "ottla-data/clients/admin.toml"))
        yield port
    finally:
        ottla("local down")


def test_the_commands_of_the_page_work(base_port: int) -> None:
    file = Path("topics.toml")
    text = example("topics/file")
    file.write_text(text, encoding="utf-8")
    assert follow("apply") == 0
    assert ottla("apply topics.toml --dry-run")[:2] == (0, "the cluster matches topics.toml\n")

    file.write_text(text := text.replace("2592000000", "86400000"), encoding="utf-8")
    for answer in ("", "n\n"):
        refused = ottla("apply topics.toml", answer)
        assert (refused.code, "confirm with --yes" in refused.err) == (1, True)
    assert "to make these changes" in ottla("apply topics.toml --create-only").out
    assert follow("dry-run") == 3
    assert follow("confirm") == 0

    # An ACL for a new topic needs no confirmation, but the first one of `orders` does.
    file.write_text(text + example("topics/rights") + '[[topics]]\nname = "new"', encoding="utf-8")
    assert follow("local") == 0
    assert ottla("topics describe new").code == 0
    applied = ottla("apply topics.toml --json", "y\n").out
    assert {change["acl"]["operation"] for change in json.loads(applied[applied.index("{") :])["applied"]} == {
        "write",
        "describe",
    }

    assert follow("export") == 0
    assert ottla("apply exported.toml --dry-run").code == 0
    kafka = f"--bootstrap-server 127.0.0.1:{base_port + 201} --command-config ottla-data/clients/admin.properties"
    assert ottla(f"export {kafka}").out == Path("exported.toml").read_text(encoding="utf-8")
    address = f"--bootstrap-server 127.0.0.1:{base_port + 201}"
    assert "are set in --command-config" in ottla(f"export {address}").err
    assert ottla(f"export {address} --client-config ottla-data/clients/admin.toml").code == 0
    assert ottla("export --json").facts["quotas"] == [{"user": "shop", "producer_byte_rate": 1048576}]

    file.write_text(text.replace("replicas = 3", "replicas = 2"), encoding="utf-8")
    remedy = re.search("`(ottla .*)`", ottla("apply topics.toml").err)
    assert ottla(remedy[1]).code == 0
    done = ottla("apply topics.toml --dry-run")
    assert (done.code, "ALLOW User:shop from * to WRITE topic 'orders'" in done.out) == (0, True)
