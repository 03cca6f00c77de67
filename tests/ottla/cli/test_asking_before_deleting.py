"""In a terminal, a command asks before it deletes records."""

import sys
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from ottla import sync
from ottla.cli import exits
from ottla.cli.main.program import app
from ottla.client.maintenance.deleting_settings import LIMITS, deletes_more
from ottla.kraft.metadata.config_definitions import BROKER_KEYS, TOPIC_KEYS, TOPIC_SYNONYMS


@pytest.fixture
def run(ottla_cluster, monkeypatch):
    def run(line, answer="", *, is_terminal=True):
        stdin = SimpleNamespace(isatty=lambda: is_terminal)
        monkeypatch.setattr(exits, "sys", SimpleNamespace(**vars(sys) | {"stdin": stdin}))
        return CliRunner().invoke(app, [*line.split(), "--bootstrap", ottla_cluster.grpc], input=answer)

    return run


def settings(cluster, topic):
    with sync.Admin(cluster.grpc) as admin:
        return next((dict(each.configs) for each in admin.topics(catch_up=True) if each.name == topic), None)


@pytest.mark.parametrize(
    ("line", "question"),
    [
        ("topics delete {}", "Permanently delete"),
        ("topics alter {} --config retention.ms=7", "retention.ms from no limit to 7 ms"),
        ("topics alter {} --delete-config cleanup.policy", "cleanup.policy from compact to delete"),
        ("topics configs {} --set retention.bytes=1024", "retention.bytes from 1.0 MiB to 1.0 KiB"),
    ],
)
@pytest.mark.parametrize("how", ["no", "yes", "--yes", "script"])
def test_only_a_yes_or_a_script_deletes(ottla_cluster, run, line, question, how):
    topic = ottla_cluster.topic(partitions=1, configs={"cleanup.policy": "compact", "retention.bytes": str(2**20)})
    before = settings(ottla_cluster, topic)
    done = run(line.format(topic) + " --yes" * (how == "--yes"), f"{how}\n", is_terminal=how != "script")
    assert (question in done.stderr, done.exit_code) == (how in ("no", "yes"), int(how == "no"))
    assert (settings(ottla_cluster, topic) == before) == (how == "no")


@pytest.mark.parametrize("change", ["--config retention.ms=120000", "--delete-config retention.ms", "--partitions 2"])
def test_a_change_that_deletes_nothing_is_not_asked_for(ottla_cluster, run, change):
    done = run(f"topics alter {ottla_cluster.topic(partitions=1, configs={'retention.ms': '60000'})} {change}")
    assert done.exit_code == 0
    assert done.stderr in ("", "Within a minute, this retention frees 0 B on all nodes together.\n")


def test_an_invalid_value_is_refused_without_a_question(ottla_cluster, run):
    done = run(f"topics alter {ottla_cluster.topic(partitions=1)} --config retention.ms=soon")
    assert (done.exit_code, "must be" in done.stderr, "[y/N]" in done.stderr) == (1, True, False)


@pytest.mark.parametrize(
    ("change", "question"),
    [
        ("--set log.retention.ms=604800000", "log.retention.ms from no limit to 7 d"),
        ("--set log.cleanup.policy=compact --broker 1", "from delete to compact"),
        ("--set cluster.defaults=kafka", "cluster.defaults from ottla to kafka"),
        ("--set offsets.retention.minutes=60", "from no limit to 1 h"),
    ],
)
def test_the_defaults_of_all_topics_are_asked_for(run, change, question):
    done = run(f"cluster configs {change}", "n\n")
    assert (done.exit_code, done.stderr.count(question)) == (1, 1)


def test_the_rule_knows_each_retention_under_both_of_its_names():
    limits = {key for key in (*TOPIC_KEYS, *BROKER_KEYS) if "retention" in key or "compaction.lag" in key}
    assert {key for key in limits if "local." not in key} == {
        key for key in (*TOPIC_KEYS, *BROKER_KEYS) if deletes_more(key, "2", "1") and not deletes_more(key, "1", "2")
    }
    assert all(key.startswith(LIMITS) == other.startswith(LIMITS) for key, other in TOPIC_SYNONYMS.items())
