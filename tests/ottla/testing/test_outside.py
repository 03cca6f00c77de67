"""The fixtures on an existing cluster: Ottla through either listener, and Apache Kafka."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

import ottla
from benchmarks.clusters import KAFKA_POM, kafka_cluster
from ottla.client.group_description import PartitionDescription
from ottla.client.records import ConsumerRecord
from ottla.test_cluster.cluster import Cluster
from ottla.test_cluster.nodes import FaultUnavailableError
from ottla.test_cluster.outside.cluster import ExternalCluster
from ottla.test_cluster.outside.topics import OutsideTopics
from tests.compat.clients.programs import java

pytestmark = pytest.mark.level("nightly")

PROGRAM = """
import confluent_kafka, pytest

@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_billing(ottla_cluster, tmp_path, protocol):
    topic, group = ottla_cluster.topic(partitions=3), ottla_cluster.group()
    assert ottla_cluster.in_sync(topic)
    assert ottla_cluster.leader_of(topic, key="ann") in ottla_cluster.nodes
    assert ottla_cluster.committed(group) == {}
    assert ottla_cluster.lag(group) == -1

    ottla_cluster.send(topic, [("ann", f"{number}") for number in range(9)])
    (tmp_path / "more").write_text('{"key": "ann", "value": {"paid": true}}')
    assert ottla_cluster.seed(tmp_path / "more", topic) == 1
    values = [*(b"%d" % number for number in range(9)), b'{"paid":true}']
    assert [each.value for each in ottla_cluster.read(topic)] == values
    assert [each.value for each in ottla_cluster.read(topic, 3)] == values[:3]

    settings = {"group.id": group, "auto.offset.reset": "earliest", "group.protocol": protocol}
    consumer = confluent_kafka.Consumer({**ottla_cluster.librdkafka, **settings})
    consumer.subscribe([topic])
    assert [each.value() for each in consumer.consume(10, 60)] == values
    consumer.commit(asynchronous=False)
    ottla_cluster.wait_until(lambda: ottla_cluster.lag(group) == 0, timeout=60)
    assert sum(ottla_cluster.committed(group).values()) == 10
    ottla_cluster.send(topic, ["late"])
    # A classic member has no partitions during a rebalance, and this one may have no commit.
    ottla_cluster.wait_until(lambda: ottla_cluster.lag(group) == 1, timeout=60)
    consumer.close()

def test_harm(ottla_cluster):
    with ottla_cluster.kill_leader(ottla_cluster.topic()):
        raise AssertionError("it was harmed")

@pytest.mark.ottla(fresh=True)
def test_fresh(ottla_cluster):
    raise AssertionError("it is not fresh")

@pytest.mark.ottla(nodes=5)
def test_nodes(ottla_cluster):
    raise AssertionError("it has not five nodes")

@pytest.mark.ottla(settings={"num.partitions": "7"})
def test_settings(ottla_cluster):
    raise AssertionError("it has its own settings")

def test_another(ottla_cluster_factory):
    with ottla_cluster_factory():
        raise AssertionError("it is another cluster")
"""
OTTLAS_OWN = """
def test_clients(ottla_cluster, ottla_producer, ottla_consumer, ottla_admin):
    topic = ottla_cluster.topic()
    ottla_producer.send_and_wait(topic, b"1")
    ottla_consumer.subscribe([topic])
    assert [each.value for each in ottla_consumer.poll(60)] == [b"1"]
    assert ottla_admin.topics([topic])[0].name == topic
"""
TRANSACTION = """
def test_aborted_records_and_markers_are_skipped(ottla_cluster):
    topic = ottla_cluster.topic()
    settings = {"bootstrap.servers": ottla_cluster.kafka, "transactional.id": topic}
    with confluent_kafka.Producer(settings) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.produce(topic, b"aborted")
        producer.flush()
        producer.abort_transaction()
        producer.begin_transaction()
        producer.produce(topic, b"1")
        producer.commit_transaction()
    assert [each.value for each in ottla_cluster.read(topic)] == [b"1"]
