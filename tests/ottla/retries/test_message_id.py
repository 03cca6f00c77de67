"""A message keeps its id wherever retries, dead letters and the outbox write it again; another message gets another."""

import struct

import pytest

from ottla.client.records import ConsumerRecord
from ottla.records.record import Header
from ottla.retries.core.dead_letter_records import FailureReason, RecordOrigin, dead_letter_headers
from ottla.retries.core.message_id import OUTBOX_ID
from ottla.retries.core.policy import Exponential
from ottla.retries.core.retry_topics import RetryTopics, RetryTopicStep

STEPS = RetryTopics(attempts=3, backoff=Exponential("1s"))
REASON = FailureReason("ValueError", "wrong")
OUTBOX: tuple[Header, ...] = ((OUTBOX_ID, b"0123abc"),)


def read(topic: str, offset: int = 5, headers: tuple[Header, ...] = (), topic_id: str = "T1") -> ConsumerRecord:
    return ConsumerRecord(topic, 1, offset, 1000 + offset, b"ann", b"{}", headers, topic_id)


def origin(record: ConsumerRecord) -> RecordOrigin:
    return RecordOrigin(record.topic, record.partition, record.offset, record.timestamp_ms, "billing", record.topic_id)


def retried(record: ConsumerRecord, main: str, number: int) -> ConsumerRecord:
    """Return the record as it appears in the next retry topic of `main`, or in its dead-letter topic."""
    step = RetryTopicStep(STEPS, main, number)
    headers = step.headers(record.headers, origin(record), REASON, 0)
    return read(step.next_topic(REASON), 70 + number, tuple(headers), "T2")


def given_up(record: ConsumerRecord, group: str = "billing") -> ConsumerRecord:
    headers = dead_letter_headers(record.headers, origin(record), REASON)
    return read(f"{group}.dead-letters", 90, tuple(headers), "T3")


@pytest.mark.parametrize("headers", [(), OUTBOX])
def test_copies_have_the_id_of_the_message(headers: tuple[Header, ...]) -> None:
    first = read("orders", headers=headers)
    second = retried(first, "orders", 0)
    third = retried(second, "orders", 1)
    last = retried(third, "orders", 2)
    assert [each.topic for each in (second, third, last)] == ["orders-retry-0", "orders-retry-1", "orders-dlt"]
    copies = [second, third, last, given_up(first), given_up(last), retried(given_up(first), "billing.dead-letters", 0)]
    assert {each.id for each in copies} == {first.id}
    assert first.id.startswith("orders/")


def test_the_second_copy_of_an_outbox_is_the_same_message() -> None:
    assert read("orders", 5, OUTBOX).id == read("orders", 9, OUTBOX).id
    assert read("orders", 5, ((OUTBOX_ID, b"\0" * 500),)).id == read("orders", 9, ((OUTBOX_ID, b"\0" * 500),)).id
    assert len(read("orders", 5, ((OUTBOX_ID, b"\0" * 500),)).id) < 100


def test_a_record_at_the_offset_of_an_earlier_one_is_another_message() -> None:
    earlier = read("orders")
    assert earlier.id != read("orders", topic_id="T9").id, "the topic was recreated"
    assert earlier.id != earlier._replace(timestamp_ms=7).id, "the cluster was restored from a backup"


@pytest.mark.parametrize("headers", [(), OUTBOX])
@pytest.mark.parametrize("topic", ["refunds", "orders-archive", "orders.eu"])
def test_a_forwarded_message_is_another_one(headers: tuple[Header, ...], topic: str) -> None:
    first = read("orders", headers=headers)
    for source in (first, retried(first, "orders", 0), given_up(first)):
        forwarded = read(topic, 5, source.headers)
        assert forwarded.id != first.id
        assert retried(forwarded, topic, 0).id == forwarded.id


def test_a_record_that_is_sent_to_its_own_topic_with_all_headers_is_another_message() -> None:
    first = read("orders")
    assert read("orders", 6, retried(first, "orders", 0).headers).id != first.id


def test_wrong_headers_of_other_programs_are_ignored() -> None:
    for value in (None, b"", b"x"):
        headers = (("kafka_original-topic", b"orders"), ("kafka_original-partition", value))
        assert read("orders-dlt", headers=headers).id.startswith("orders-dlt/1/5/")


def test_the_headers_of_a_java_program_are_understood() -> None:
    headers = (
        ("kafka_original-topic", b"orders"),
        ("kafka_original-partition", struct.pack(">i", 1)),
        ("kafka_original-offset", struct.pack(">q", 5)),
        ("kafka_original-timestamp", struct.pack(">q", 1005)),
    )
    assert read("orders-retry-1000", 77, headers).id == read("orders", topic_id="").id
