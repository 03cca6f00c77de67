"""Real clients handle responses that no cluster gives on demand."""

import asyncio
import time
from collections.abc import Callable
from typing import Any

import aiokafka
import confluent_kafka
import kafka
import pytest
from confluent_kafka.admin import AdminClient
from kafka.errors import OffsetOutOfRangeError

import ottla
from ottla.errors import ErrorCode
from ottla.test_cluster.cluster import Cluster
from tests.support.timeouts import LIMIT_S


def produced(cluster: Cluster, topic: str, **settings: Any) -> list[int]:
    """Send one record, and return the error codes of its delivery reports."""
    reports: list[int] = []
    producer = confluent_kafka.Producer({"bootstrap.servers": cluster.kafka, **settings})
    producer.produce(topic, b"paid", callback=lambda error, _: reports.append(error.code() if error else 0))
    assert producer.flush(LIMIT_S) == 0
    return reports


def consumer_of(cluster: Cluster, **settings: Any) -> Any:
    told = {
        "bootstrap.servers": cluster.kafka,
        "group.id": cluster.group(),
        "auto.offset.reset": "earliest",
        **settings,
    }
    return confluent_kafka.Consumer(told)


def polled(cluster: Cluster, consumer: Any, until: Callable[[], object]) -> list[Any]:
    """Poll until a condition holds; return the records."""
    found = []

    def looked() -> object:
        record = consumer.poll(0.05)
        if record is not None:
            found.append(record.error().code() if record.error() else record.value())
        return until()

    cluster.wait_until(looked, timeout=LIMIT_S)
    return found


def values(cluster: Cluster, topic: str) -> list[bytes | None]:
    return [each.value for each in cluster.read(topic)]


