"""A record that a topic accepts also fits its consumers and dead letters."""

import random
import time
from typing import Any

import grpc
import pytest
from confluent_kafka import Producer

import ottla
from ottla.errors import ErrorCode
from ottla.retries import topic_names
from ottla.storage.log_config import MAX_BATCH_BYTES, MAX_MESSAGE_BYTES
from ottla.test_cluster.cluster import Cluster
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from ottla.v1 import messaging_pb2_grpc as rpc
from tests.integration.messaging.grpc_consumer import Stream
from tests.support.timeouts import LIMIT_S

OVERHEAD_BYTES = 200
"""The overhead of a batch with one record."""


def opened(listener: Any, group: str, topic: str) -> Stream:
    """Return a stream that has received records. Three nodes in one process may lose their leases while they copy 16
    MB. The stream then ends with UNAVAILABLE, and the client must reopen it.
    """
    while True:
        stream = Stream(listener, group, [topic], max_response_bytes=2 * MAX_BATCH_BYTES)
        while not stream.records and not stream.has_ended:
            time.sleep(0.01)
        if stream.records:
            return stream
        assert stream.ended is not None
        assert stream.ended.code() is grpc.StatusCode.UNAVAILABLE


# With its copies on three in-memory disks, `make test-rest` would not fit into 2 GB.
@pytest.mark.level("nightly")
def test_the_largest_record_is_delivered_and_can_be_given_up(ottla_cluster: Cluster) -> None:
    limit = str(MAX_MESSAGE_BYTES)
    topic = ottla_cluster.topic(partitions=1, configs={"max.message.bytes": limit})
    group = ottla_cluster.group()
    options = [("grpc.max_receive_message_length", -1), ("grpc.use_local_subchannel_pool", 1)]
    with grpc.insecure_channel(ottla_cluster.grpc.split(",")[0], options) as channel:
        listener: Any = rpc.MessagingServiceStub(channel)
        value = bytes(MAX_MESSAGE_BYTES - OVERHEAD_BYTES)
        listener.Publish(pb.PublishRequest(topic=topic, records=[log_pb2.Record(value=value)]))
        dead_letters = topic_names.dead_letters(group)
        with ottla.sync.Admin(ottla_cluster.grpc) as admin:
            while dead_letters not in {each.name for each in admin.topics()}:
                stream = opened(listener, group, topic)
                stream.say(nack=[pb.Nack(ack_id=stream.records[0].ack_id, reject=True)])
                while not stream.has_ended and dead_letters not in {each.name for each in admin.topics()}:
                    time.sleep(0.05)
        (dead_letter,) = ottla_cluster.read(dead_letters, 1)
        assert dead_letter.value == value
        stream.cancel()


def test_a_limit_above_the_maximum_is_lowered_and_a_longer_batch_is_refused(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic(partitions=1, configs={"max.message.bytes": 2 * MAX_MESSAGE_BYTES})
    value = random.Random(0).randbytes(MAX_MESSAGE_BYTES + 1)
    explanation = f"no topic accepts more than {MAX_MESSAGE_BYTES} bytes"
    with grpc.insecure_channel(ottla_cluster.grpc.split(",")[0]) as channel:
        listener: Any = rpc.MessagingServiceStub(channel)
        with pytest.raises(grpc.RpcError, match=explanation):
            listener.Publish(pb.PublishRequest(topic=topic, records=[log_pb2.Record(value=value)]))
    errors = []
    producer = Producer(ottla_cluster.librdkafka | {"message.max.bytes": 2 * MAX_MESSAGE_BYTES})
    producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error and error.code()))
    producer.flush(LIMIT_S)
    assert errors == [ErrorCode.MESSAGE_TOO_LARGE]
