"""The options of `ottla apply` and `ottla export` that need no cluster."""

from pathlib import Path
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from ottla.cli import topic_files
from ottla.cli.main.program import app


def test_apply_says_what_to_use_instead_of_a_kafka_address() -> None:
    done = CliRunner().invoke(app, "apply topics.toml --bootstrap-server kafka:9092")
    assert done.exit_code == 2
    assert "kafka:9092" in done.stderr
    assert "use --bootstrap with the gRPC address" in done.stderr


@pytest.mark.parametrize(
    ("exists", "is_terminal", "answer", "continues"),
    [(True, True, "\n", False), (True, True, "y\n", True), (True, False, "", True), (False, True, "", True)],
)
def test_export_asks_before_it_overwrites_a_file_at_a_terminal(
    *, exists: bool, is_terminal: bool, answer: str, continues: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "topics.toml"
    if exists:
        file.touch()
    stream = SimpleNamespace(isatty=lambda: is_terminal)
    monkeypatch.setattr(topic_files, "sys", SimpleNamespace(stdin=stream, stderr=stream))
    done = CliRunner().invoke(app, ["export", "-o", str(file), "--bootstrap-server", "127.0.0.1:1"], input=answer)
    assert ("Overwrite" in done.stderr) == bool(answer)
    assert ("127.0.0.1:1" if continues else "was not changed") in done.stderr