def test_a_producer_that_is_refused_twice_delivers_once(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    with ottla_cluster.intercept("Produce", error="NOT_ENOUGH_REPLICAS", times=2) as hits:
        assert produced(ottla_cluster, topic) == [0]
    assert hits.count == 2
    assert values(ottla_cluster, topic) == [b"paid"]


def test_a_permanent_error_reaches_the_program(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    with ottla_cluster.intercept("Produce", error="TOPIC_AUTHORIZATION_FAILED"):
        assert produced(ottla_cluster, topic) == [ErrorCode.TOPIC_AUTHORIZATION_FAILED]
    assert values(ottla_cluster, topic) == []
    assert produced(ottla_cluster, topic) == [0]


def test_an_error_can_be_given_by_its_numeric_code(ottla_cluster: Cluster) -> None:
    number = confluent_kafka.KafkaError.TOPIC_AUTHORIZATION_FAILED
    topic = ottla_cluster.topic()
    with ottla_cluster.intercept("Produce", error=number):
        assert produced(ottla_cluster, topic) == [number]


def test_only_the_client_that_is_meant_is_refused(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    with ottla_cluster.intercept("Produce", error="INVALID_RECORD", client_id="billing") as hits:
        assert produced(ottla_cluster, topic, **{"client.id": "shipping"}) == [0]
        assert hits.count == 0
        assert produced(ottla_cluster, topic, **{"client.id": "billing"}) == [ErrorCode.INVALID_RECORD]


def test_a_record_whose_acknowledgement_is_lost_is_there_once(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    with ottla_cluster.intercept("Produce", drop=True, times=1) as hits:
        assert produced(ottla_cluster, topic, **{"enable.idempotence": True}) == [0]
    assert hits.count == 1
    assert values(ottla_cluster, topic) == [b"paid"]


def test_a_producer_with_acks_0_sees_no_error(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    with ottla_cluster.intercept("Produce", error="INVALID_RECORD") as hits:
        assert produced(ottla_cluster, topic, acks=0) == [0]
        ottla_cluster.wait_until(lambda: hits.count == 1, timeout=LIMIT_S)
    assert values(ottla_cluster, topic) == []


def test_a_late_acknowledgement_is_waited_for(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()

    async def use() -> int:
        async with aiokafka.AIOKafkaProducer(bootstrap_servers=ottla_cluster.kafka) as producer:
            await producer.send_and_wait(topic, b"1")
            async with ottla_cluster.intercept("Produce", delay_ms=300) as hits:
                began_s = time.perf_counter()
                await producer.send_and_wait(topic, b"2")
                assert time.perf_counter() - began_s >= 0.3
        return hits.count

    assert asyncio.run(use()) == 1


def test_a_consumer_joins_again_when_it_is_told_to(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    given: list[Any] = []
    consumer = consumer_of(ottla_cluster, **{"heartbeat.interval.ms": 100})
    consumer.subscribe([topic], on_assign=lambda _, partitions: given.append(partitions))
    polled(ottla_cluster, consumer, lambda: len(given) == 1)
    with ottla_cluster.intercept("Heartbeat", error=ErrorCode.REBALANCE_IN_PROGRESS, times=1):
        polled(ottla_cluster, consumer, lambda: len(given) == 2)
    consumer.close()


def test_a_delayed_fetch_brings_its_records_later(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    ottla_cluster.send(topic, ["1"])
    with ottla_cluster.intercept("Fetch", delay_ms=500) as hits:
        consumer = consumer_of(ottla_cluster)
        began_s = time.perf_counter()
        consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
        assert consumer.poll(LIMIT_S).value() == b"1"
        assert time.perf_counter() - began_s >= 0.5
        assert hits.count >= 1
    consumer.close()


def test_a_consumer_that_waits_for_news_is_told_to_begin_again(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    ottla_cluster.send(topic, ["1"])
    consumer = consumer_of(ottla_cluster, **{"fetch.wait.max.ms": 50})
    consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
    assert consumer.poll(LIMIT_S).value() == b"1"
    with ottla_cluster.intercept("Fetch", error="OFFSET_OUT_OF_RANGE", times=1):
        assert consumer.poll(LIMIT_S).value() == b"1"
    consumer.close()


def test_an_error_reaches_a_consumer_with_a_fetch_session(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    ottla_cluster.send(topic, ["1"])
    consumer = kafka.KafkaConsumer(
        bootstrap_servers=ottla_cluster.kafka, auto_offset_reset="none", group_id=None, fetch_max_wait_ms=50
    )
    where = kafka.TopicPartition(topic, 0)
    consumer.assign([where])
    consumer.seek(where, 0)
    ottla_cluster.wait_until(lambda: consumer.poll(50), timeout=LIMIT_S)
    consumer.poll(200)
    with (
        ottla_cluster.intercept("Fetch", error="OFFSET_OUT_OF_RANGE", times=1) as hits,
        pytest.raises(OffsetOutOfRangeError),
    ):
        ottla_cluster.wait_until(lambda: consumer.poll(50), timeout=LIMIT_S)
    assert hits.count == 1
    consumer.close()


def test_a_commit_whose_answer_is_lost_is_kept(ottla_cluster: Cluster) -> None:
    where = kafka.TopicPartition(ottla_cluster.topic(), 0)
    group = ottla_cluster.group()
    # It waits for minutes unless it notices that the connection is gone.
    consumer = kafka.KafkaConsumer(bootstrap_servers=ottla_cluster.kafka, group_id=group)
    consumer.assign([where])
    with ottla_cluster.intercept("OffsetCommit", drop=True, times=1) as hits:
        consumer.commit({where: kafka.OffsetAndMetadata(7, "", -1)})
    assert hits.count == 1
    assert ottla_cluster.committed(group) == {ottla.TopicPartition(where.topic, 0): 7}
    consumer.close()


def test_intercepted_metadata_still_lists_the_brokers(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    admin = AdminClient({"bootstrap.servers": ottla_cluster.kafka})
    with ottla_cluster.intercept("Metadata", error="TOPIC_AUTHORIZATION_FAILED"):
        found = admin.list_topics(topic, timeout=LIMIT_S)
        error = found.topics[topic].error
        assert error.code() == ErrorCode.TOPIC_AUTHORIZATION_FAILED
        assert len(found.brokers) == 3
    assert admin.list_topics(topic, timeout=LIMIT_S).topics[topic].error is None


@pytest.mark.ottla(nodes=1)
def test_a_node_that_comes_back_is_intercepted_too(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    with ottla_cluster.intercept("Produce", error="INVALID_RECORD"):
        with ottla_cluster.kill(1):
            pass
        assert produced(ottla_cluster, topic) == [ErrorCode.INVALID_RECORD]
    assert produced(ottla_cluster, topic) == [0]


def test_the_newest_interception_applies(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    with (
        ottla_cluster.intercept("Produce", error="INVALID_RECORD") as outer,
        ottla_cluster.intercept("Produce", error="NOT_ENOUGH_REPLICAS", times=1) as inner,
    ):
        assert produced(ottla_cluster, topic) == [ErrorCode.INVALID_RECORD]
    assert (outer.count, inner.count) == (1, 1)


def test_node_logs_mention_the_interception() -> None:
    embedded = ottla.Embedded()
    with embedded as cluster, cluster.intercept("offset_commit", drop=True, times=3):
        pass
    told = "OffsetCommit is processed, and its connection closed, 3 times"
    noted = [each.text for each in embedded.journal.since(0) if "OffsetCommit" in each.text]
    assert noted == [f"test: {told}", f"test: end of fault: {told}"]


@pytest.mark.parametrize(
    ("api", "told", "sentence"),
    [
        ("Prodduce", {"drop": True}, "there is no request 'Prodduce'; the nearest is Produce"),
        (
            "Produce",
            {"error": "NOT_ENOUGH_REPLICA"},
            "there is no error 'NOT_ENOUGH_REPLICA'; the nearest is NOT_ENOUGH_REPLICAS",
        ),
        ("Produce", {}, "one of error=..., delay_ms=... and drop=True"),
        ("Produce", {"drop": True, "delay_ms": 1}, "one of error=..., delay_ms=... and drop=True"),
        ("Produce", {"delay_ms": 0}, "delay_ms=0 is not a delay"),
        ("Produce", {"error": "NONE"}, "NONE is not an error"),
        ("Produce", {"error": -185}, "there is no error -185; use Kafka's name"),
        ("Produce", {"drop": True, "times": 0}, "times=0 must be at least 1"),
        ("ApiVersions", {"drop": True}, "ApiVersions cannot be intercepted"),
    ],
)
def test_invalid_interceptions_are_rejected(
    ottla_cluster: Cluster, api: str, told: dict[str, Any], sentence: str
) -> None:
    with pytest.raises(ottla.OttlaError) as raised:
        ottla_cluster.intercept(api, **told)
    assert sentence in str(raised.value)
