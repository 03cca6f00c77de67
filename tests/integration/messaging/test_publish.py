"""MessagingService on a real cluster: any node accepts a record, and a resent one is stored once."""

import itertools
import threading
import uuid
from collections import defaultdict
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import pytest

from ottla.client.records import ConsumerRecord
from ottla.cluster.listeners.grpc.handlers.messaging import publish as grpc_publish
from ottla.cluster.peers.network import FRAME_BYTES_MAX
from ottla.records.key_partition import partition_for_key
from ottla.test_cluster.cluster import Cluster
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.support.publishing import AGAIN, places, publish_with_retries, refusal, request
from tests.support.timeouts import LIMIT_S

REQUESTS = 1000
WORKERS = 10


def test_each_node_takes_each_record(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic = ottla_cluster.topic(partitions=3)
    for number, listener in enumerate(listeners):
        for key in "abcdef":
            [(partition, _)] = places(listener.Publish(request(topic, f"{number}", key=key)))
            assert partition == partition_for_key(key.encode(), 3)
        mixed = [log_pb2.Record(key_text=key, value=b"mixed") for key in "abcdef"]
        answer = listener.Publish(pb.PublishRequest(topic=topic, records=mixed))
        assert [each.partition for each in answer.records] == [partition_for_key(key.encode(), 3) for key in "abcdef"]
        [(partition, _)] = places(listener.Publish(request(topic, "given", partition=2)))
        assert partition == 2
    found = ottla_cluster.read(topic, 39)
    for key in "abcdef":
        of_key = [each.value for each in found if each.key == key.encode()]
        assert of_key == [b"0", b"mixed", b"1", b"mixed", b"2", b"mixed"]


def test_a_repeated_request_gets_its_original_offsets(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    """This holds at every node, even after the original leader has died. Request ids are scoped to a topic."""
    topic, other = ottla_cluster.topic(), ottla_cluster.topic()
    listeners[0].Publish(request(topic, "before"))
    sent = request(topic, "one", "two", name=str(uuid.uuid4()))
    first = listeners[1].Publish(sent)
    assert places(first) == [(0, 1), (0, 2)]
    assert all(listener.Publish(sent) == first for listener in listeners)
    with ottla_cluster.kill_leader(topic):
        assert publish_with_retries(listeners, 0, sent) == first
        listeners_left = publish_with_retries(listeners, 1, request(topic, "after"))
        assert places(listeners_left) == [(0, 3)]
    sent.topic = other
    assert places(publish_with_retries(listeners, 2, sent)) == [(0, 0), (0, 1)]
    assert len(ottla_cluster.read(topic, 4)) == 4


def test_a_repeat_waits_for_the_same_commit(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    """While the followers are slow, a repeat is neither appended again nor answered before they have the record."""
    topic = ottla_cluster.topic()
    leader = ottla_cluster.leader_of(topic)
    sent = request(topic, "one", name="again and again")
    with ottla_cluster.slow(leader, 200), ThreadPoolExecutor(9) as threads:
        answers = list(threads.map(lambda listener: publish_with_retries(listeners, listener, sent), range(9)))
    assert {tuple(places(answer)) for answer in answers} == {((0, 0),)}
    assert places(publish_with_retries(listeners, 0, request(topic, "two"))) == [(0, 1)]


@pytest.mark.level("nightly")
def test_a_thousand_requests_are_stored_once_when_nodes_die(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic = ottla_cluster.topic(partitions=3)
    done = itertools.count()
    half, all_done = threading.Event(), threading.Event()

    def work(worker: int) -> None:
        for number in range(REQUESTS // WORKERS):
            sent = request(topic, f"{number}", key=f"{worker}", name=str(uuid.uuid4()))
            publish_with_retries(listeners, worker + number, sent)
            if next(done) == REQUESTS // 2:
                half.set()

    def harm() -> None:
        while not all_done.is_set():
            for partition in range(3):
                with ottla_cluster.kill_leader(topic, partition):
                    half.wait(0.3)

    with ThreadPoolExecutor(WORKERS + 1) as threads:
        harming = threads.submit(harm)
        try:
            list(threads.map(work, range(WORKERS)))
        finally:
            all_done.set()
        harming.result()
    _in_order(ottla_cluster.read(topic, REQUESTS), REQUESTS // WORKERS)


def _in_order(found: Sequence[ConsumerRecord], each: int) -> None:
    by_key = defaultdict(list)
    for record in found:
        by_key[record.key].append(int(record.value or b""))
    assert all(numbers == list(range(each)) for numbers in by_key.values()), by_key


@pytest.mark.level("nightly")
def test_a_stream_is_answered_in_order_and_goes_on_over_a_failover(
    ottla_cluster: Cluster, listeners: list[Any]
) -> None:
    """Unanswered requests are resent on another stream and stored once."""
    topic = ottla_cluster.topic(partitions=3)
    sent = [
        request(topic, f"{number // 10}", key=f"{number % 10}", name=str(uuid.uuid4())) for number in range(REQUESTS)
    ]
    answered: list[pb.PublishResponse] = []
    leaders = {ottla_cluster.leader_of(topic, partition) for partition in range(3)}
    victim = min(leaders)
    listener = itertools.count(victim - 1)
    killed = False
    while len(answered) < REQUESTS:
        left = iter([pb.StreamPublishRequest(publish=each) for each in sent[len(answered) :]])
        try:
            for answer in listeners[next(listener) % len(listeners)].StreamPublish(left, timeout=LIMIT_S):
                answered.append(answer.published)
                if len(answered) > REQUESTS // 4 and not killed:
                    killed = True
                    with ottla_cluster.kill(victim):
                        pass
        except grpc.RpcError as error:
            if error.code() not in AGAIN:
                raise
    for wanted, found in zip(sent, answered, strict=True):
        key = wanted.records[0].key_text.encode()
        assert found.records[0].partition == partition_for_key(key, 3)
    _in_order(ottla_cluster.read(topic, REQUESTS), REQUESTS // 10)


def test_an_empty_message_on_a_stream_is_answered_by_an_empty_one(listeners: list[Any]) -> None:
    [answer] = listeners[0].StreamPublish(iter([pb.StreamPublishRequest()]), timeout=LIMIT_S)
    assert not answer.HasField("published")


def test_a_refusal_ends_a_stream_when_all_before_it_is_answered(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic = ottla_cluster.topic()
    sent = [request(topic, "one"), request(topic, "two"), request(topic), request(topic, "three")]
    answers = listeners[0].StreamPublish(iter([pb.StreamPublishRequest(publish=each) for each in sent]))
    assert places(next(answers).published) == [(0, 0)]
    assert places(next(answers).published) == [(0, 1)]
    assert refusal(lambda: next(answers)) == (grpc.StatusCode.INVALID_ARGUMENT, "INVALID_REQUEST", False)


def test_a_permanent_error_states_its_reason(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic = ottla_cluster.topic(configs={"max.message.bytes": "1000"})
    twice = log_pb2.Record(key=b"a", key_text="a")
    listeners[0].Publish(request(topic, "one", name="used"))
    invalid, missing = grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.NOT_FOUND
    for sent, status, reason in (
        (request("", "x"), invalid, "INVALID_REQUEST"),
        (request(topic), invalid, "INVALID_REQUEST"),
        (request(topic, "x", name="long" * 100), invalid, "INVALID_REQUEST"),
        (pb.PublishRequest(topic=topic, records=[twice]), invalid, "INVALID_REQUEST"),
        (request("nowhere", "x"), missing, "UNKNOWN_TOPIC_OR_PARTITION"),
        (request(topic, "x", partition=1), missing, "UNKNOWN_TOPIC_OR_PARTITION"),
        (request("__consumer_offsets", "x"), invalid, "INVALID_TOPIC_EXCEPTION"),
        (request(topic, "x" * 2000), invalid, "MESSAGE_TOO_LARGE"),
        (request(topic, "one", "two", name="used"), invalid, "INVALID_RECORD"),
        (request(topic, "two", name="used"), invalid, "INVALID_RECORD"),
    ):
        for listener in listeners:
            assert refusal(lambda d=listener, s=sent: d.Publish(s)) == (status, reason, False)


def test_a_request_too_large_to_forward_is_rejected_at_once(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    """Regression: the request was retried until its deadline, and each attempt used its size in memory."""
    topic = ottla_cluster.topic()
    sent = request(topic, "x" * (FRAME_BYTES_MAX + 1))
    for listener in listeners:
        assert refusal(lambda d=listener: d.Publish(sent, timeout=LIMIT_S)) == (
            grpc.StatusCode.INVALID_ARGUMENT,
            "MESSAGE_TOO_LARGE",
            False,
        )


@pytest.mark.ottla(fresh=True)
def test_a_request_that_times_out_is_retriable(
    ottla_cluster: Cluster, listeners: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Too few replicas are in sync. The node answers before the deadline, because a bare timeout explains nothing."""
    topic = ottla_cluster.topic(configs={"min.insync.replicas": "3"})
    leader = ottla_cluster.leader_of(topic)
    sent = request(topic, "one", name="later")
    assert grpc_publish.DEADLINE_FRACTION < 1
    # The node gives up after a second, and a busy host has the rest of the time for the response.
    monkeypatch.setattr(grpc_publish, "DEADLINE_FRACTION", 1 / LIMIT_S)
    with ottla_cluster.kill(next(node for node in ottla_cluster.nodes if node != leader)):
        alive = listeners[ottla_cluster.nodes.index(leader)]
        assert refusal(lambda: alive.Publish(sent, timeout=LIMIT_S)) == (
            grpc.StatusCode.UNAVAILABLE,
            "LEADER_NOT_AVAILABLE",
            True,
        )
    assert places(publish_with_retries(listeners, 0, sent)) == [(0, 0)]
    assert len(ottla_cluster.read(topic, 1)) == 1


@pytest.mark.ottla(fresh=True, nodes=5)
def test_a_stopping_node_redirects_its_clients(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic = ottla_cluster.topic(configs={"min.insync.replicas": "3"})
    sent = request(topic, "one", name="one")
    publish_with_retries(listeners, 0, sent)
    with ottla_cluster.kill_leader(topic):
        leader = ottla_cluster.leader_of(topic)
        asked = next(node for node in ottla_cluster.nodes if node != leader and _serves(listeners[node - 1]))
        waiting = listeners[asked - 1].Publish.future(request(topic, "two"), timeout=LIMIT_S)
        # This call follows on the same connection, so its response shows that the node has received both.
        assert _serves(listeners[asked - 1], LIMIT_S)
        with ottla_cluster.kill(asked):
            assert refusal(waiting.result) == (grpc.StatusCode.UNAVAILABLE, "BROKER_NOT_AVAILABLE", True)


def _serves(listener: Any, timeout_s: float = 1) -> bool:
    """Whether a node answers an empty message."""
    try:
        return len(list(listener.StreamPublish(iter([pb.StreamPublishRequest()]), timeout=timeout_s))) == 1
    except grpc.RpcError:
        return False


def test_a_request_with_too_many_items_is_not_parsed(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    """32 MiB of empty records held a node for six seconds, and took 2.7 GB."""
    topic = ottla_cluster.topic()
    empty_records = pb.PublishRequest(topic=topic).SerializeToString() + b"\x12\x00" * 500_000
    in_a_stream = pb.StreamPublishRequest().SerializeToString() + b"\x0a\x00" * 500_000
    with grpc.insecure_channel(ottla_cluster.grpc.split(",")[0]) as channel:
        one: Any = channel.unary_unary("/ottla.v1.MessagingService/Publish")
        many: Any = channel.stream_stream("/ottla.v1.MessagingService/StreamPublish")
        for call in (lambda: one(empty_records), lambda: list(many(iter([in_a_stream])))):
            code, reason, _ = refusal(call)
            assert (code, reason) == (grpc.StatusCode.RESOURCE_EXHAUSTED, "RECORD_LIST_TOO_LARGE")
