"""Pull and Acknowledge work for any client on any node."""

from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue
from typing import Any

import grpc
import pytest

from ottla.cluster.listeners.grpc.handlers.messaging.pull import WAIT_MS_MAX
from ottla.retries import topic_names
from ottla.test_cluster.cluster import Cluster
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.support.pulling import publish, pull, texts
from tests.support.timeouts import LIMIT_S

SHORT_MS = 300
WORKERS = 1300


def test_any_node_serves_pulls_and_acks(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic, group = ottla_cluster.topic(partitions=3), ottla_cluster.group()
    publish(listeners[0], topic, "abcdefghij")
    seen: list[str] = []
    for number in range(100):
        records = pull(listeners[number % 3], group, topic, max_records=3)
        seen += texts(records)
        settled = pb.AcknowledgeRequest(group=group, ack=[each.ack_id for each in records])
        assert not listeners[(number + 1) % 3].Acknowledge(settled).ack_lost
        if len(seen) >= 10:
            break
    assert sorted(seen) == [str(each) for each in range(10)]
    assert ottla_cluster.lag(group) == 0
    assert not pull(listeners[0], group, max_wait_ms=SHORT_MS)


def test_an_abandoned_pull_gets_no_records(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    """Whichever node the abandoned call waited at, the next Pull gets the record at once, as a first delivery."""
    topic, group = ottla_cluster.topic(partitions=1), ottla_cluster.group()
    pull(listeners[0], group, topic, max_wait_ms=SHORT_MS)
    for listener in listeners:
        waiting = listener.Pull.future(pb.PullRequest(group=group, max_wait_ms=20_000))
        with pytest.raises(grpc.FutureTimeoutError):
            waiting.result(SHORT_MS / 1000)
        waiting.cancel()
        # The node where the call waited forwards the cancellation before this call.
        assert not pull(listener, group, max_wait_ms=SHORT_MS)
        publish(listeners[0], topic, "a")
        (record,) = pull(listeners[0], group)
        assert record.delivery == 1
        listeners[0].Acknowledge(pb.AcknowledgeRequest(group=group, ack=[record.ack_id]))


def test_a_record_that_one_client_does_not_take_waits_for_another_and_holds_up_nobody(
    ottla_cluster: Cluster, listeners: list[Any]
) -> None:
    topic, group = ottla_cluster.topic(partitions=1), ottla_cluster.group()
    records = [log_pb2.Record(key_text="a", value_text="x" * 20_000)]
    records += [log_pb2.Record(key_text=key, value_text=key) for key in "bc"]
    listeners[0].Publish(pb.PublishRequest(topic=topic, records=records))
    # A new group may need a moment, so the first call waits for as long as it takes.
    others = pull(listeners[0], group, topic, max_records=3, max_response_bytes=10_000)
    small = {"max_response_bytes": 10_000, "max_wait_ms": SHORT_MS}
    assert texts(others) == ["b", "c"]
    listeners[1].Acknowledge(pb.AcknowledgeRequest(group=group, ack=[each.ack_id for each in others]))
    with pytest.raises(grpc.RpcError) as error:
        pull(listeners[1], group, **small)
    assert error.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
    assert f"offset 0 of {topic}-0" in str(error.value.details())
    (large,) = pull(listeners[2], group)
    assert (len(large.record.value_text), large.delivery) == (20_000, 1)
    listeners[0].Acknowledge(pb.AcknowledgeRequest(group=group, ack=[large.ack_id]))
    assert not pull(listeners[1], group, **small)


def test_pulled_records_can_be_extended_nacked_or_rejected(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic, group = ottla_cluster.topic(partitions=1), ottla_cluster.group()
    publish(listeners[0], topic, "abc")
    a, b, c = pull(listeners[0], group, topic, max_records=3)
    listeners[1].Acknowledge(
        pb.AcknowledgeRequest(
            group=group, extend=[a.ack_id], nack=[pb.Nack(ack_id=b.ack_id), pb.Nack(ack_id=c.ack_id, reject=True)]
        )
    )
    assert texts(pull(listeners[2], group)) == ["1"]
    (dead_letter,) = ottla_cluster.read(topic_names.dead_letters(group), 1)
    assert dead_letter.value == b"2"


def test_many_polls_share_the_records(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic, group = ottla_cluster.topic(partitions=2), ottla_cluster.group()
    pull(listeners[0], group, topic, max_wait_ms=SHORT_MS)
    with ThreadPoolExecutor(20) as pool:
        polls = [pool.submit(pull, listeners[each % 3], group, max_records=1) for each in range(20)]
        publish(listeners[0], topic, [f"key {each}" for each in range(20)])
        found = [text for poll in polls for text in texts(poll.result(LIMIT_S))]
    assert sorted(found, key=int) == [str(each) for each in range(20)]


@pytest.mark.level("nightly")
def test_more_than_a_thousand_polls_can_wait(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic, group = ottla_cluster.topic(), ottla_cluster.group()
    request = pb.PullRequest(group=group, topics=[topic], max_records=1, max_wait_ms=WAIT_MS_MAX, text=True)
    ended: SimpleQueue[Any] = SimpleQueue()
    for _ in range(WORKERS):
        listeners[0].Pull.future(request, timeout=LIMIT_S).add_done_callback(ended.put)
    assert not pull(listeners[0], group, topic, max_wait_ms=SHORT_MS)
    publish(listeners[0], topic, [f"key {each}" for each in range(WORKERS)])
    served = [ended.get(timeout=LIMIT_S) for _ in range(WORKERS)]
    assert all(len(poll.result().records) == 1 for poll in served)


@pytest.mark.parametrize(
    ("wanted", "code"),
    [
        ({}, grpc.StatusCode.INVALID_ARGUMENT),
        ({"topics": ["nowhere"]}, grpc.StatusCode.NOT_FOUND),
        ({"topics": ["t"], "max_records": -1}, grpc.StatusCode.INVALID_ARGUMENT),
        ({"topics": ["t"], "max_wait_ms": 100_000}, grpc.StatusCode.INVALID_ARGUMENT),
    ],
)
def test_the_error_for_bad_input_names_the_cause(
    ottla_cluster: Cluster, listeners: list[Any], wanted: dict[str, Any], code: grpc.StatusCode
) -> None:
    topic = ottla_cluster.topic()
    if wanted.get("topics") == ["t"]:
        wanted = wanted | {"topics": [topic]}
    with pytest.raises(grpc.RpcError) as error:
        listeners[0].Pull(pb.PullRequest(group=ottla_cluster.group(), **wanted))
    assert error.value.code() is code
