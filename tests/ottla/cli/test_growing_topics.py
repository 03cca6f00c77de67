"""`topics alter` asks in a terminal before a compacted topic gains partitions."""

from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from ottla import sync
from ottla.cli import topics
from ottla.cli.main.program import app
from ottla.testing import Cluster


@pytest.mark.parametrize(
    ("policy", "is_terminal", "options", "answer"),
    [
        ("compact", True, "", "n\n"),
        ("compact,delete", True, "", "y\n"),
        ("delete", True, "--config cleanup.policy=compact", "\n"),
        ("compact", True, "--yes", ""),
        ("compact", False, "", ""),
        ("delete", True, "", ""),
    ],
)
def test_only_a_compacted_topic_needs_a_confirmation_and_only_in_a_terminal(
    *,
    policy: str,
    is_terminal: bool,
    options: str,
    answer: str,
    ottla_cluster: Cluster,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    topic = ottla_cluster.topic(partitions=1, configs={"cleanup.policy": policy})
    monkeypatch.setattr(topics, "sys", SimpleNamespace(stdin=SimpleNamespace(isatty=lambda: is_terminal)))
    line = f"topics alter {topic} --partitions 2 --bootstrap {ottla_cluster.grpc} {options}"
    done, is_refused = CliRunner().invoke(app, line.split(), input=answer), answer in ("n\n", "\n")
    assert ("is compacted" in done.stderr, done.exit_code) == (bool(answer), int(is_refused))
    with sync.Admin(ottla_cluster.grpc) as admin:
        (found,) = admin.topics([topic], catch_up=True)
    assert (len(found.partitions), found.configs["cleanup.policy"]) == (1 if is_refused else 2, policy)