"""


@pytest.fixture(scope="module")
def running() -> Iterator[Cluster]:
    """Running nodes that do not belong to the pytest session under test."""
    with ottla.Embedded(nodes=3) as cluster:
        yield cluster


@pytest.mark.parametrize("listener", ["kafka", "grpc"])
def test_a_cluster_of_ottla_is_used_and_left_as_it_was(
    pytester: pytest.Pytester, running: Cluster, listener: str
) -> None:
    pytester.makeini("[pytest]\naddopts = -p no:asyncio -rs")
    pytester.makepyfile(PROGRAM + OTTLAS_OWN)
    address = getattr(running, listener).split(",")[1]
    for _ in range(2):
        result = pytester.runpytest_subprocess("--ottla-bootstrap", address)
        result.assert_outcomes(passed=3, skipped=5)
    result.stdout.fnmatch_lines_random(
        [
            "*test_*.py:*: an external cluster does not support faults; *",
            f"*test_*.py:*: this test needs its own cluster, * the one at {address}",
        ]
    )
    assert result.stderr.str() == ""
    assert _topics(running) == []


def test_a_secure_cluster_is_used_with_a_client_configuration(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    pytester.makeini("[pytest]\naddopts = -p no:asyncio")
    pytester.makepyfile(PROGRAM + OTTLAS_OWN)
    with ottla.Embedded(nodes=1, secure=True, processes=True) as cluster:
        anna = cluster.user("anna")
        anna.allow("all", topic="test_*", group="test_*")
        anna.allow("describe", group="ottla-outside")
        monkeypatch.setenv("OTTLA_CLIENT_CONFIG", anna.config_file)
        result = pytester.runpytest_subprocess("--ottla-bootstrap", cluster.grpc, "-k", "not classic")
        result.assert_outcomes(passed=2, skipped=5)


@pytest.mark.needs("java")
def test_apache_kafka_is_used_in_the_same_way(pytester: pytest.Pytester, tmp_path: Path) -> None:
    with closing(kafka_cluster(java(KAFKA_POM, tmp_path / "jars"), tmp_path, 1)) as kafka:
        kafka.start()
        bootstrap = kafka.client_settings["bootstrap.servers"]
        pytester.makeini(f"[pytest]\naddopts = -p no:asyncio\nottla_bootstrap = {bootstrap}")
        pytester.makepyfile(PROGRAM + OTTLAS_OWN + TRANSACTION)
        pytester.runpytest_subprocess().assert_outcomes(passed=3, skipped=6)


def test_a_failing_test_shows_how_its_groups_are(pytester: pytest.Pytester, running: Cluster) -> None:
    pytester.makepyfile(
        """
        def test_lost(ottla_cluster, ottla_consumer):
            topic = ottla_cluster.topic()
            ottla_cluster.send(topic, ["1"])
            ottla_consumer.subscribe([topic])
            assert ottla_consumer.poll(60) == []
        """
    )
    result = pytester.runpytest_subprocess("--ottla-bootstrap", running.kafka)
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["*Ottla: groups*", "test_lost-group-*: *"])


def test_an_unreachable_cluster_gets_a_one_sentence_error(pytester: pytest.Pytester) -> None:
    pytester.makepyfile("def test_it(ottla_cluster): pass")
    result = pytester.runpytest_subprocess("--ottla-bootstrap", "127.0.0.1:1")
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines(["*no cluster: there is no cluster at 127.0.0.1:1: *refused*"])
    assert "Traceback" not in result.stdout.str()


def test_a_missing_kafka_client_is_an_error_that_names_the_extra(pytester: pytest.Pytester) -> None:
    pytester.makeconftest("import sys; sys.modules['confluent_kafka'] = None")
    pytester.makepyfile("def test_it(ottla_cluster): pass")
    result = pytester.runpytest_subprocess("--ottla-bootstrap", "127.0.0.1:1")
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines(["*no cluster: *needs confluent-kafka: pip install 'ottla[[]testing]'*"])


def test_records_are_read_as_they_were_sent_until_they_are_deleted(running: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "records"
    file.write_text(
        """{"partition": 1, "timestamp_ms": 7, "key": "", "value": null, "headers": [["h", null], ["h", "1"]]}
        {"partition": 1, "timestamp_ms": 8, "value": ""}"""
    )
    with ExternalCluster(running.kafka) as cluster:
        topic = cluster.topic(partitions=2)
        assert cluster.seed(file, topic) == 2
        assert cluster.read(topic) == [
            ConsumerRecord(topic, 1, 0, 7, b"", None, (("h", None), ("h", b"1"))),
            ConsumerRecord(topic, 1, 1, 8, None, b"", ()),
        ]
        with ottla.sync.Admin(cluster.grpc) as admin:
            admin.delete_records(topic, 1)
        assert cluster.read(topic) == []


def test_reading_waits_while_the_leader_changes(running: Cluster) -> None:
    with ExternalCluster(running.kafka) as cluster:
        topic = cluster.topic(partitions=1)
        cluster.send(topic, ["1"])
        with running.intercept("ListOffsets", error="NOT_LEADER_OR_FOLLOWER", times=4) as hits:
            assert [each.value for each in cluster.read(topic)] == [b"1"]
        assert hits.count == 4


def test_in_a_program_a_fault_is_an_error_and_no_topic_stays(running: Cluster, tmp_path: Path) -> None:
    with ExternalCluster(running.kafka) as cluster:
        topic = cluster.topic(partitions=2)
        before = cluster.leader_of(topic, 1)
        assert cluster.move_leader(topic, 1) == running.leader_of(topic, 1) != before
        for fault in (cluster.kill(1), cluster.pause(1), cluster.slow(1, 5), cluster.power_cut()):
            with pytest.raises(FaultUnavailableError, match="does not support faults"), fault:
                pass
        cluster.send(topic, ["1"])
        assert cluster.snapshot(topic, tmp_path / "kept") == 1
        assert _topics(running) == [topic]
    assert _topics(running) == []


def test_the_lag_is_unknown_while_a_partition_has_no_leader(running: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    leaderless = PartitionDescription(ottla.TopicPartition("orders", 0), 5, -1, start=-1, end=-1, leader=-1)
    monkeypatch.setattr(OutsideTopics, "group", AsyncMock(return_value=Mock(partitions=[leaderless])))
    with ExternalCluster(running.kafka) as cluster:
        assert cluster.lag("billing") == -1


def _topics(cluster: Cluster) -> list[str]:
    with ottla.sync.Admin(cluster.grpc) as admin:
        return [each.name for each in admin.topics() if not each.internal]
