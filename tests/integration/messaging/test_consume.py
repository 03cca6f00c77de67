"""MessagingService.Consume at a real cluster: records that are acknowledged one by one, in the order of their keys."""

import asyncio
import time
from collections import Counter
from typing import Any

import grpc
import pytest
from google.rpc.error_details_pb2 import ErrorInfo
from grpc_status import rpc_status

import ottla
from ottla.retries import topic_names
from ottla.test_cluster.cluster import Cluster
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from ottla.v1 import messaging_pb2_grpc as rpc
from tests.integration.messaging.grpc_consumer import Stream


def publish(listener: Any, topic: str, key: str, *texts: str) -> None:
    """Records of one key."""
    records = [log_pb2.Record(key_text=key, value_text=text) for text in texts]
    listener.Publish(pb.PublishRequest(topic=topic, records=records))


def test_each_record_comes_once_and_is_acknowledged(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic, group = ottla_cluster.topic(partitions=3), ottla_cluster.group()
    for number in range(30):
        publish(listeners[number % 3], topic, f"key {number % 5}", str(number))
    stream = Stream(listeners[0], group, [topic], show_assignments=True)
    for count in range(1, 31):
        stream.ack([stream.take(count)[-1]])
    stream.until(lambda: len(stream.acked) == 30)
    assert sorted(map(int, stream.texts)) == list(range(30))
    assert stream.assigned == [(topic, 0), (topic, 1), (topic, 2)]
    assert {each.delivery for each in stream.records} == {1}
    assert ottla_cluster.lag(group) == 0
    stream.cancel()


@pytest.mark.parametrize("order", [pb.DELIVERY_ORDER_UNSPECIFIED, pb.DELIVERY_ORDER_BY_KEY])
def test_a_record_waits_for_the_previous_one_of_its_key(
    ottla_cluster: Cluster, listeners: list[Any], order: pb.DeliveryOrder.ValueType
) -> None:
    topic = ottla_cluster.topic(partitions=1)
    publish(listeners[0], topic, "a", "a1", "a2")
    publish(listeners[0], topic, "b", "b1")
    stream = Stream(listeners[1], ottla_cluster.group(), [topic], order=order)
    a1, b1 = stream.take(2)
    assert stream.texts == ["a1", "b1"]
    stream.ack([b1])
    stream.until(lambda: stream.acked == [b1.ack_id])
    assert stream.texts == ["a1", "b1"]
    stream.ack([a1])
    assert stream.take(3)[2].record.value_text == "a2"
    stream.cancel()


def test_a_nack_holds_back_its_key_alone(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic = ottla_cluster.topic(partitions=1)
    publish(listeners[0], topic, "a", "a1", "a2")
    publish(listeners[0], topic, "b", "b1", "b2")
    stream = Stream(listeners[0], ottla_cluster.group(), [topic])
    a1, b1 = stream.take(2)
    stream.say(nack=[pb.Nack(ack_id=a1.ack_id, delay_ms=600_000)])
    began_s = time.monotonic()
    stream.say(nack=[pb.Nack(ack_id=b1.ack_id, delay_ms=400)])
    again = stream.take(3)[2]
    assert time.monotonic() - began_s >= 0.4
    assert again.delivery == 2
    stream.ack([again])
    stream.take(4)
    assert stream.texts == ["a1", "b1", "b1", "b2"]
    stream.cancel()


@pytest.mark.level("nightly")
def test_a_record_waits_in_the_retry_log_while_its_consumers_change(
    ottla_cluster: Cluster, listeners: list[Any]
) -> None:
    topic, group = ottla_cluster.topic(partitions=1), ottla_cluster.group()
    publish(listeners[0], topic, "a", "a1", "a2")
    first = Stream(listeners[0], group, [topic])
    (a1,) = first.take(1)
    # The delay is longer than a record stays in memory.
    first.say(nack=[pb.Nack(ack_id=a1.ack_id, delay_ms=6000)])
    retry_log_topic = topic_names.retry_log(group, topic)
    ottla_cluster.wait_until(lambda: len(ottla_cluster.read(retry_log_topic, 3)) == 3)
    first.cancel()
    second = Stream(listeners[1], group, [topic])
    second.ack(second.take(1))
    second.ack([second.take(2)[1]])
    second.until(lambda: len(second.acked) == 2)
    assert second.texts == ["a1", "a2"]
    second.cancel()


def test_a_rejected_record_becomes_a_dead_letter(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic, group = ottla_cluster.topic(partitions=1), ottla_cluster.group()
    publish(listeners[0], topic, "a", "bad", "good")
    stream = Stream(listeners[0], group, [topic])
    (bad,) = stream.take(1)
    stream.say(nack=[pb.Nack(ack_id=bad.ack_id, reject=True)])
    assert stream.take(2)[1].record.value_text == "good"
    (dead_letter,) = ottla_cluster.read(topic_names.dead_letters(group), 1)
    assert dead_letter.value == b"bad"
    stream.cancel()


def test_a_record_is_given_up_after_max_deliveries(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic, group = ottla_cluster.topic(partitions=1), ottla_cluster.group()
    publish(listeners[0], topic, "a", "bad", "good")
    stream = Stream(listeners[0], group, [topic], max_deliveries=3)
    for count in (1, 2, 3):
        record = stream.take(count)[-1]
        assert (record.record.value_text, record.delivery) == ("bad", count)
        stream.say(nack=[pb.Nack(ack_id=record.ack_id)])
    assert stream.take(4)[3].record.value_text == "good"
    assert len(ottla_cluster.read(topic_names.dead_letters(group), 1)) == 1
    stream.cancel()


def test_records_of_a_dead_client_are_redelivered_at_once(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic, group = ottla_cluster.topic(partitions=2), ottla_cluster.group()
    one = Stream(listeners[0], group, [topic], show_assignments=True)
    other = Stream(listeners[1], group, [topic], show_assignments=True)
    one.until(lambda: len(one.assigned) == len(other.assigned) == 1)
    assert {*one.assigned, *other.assigned} == {(topic, 0), (topic, 1)}
    for number in range(20):
        publish(listeners[2], topic, f"key {number}", str(number))
    one.until(lambda: len(one.records) + len(other.records) == 20)
    done = one.records[:1]
    one.ack(done)
    one.until(lambda: one.acked)
    one.cancel()
    other.until(lambda: len(other.records) == 19)
    assert sorted(map(int, [*other.texts, done[0].record.value_text])) == list(range(20))
    other.cancel()


def test_acks_of_another_stream_are_lost(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic, group = ottla_cluster.topic(partitions=1), ottla_cluster.group()
    publish(listeners[0], topic, "a", "a1")
    first = Stream(listeners[0], group, [topic])
    old = first.take(1)
    first.cancel()
    second = Stream(listeners[0], group, [topic])
    second.take(1)
    second.ack(old)
    second.until(lambda: second.lost == [old[0].ack_id])
    second.cancel()


def test_to_acknowledge_twice_is_no_error(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic = ottla_cluster.topic(partitions=1)
    publish(listeners[0], topic, "a", "a1")
    stream = Stream(listeners[0], ottla_cluster.group(), [topic])
    records = stream.take(1)
    stream.ack(records)
    stream.until(lambda: len(stream.acked) == 1)
    stream.ack(records)
    stream.until(lambda: len(stream.acked) == 2)
    assert not stream.lost
    stream.cancel()


def test_one_ack_for_all_of_a_partition(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic, group = ottla_cluster.topic(partitions=1), ottla_cluster.group()
    publish(listeners[0], topic, "a", *map(str, range(50)))
    stream = Stream(listeners[0], group, [topic], order=pb.DELIVERY_ORDER_PIPELINED)
    records = stream.take(50)
    assert stream.texts == [str(each) for each in range(50)]
    stream.say(ack_through=[records[39].ack_id])
    stream.until(lambda: len(stream.acked) >= 40)
    assert sorted(stream.acked) == sorted(each.ack_id for each in records[:40])
    assert ottla_cluster.lag(group) == 10
    stream.cancel()


def test_outstanding_records_stay_within_the_limit(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic = ottla_cluster.topic(partitions=2)
    for number in range(20):
        publish(listeners[0], topic, f"key {number}", str(number))
    stream = Stream(listeners[0], ottla_cluster.group(), [topic], max_outstanding_records=3)
    for count in range(3, 20):
        records = stream.take(count)
        assert len(stream.records) == count
        stream.ack([records[count - 3]])
    stream.cancel()


def test_a_drained_stream_ends_well(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic, group = ottla_cluster.topic(partitions=1), ottla_cluster.group()
    publish(listeners[0], topic, "a", "a1", "a2")
    stream = Stream(listeners[0], group, [topic])
    records = stream.take(1)
    stream.say(drain=True)
    stream.ack(records)
    assert stream.end() is None
    assert stream.acked == [records[0].ack_id]
    assert stream.texts == ["a1"]


def test_new_partitions_are_read_soon(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    """Unless the coordinator prompts them, the members of a group send nothing for over 15 minutes."""
    topic, group = ottla_cluster.topic(partitions=1), ottla_cluster.group()
    publish(listeners[0], topic, "a", "before")
    stream = Stream(listeners[0], group, [topic])
    stream.ack(stream.take(1))
    with ottla.sync.Admin(ottla_cluster.grpc) as admin:
        admin.create_partitions(topic, 2, move_keys=True)
    record = log_pb2.Record(value_text="after")
    listeners[0].Publish(pb.PublishRequest(topic=topic, partition=1, records=[record]))
    assert stream.take(2)[1].record.value_text == "after"
    stream.cancel()


def test_a_half_closed_stream_still_receives_records(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    """grpcurl does this: it half-closes the stream after its last message."""
    topic, group = ottla_cluster.topic(partitions=1), ottla_cluster.group()
    publish(listeners[0], topic, "a", "a1")
    stream = Stream(listeners[0], group, [topic])
    stream.half_close()
    assert stream.end() is None
    assert stream.texts == ["a1"]


def test_a_half_close_releases_unacknowledged_records(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic, group = ottla_cluster.topic(partitions=1), ottla_cluster.group()
    publish(listeners[0], topic, "a", "a1")
    publish(listeners[0], topic, "b", "b1")
    stream = Stream(listeners[0], group, [topic])
    done, _ = stream.take(2)
    stream.ack([done])
    stream.half_close()
    assert stream.end() is None
    assert stream.acked == [done.ack_id]
    assert not stream.leaving
    after = Stream(listeners[1], group, [topic])
    assert after.take(1)[0].record.value_text == "b1"
    after.cancel()


def refused(stream: Stream) -> tuple[grpc.StatusCode, str, str]:
    """Return the status code, reason and message of the stream's error."""
    error = stream.end()
    assert error is not None
    status = rpc_status.from_call(error)
    info = ErrorInfo()
    assert status is not None, error
    for detail in status.details:
        detail.Unpack(info)
    return error.code(), info.reason, status.message


def test_the_error_for_bad_input_names_the_cause(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    listener, group = listeners[0], ottla_cluster.group()
    topic = ottla_cluster.topic(partitions=1)
    invalid, not_found = grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.NOT_FOUND
    assert refused(Stream(listener, group, ["nowhere"]))[0] is not_found
    assert refused(Stream(listener, group, topic_pattern="nowhere.*"))[0] is not_found
    assert refused(Stream(listener, group, topic_pattern="("))[0] is invalid
    assert refused(Stream(listener, "", [topic]))[0] is invalid
    assert refused(Stream(listener, group))[0] is invalid
    assert refused(Stream(listener, group, [topic], max_outstanding_records=-1))[0] is invalid
    for max_processing_ms in (-1, 999, 86_400_001):
        assert refused(Stream(listener, group, [topic], max_processing_ms=max_processing_ms))[0] is invalid
    for keepalive_ms in (-1, 999, 10_001):
        assert refused(Stream(listener, group, [topic], keepalive_ms=keepalive_ms))[0] is invalid
    with pytest.raises(grpc.RpcError) as error:
        list(listener.Consume(iter([pb.ConsumeRequest(ack=["1"])])))
    assert error.value.code() is invalid
    with pytest.raises(grpc.RpcError) as error:
        list(listener.Consume(iter([])))
    assert error.value.code() is invalid
    for said in (
        {"subscribe": pb.Subscription(group=group, topics=[topic])},
        {"ack": ["no such thing"]},
        {"nack": [pb.Nack(ack_id="x-1.0.1", delay_ms=-1)]},
    ):
        stream = Stream(listener, group, [topic])
        stream.say(**said)
        assert refused(stream)[0] is invalid, said


def test_a_record_that_the_client_does_not_take_ends_the_call(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    topic = ottla_cluster.topic(partitions=1)
    publish(listeners[0], topic, "a", "x" * 20_000)
    stream = Stream(listeners[0], ottla_cluster.group(), [topic], max_response_bytes=10_000)
    code, _, message = refused(stream)
    assert code is grpc.StatusCode.RESOURCE_EXHAUSTED
    assert f"offset 0 of {topic}-0" in message
    assert "max_response_bytes" in message


def test_a_record_that_the_client_does_not_take_becomes_a_dead_letter_and_others_go_on(
    ottla_cluster: Cluster, listeners: list[Any]
) -> None:
    topic, group = ottla_cluster.topic(partitions=1), ottla_cluster.group()
    for key, text in (("a", "1"), ("b", "x" * 20_000), ("b", "2"), ("c", "3")):
        publish(listeners[0], topic, key, text)
    stream = Stream(listeners[0], group, [topic], max_response_bytes=10_000, max_deliveries=2)
    stream.ack(stream.take(2))
    assert stream.texts == ["1", "3"]
    stream.ack([stream.take(3)[2]])
    stream.until(lambda: len(stream.acked) == 3)
    assert stream.texts == ["1", "3", "2"]
    (dead_letter,) = ottla_cluster.read(topic_names.dead_letters(group), 1)
    assert b"max_response_bytes" in (dict(dead_letter.headers)["kafka_dlt-exception-message"] or b"")
    assert dict(dead_letter.headers)["kafka_dlt-attempts"] == b"2"
    stream.cancel()


@pytest.mark.level("nightly")
def test_a_record_that_ends_each_stream_is_given_up_and_its_neighbours_are_not(ottla_cluster: Cluster) -> None:
    """The client's real size limit is lower than it declared. gRPC ends the call without telling the node why."""
    topic, group = ottla_cluster.topic(partitions=2), ottla_cluster.group()
    options = [("grpc.max_receive_message_length", 100_000), ("grpc.use_local_subchannel_pool", 1)]
    seen: Counter[str] = Counter()
    with grpc.insecure_channel(ottla_cluster.grpc.split(",")[0], options) as channel:
        listener = rpc.MessagingServiceStub(channel)
        for number in range(20):
            publish(listener, topic, f"key {number}", "x" * 200_000 if number == 5 else str(number))
        streams = 0
        while len(seen) < 19:
            stream = Stream(listener, group, [topic], max_deliveries=3)
            streams += 1
            done = 0
            while not stream.has_ended and len(seen) < 19:
                records = stream.records[done:]
                done += len(records)
                seen.update(each.record.value_text for each in records)
                # Ack few at first, so most are in flight when the stream ends. A last delivery waits until none is.
                stream.ack(each for each in records if each.delivery > 1 or streams > 2)
                time.sleep(0.002)
            stream.cancel()
        dead_letters = ottla_cluster.read(topic_names.dead_letters(group), 1)
        assert [dead_letter.value for dead_letter in dead_letters] == [b"x" * 200_000]
    assert max(seen.values()) <= 3


@pytest.mark.level("nightly")
def test_apps_and_streams_share_a_group(ottla_cluster: Cluster, listeners: list[Any]) -> None:
    """An app gets a stream's pending retries, in order per key."""
    topic, group = ottla_cluster.topic(partitions=1), ottla_cluster.group()
    publish(listeners[0], topic, "a", "a1", "a2")
    stream = Stream(listeners[0], group, [topic])
    (a1,) = stream.take(1)
    stream.say(nack=[pb.Nack(ack_id=a1.ack_id, delay_ms=6000)])
    ottla_cluster.wait_until(lambda: len(ottla_cluster.read(topic_names.retry_log(group, topic), 3)) == 3)
    stream.cancel()
    handled: list[bytes] = []
    app = ottla.App(group, bootstrap=ottla_cluster.grpc)

    @app.listen(topic)
    async def handle(payload: bytes) -> None:
        handled.append(payload)

    async def run() -> None:
        async with app:
            await ottla_cluster.until(lambda: len(handled) == 2)

    asyncio.run(run())
    assert handled == [b"a1", b"a2"]
