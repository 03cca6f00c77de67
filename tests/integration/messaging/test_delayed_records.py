"""Delayed records on a real cluster arrive once and never early, even when nodes die."""

import itertools
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from ottla.cluster.coordination.placement import partition_for
from ottla.cluster.messaging.delays.records import DelayTarget
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC
from ottla.records.key_partition import partition_for_key
from ottla.test_cluster.cluster import Cluster
from ottla.v1 import messaging_pb2 as pb
from tests.support.examples import example
from tests.support.publishing import places, publish_with_retries, refusal, request

DELAY_MS = 1000
REQUESTS = 300
WORKERS = 10
STAMPED = {"message.timestamp.type": "LogAppendTime"}
"""A record's time is when the leader appended it."""


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def at(wall_ms: int) -> Timestamp:
    return Timestamp(seconds=wall_ms // 1000, nanos=wall_ms % 1000 * 1_000_000)


def test_a_delayed_record_is_seen_when_it_is_due(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    """This holds at each node, for `delay_ms` and for `deliver_at`. A record without a delay does not wait for it."""
    topic = ottla_cluster.topic(partitions=3, configs=STAMPED)
    due_ms, delayed = now_ms() + DELAY_MS, [(partition_for_key(b"a", 3), -1)]
    for number, listener in enumerate(listeners):
        never = request(topic, "in an hour", key="a", deliver_at=at(due_ms + 3_600_000))
        later = request(topic, f"{number}", f"{number} too", key="a", delay_ms=DELAY_MS)
        assert places(publish_with_retries([listener], 0, never)) == delayed
        assert places(publish_with_retries([listener], 0, later)) == delayed * 2
    listeners[0].Publish(request(topic, "at a time", key="a", deliver_at=at(due_ms)))
    listeners[0].Publish(request(topic, "now", key="a"))
    found = [each for each in ottla_cluster.read(topic, 8) if each.value != b"now"]
    assert len(found) == 7
    in_order = [each.value for each in found if each.value != b"at a time"]
    assert in_order == [b"0", b"0 too", b"1", b"1 too", b"2", b"2 too"]
    assert all(each.timestamp_ms >= due_ms for each in found)


def test_a_past_time_is_due_at_once(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic = ottla_cluster.topic()
    sent = request(topic, "x", deliver_at=at(now_ms() - 1000))
    assert places(listeners[0].Publish(sent)) == [(0, 0)]


def test_a_repeated_delayed_request_is_stored_once(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    """The request is repeated both before and after the record is delivered."""
    topic = ottla_cluster.topic()
    sent = request(topic, "once", name=str(uuid.uuid4()), delay_ms=DELAY_MS)
    for listener in range(6):
        assert places(publish_with_retries(listeners, listener, sent)) == [(0, -1)]
    other = request(topic, "other", name=sent.request_id, delay_ms=DELAY_MS)
    told = refusal(lambda: publish_with_retries(listeners, 0, other))
    assert told == (grpc.StatusCode.INVALID_ARGUMENT, "INVALID_RECORD", False)
    assert len(ottla_cluster.read(topic, 1)) == 1
    sent.delay_ms = 1
    publish_with_retries(listeners, 0, sent)
    publish_with_retries(listeners, 0, request(topic, "after", delay_ms=100))
    assert [each.value for each in ottla_cluster.read(topic, 2)] == [b"once", b"after"]


def test_an_invalid_delayed_record_is_rejected_at_once(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    small = ottla_cluster.topic(configs={"max.message.bytes": "1000"})
    compacted = ottla_cluster.topic(configs={"cleanup.policy": "compact"})
    invalid, missing = grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.NOT_FOUND
    both = request(small, "x", delay_ms=5, deliver_at=at(now_ms() + 5))
    for sent, status, reason in (
        (both, invalid, "INVALID_REQUEST"),
        (request(small, "x", delay_ms=-1), invalid, "INVALID_REQUEST"),
        (request(small, "x", deliver_at=at(2 * now_ms())), invalid, "INVALID_REQUEST"),
        (request(small, "x" * 2000, delay_ms=5), invalid, "MESSAGE_TOO_LARGE"),
        (request(small, "x", partition=1, delay_ms=5), missing, "UNKNOWN_TOPIC_OR_PARTITION"),
        (request("nowhere", "x", delay_ms=5), missing, "UNKNOWN_TOPIC_OR_PARTITION"),
        (request(DELAYS_TOPIC, "x", delay_ms=5), invalid, "INVALID_TOPIC_EXCEPTION"),
        (request(DELAYS_TOPIC, "x"), invalid, "INVALID_TOPIC_EXCEPTION"),
        (request(compacted, "no key", delay_ms=5), invalid, "INVALID_RECORD"),
    ):
        assert refusal(lambda s=sent: listeners[0].Publish(s)) == (status, reason, False)


def test_a_stream_takes_records_for_now_and_for_later(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic = ottla_cluster.topic()
    sent = [
        pb.StreamPublishRequest(publish=request(topic, f"{number}", delay_ms=DELAY_MS * (number % 2)))
        for number in range(100)
    ]
    answers = [places(each.published) for each in listeners[1].StreamPublish(iter(sent))]
    assert [offset < 0 for ((_, offset),) in answers] == [False, True] * 50
    found = [int(each.value or b"") for each in ottla_cluster.read(topic, 100)]
    # The first delayed records may be due before the last ones are sent.
    assert sorted(found, key=lambda number: number % 2) == [*range(0, 100, 2), *range(1, 100, 2)]


@pytest.mark.level("nightly")
def test_the_pages_program_does_what_it_says(
    ottla_cluster: Cluster, listeners: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    topic = ottla_cluster.topic()
    monkeypatch.setattr(sys, "argv", ["program.py", "", topic])
    exec(example("grpc/delayed"), {"client": listeners[0], "pb": pb, "sys": sys, "uuid": uuid})
    found = [each.value for each in ottla_cluster.read(topic, 2)]
    assert found == [b"your table is ready", b"how was it?"]


@pytest.mark.level("nightly")
@pytest.mark.ottla(fresh=True)
def test_delayed_records_arrive_once_when_their_coordinator_dies(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    """The node that stores the records is killed while they are published, and its successor while they are due."""
    topic = ottla_cluster.topic(configs=STAMPED)
    publish_with_retries(listeners, 0, request(topic, "warm", delay_ms=1))
    ottla_cluster.read(topic, 1)
    keeper = partition_for(str(DelayTarget(topic, 0)), 12)
    due_ms = now_ms() + 5 * DELAY_MS
    numbers = itertools.count()

    def work(worker: int) -> None:
        for _ in range(REQUESTS // WORKERS):
            number = next(numbers)
            # One record is due every 10 ms, so some are being delivered whenever the node dies.
            sent = request(topic, f"{number}", name=str(uuid.uuid4()), deliver_at=at(due_ms + 10 * number))
            publish_with_retries(listeners, worker, sent)

    with ThreadPoolExecutor(WORKERS) as threads:
        working = [threads.submit(work, worker) for worker in range(WORKERS)]
        with ottla_cluster.kill_leader(DELAYS_TOPIC, keeper):
            for each in working:
                each.result()
    ottla_cluster.wait_until(lambda: ottla_cluster.in_sync(DELAYS_TOPIC))
    ottla_cluster.wait_until(lambda: len(ottla_cluster.read(topic)) > REQUESTS // 3)
    with ottla_cluster.kill_leader(DELAYS_TOPIC, keeper):
        found = ottla_cluster.read(topic, REQUESTS + 1)
    publish_with_retries(listeners, 0, request(topic, "the end", delay_ms=DELAY_MS))
    ottla_cluster.wait_until(lambda: ottla_cluster.read(topic)[-1].value == b"the end")
    assert len(ottla_cluster.read(topic)) == REQUESTS + 2
    for record in found[1:]:
        assert record.timestamp_ms >= due_ms + 10 * int(record.value or b"")
    assert len({each.value for each in found}) == REQUESTS + 1
