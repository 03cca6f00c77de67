"""A topic that has records gains partitions only if its keys may move."""

import pytest
from typer.testing import CliRunner

from ottla import BrokerError, KeysWouldMoveError, sync
from ottla.cli.main.program import app


def filled(cluster, **options):
    topic = cluster.topic(partitions=2, **options)
    with sync.Producer(cluster.grpc) as producer:
        producer.send(topic, b"open", key=b"account", partition=1)
    return topic


def described(cluster, topic):
    with sync.Admin(cluster.grpc) as admin:
        return admin.topics([topic], catch_up=True)[0]


@pytest.mark.parametrize("options", ["", "--yes", "--move-keys"])
def test_the_command_needs_move_keys_and_changes_nothing_without(ottla_cluster, options):
    topic = filled(ottla_cluster)
    line = f"topics alter {topic} --partitions 3 --config segment.ms=60000 --bootstrap {ottla_cluster.grpc} {options}"
    done, found = CliRunner().invoke(app, line.split()), described(ottla_cluster, topic)
    if options == "--move-keys":
        assert (done.exit_code, len(found.partitions), found.configs["segment.ms"]) == (0, 3, "60000")
    else:
        assert (done.exit_code, len(found.partitions), "segment.ms" in found.configs) == (1, 2, False)
        assert f"`ottla topics copy {topic} NEW --partitions 3`" in done.stderr
        assert "--move-keys" in done.stderr


def test_admin_grows_a_topic_only_once_it_is_empty(ottla_cluster):
    topic = filled(ottla_cluster)
    with sync.Admin(ottla_cluster.grpc) as admin:
        for validate_only in (True, False):
            with pytest.raises(KeysWouldMoveError, match="out of order"):
                admin.create_partitions(topic, 3, validate_only=validate_only)
        with pytest.raises(BrokerError, match="already has 2 partitions"):
            admin.create_partitions(topic, 2)
        admin.delete_records(topic, 1)
        admin.create_partitions(topic, 3)
    assert len(described(ottla_cluster, topic).partitions) == 3


def test_a_retry_log_follows_its_source(ottla_cluster):
    topic = f"{ottla_cluster.topic()}.orders.retry-log"
    with sync.Admin(ottla_cluster.grpc) as admin:
        admin.create_topic(topic, partitions=1)
        with sync.Producer(ottla_cluster.grpc) as producer:
            producer.send(topic, b"waits")
        admin.create_partitions(topic, 2)
        assert len(described(ottla_cluster, topic).partitions) == 2
        admin.delete_topic(topic)


@pytest.mark.parametrize("command", ["apply", "kafka-topics"])
def test_a_confirmed_file_and_kafkas_command_need_no_more(ottla_cluster, tmp_path, command):
    topic, file = filled(ottla_cluster), tmp_path / "topics.toml"
    file.write_text(f'[[topics]]\nname = "{topic}"\npartitions = 3\n')
    line = {
        "apply": f"{file} --yes --bootstrap {ottla_cluster.grpc}",
        "kafka-topics": f"--alter --topic {topic} --partitions 3 --bootstrap-server {ottla_cluster.kafka}",
    }[command]
    assert CliRunner().invoke(app, [command, *line.split()]).exit_code == 0
    assert len(described(ottla_cluster, topic).partitions) == 3
