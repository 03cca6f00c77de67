"""Connects Ottla's clients to the in-memory cluster of `TestApp` instead of brokers."""

import asyncio
import time
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from random import randrange
from typing import Any, cast

import grpc.aio

from ottla.client.delayed.due import DeliveryTime
from ottla.errors import ErrorCode, OttlaError
from ottla.records.key_partition import partition_for_key
from ottla.records.record import Header
from ottla.records.stream import decode_batches
from ottla.retries.core.expiry import EXPIRES_AT, expires_at_ms
from ottla.retries.ports import NewRecord
from ottla.testing.memory_cluster import MemoryCluster
from ottla.v1 import admin_pb2, common_pb2, log_pb2, messaging_pb2

NODE = 1
"""The id of the only node."""


class NotSimulatedError(OttlaError):
    """The in-memory cluster does not have what a client needs. This is no ClientError, because clients would retry."""

    code = ErrorCode.INVALID_REQUEST


class MemoryChannels:
    """Implements BrokerChannels for the clients of this process, in all threads and event loops."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        """`loop` is the event loop of the cluster."""
        self._loop = loop
        self.cluster = MemoryCluster()
        """The present cluster. A client that was created in one test can be used in the next."""

    def open(self, address: str) -> grpc.aio.Channel:  # noqa: ARG002
        """Return a channel to the only node."""
        return cast("grpc.aio.Channel", MemoryChannel(self))

    async def answer(self, method: str, request: Any) -> Any:
        """Answer a request on the cluster's event loop. Raises NotSimulatedError."""
        service = _METHODS.get(method)
        if service is None:
            raise NotSimulatedError(
                f"the in-memory cluster of TestApp supports producers, outboxes and the creation of topics, but not "
                f"{method}: to test consumers, transactions, tables and other clients, use the fixture `ottla_cluster`"
            )

        async def serve() -> Any:
            return service(self.cluster, request)

        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(serve(), self._loop))


class MemoryChannel:
    """The part of grpc.aio.Channel that generated stubs use."""

    def __init__(self, channels: MemoryChannels) -> None:
        self._channels = channels

    def unary_unary(self, path: str, **_: Any) -> Callable[..., Coroutine[Any, Any, Any]]:
        """Return a callable for a method with one request and one response."""
        method = path.rpartition("/")[2]

        async def call(request: object, *, timeout: float | None = None) -> object:  # noqa: ARG001
            return await self._channels.answer(method, request)

        return call

    def stream_stream(self, path: str, **_: Any) -> Callable[[], MemoryStream]:
        """Return a callable for a method with a stream of requests and a stream of responses."""
        return partial(MemoryStream, self._channels, path.rpartition("/")[2])

    unary_stream = stream_stream

    async def close(self) -> None:
        """Do nothing, because there is no connection."""


class MemoryStream:
    """The part of grpc.aio's streaming calls that clients use."""

    def __init__(self, channels: MemoryChannels, method: str, only_request: object = None) -> None:
        self._only_request = only_request
        self._channels = channels
        self._method = method
        self._answers: asyncio.Queue[object] = asyncio.Queue()

    async def write(self, request: object) -> None:
        """Send one request."""
        self._answers.put_nowait(await self._channels.answer(self._method, request))

    async def read(self) -> object:
        """Return the next response."""
        if self._only_request is not None:
            return await self._channels.answer(self._method, self._only_request)
        return await self._answers.get()

    def cancel(self) -> None:
        """Do nothing, because nothing is under way."""


def _metadata(cluster: MemoryCluster, request: admin_pb2.GetMetadataRequest) -> admin_pb2.GetMetadataResponse:
    names = [name for name in request.topics if name] if request.topics else list(cluster.topics)
    return admin_pb2.GetMetadataResponse(
        controller_id=NODE,
        brokers=[admin_pb2.Broker(node_id=NODE, host="in-memory", port=1)],
        topics=[_topic(cluster, name) for name in names],
    )


def _topic(cluster: MemoryCluster, name: str) -> admin_pb2.Topic:
    """Describe a topic, which is created if it does not exist."""
    partitions = [
        admin_pb2.Partition(partition=number, leader_id=NODE, replicas=[NODE], isr=[NODE])
        for number in range(len(cluster.topics[name]))
    ]
    return admin_pb2.Topic(name=name, topic_id=cluster.ids[name], partitions=partitions)


def _create_topics(cluster: MemoryCluster, request: admin_pb2.CreateTopicsRequest) -> admin_pb2.CreateTopicsResponse:
    created = []
    for topic in request.topics:
        if topic.name in cluster.topics:
            error = _error(ErrorCode.TOPIC_ALREADY_EXISTS, f"topic {topic.name} already exists")
            created.append(admin_pb2.CreatedTopic(name=topic.name, error=error))
            continue
        count = max(1, topic.partitions, len(topic.assignments))
        if not request.validate_only:
            cluster.widen(topic.name, count)
        created.append(admin_pb2.CreatedTopic(name=topic.name, topic_id=cluster.ids[topic.name], partitions=count))
    return admin_pb2.CreateTopicsResponse(topics=created)


def _create_partitions(
    cluster: MemoryCluster, request: admin_pb2.CreatePartitionsRequest
) -> admin_pb2.CreatePartitionsResponse:
    if not request.validate_only:
        cluster.widen(request.topic, request.total_count)
    return admin_pb2.CreatePartitionsResponse()


def _list_offsets(cluster: MemoryCluster, request: log_pb2.ListOffsetsRequest) -> log_pb2.ListOffsetsResponse:
    response = log_pb2.ListOffsetsResponse()
    for query in request.queries:
        if query.spec not in (log_pb2.OFFSET_SPEC_EARLIEST, log_pb2.OFFSET_SPEC_LATEST):
            raise NotSimulatedError("the in-memory cluster of TestApp finds no offsets by time: use `ottla_cluster`")
        log = cluster.topics[query.topic][query.partition]
        offset = log.start if query.spec == log_pb2.OFFSET_SPEC_EARLIEST else log.end
        response.offsets.add(topic=query.topic, partition=query.partition, offset=offset, timestamp_ms=-1)
    return response


def _producer_id(_: MemoryCluster, __: log_pb2.InitProducerIdRequest) -> log_pb2.InitProducerIdResponse:
    return log_pb2.InitProducerIdResponse(producer_id=randrange(2**31))


def _produce(cluster: MemoryCluster, sent: log_pb2.StreamProduceRequest) -> log_pb2.StreamProduceResponse:
    produced = [_append(cluster, partition) for partition in sent.request.partitions]
    response = log_pb2.ProduceResponse(partitions=produced)
    return log_pb2.StreamProduceResponse(correlation_id=sent.correlation_id, response=response)


def _append(cluster: MemoryCluster, part: log_pb2.PartitionProduce) -> log_pb2.PartitionProduced:
    produced = log_pb2.PartitionProduced(topic=part.topic, partition=part.partition, log_append_time_ms=-1)
    if part.partition >= len(cluster.topics[part.topic]):
        # The client knows the topic from an earlier test.
        produced.error.CopyFrom(
            _error(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"{part.topic} has no partition {part.partition}")
        )
        return produced
    produced.base_offset = cluster.topics[part.topic][part.partition].end
    for _, timestamp_ms, key, value, headers in decode_batches(part.batches):
        cluster.append(part.topic, part.partition, NewRecord(key, value, _simulated(cluster, headers), timestamp_ms))
    return produced


def _publish(cluster: MemoryCluster, request: messaging_pb2.PublishRequest) -> messaging_pb2.PublishResponse:
    """Store delayed records until their time, which is simulated: a test reaches it with `advance` or `settle`."""
    due = DeliveryTime(delay_s=request.delay_ms / 1000)
    if request.HasField("deliver_at"):
        due = DeliveryTime(at_ms=request.deliver_at.ToMilliseconds())
    published = []
    for sent in request.records:
        key = sent.key if sent.HasField("key") else None
        value = sent.value if sent.HasField("value") else None
        headers = [(header.key, header.value if header.HasField("value") else None) for header in sent.headers]
        count = len(cluster.topics[request.topic])
        partition = randrange(count) if key is None else partition_for_key(key, count)
        if request.HasField("partition"):
            partition = request.partition
        record = NewRecord(key, value, _simulated(cluster, headers), sent.timestamp_ms or None)
        cluster.append_later(due, request.topic, partition, record)
        published.append(messaging_pb2.PublishedRecord(partition=partition, offset=-1))
    return messaging_pb2.PublishResponse(records=published)


def _simulated(cluster: MemoryCluster, headers: Sequence[Header]) -> Sequence[Header]:
    """Return the headers with their expiry in simulated time."""
    expiry_ms = expires_at_ms(headers)
    if expiry_ms is None:
        return headers
    simulated = b"%d" % max(0, expiry_ms - time.time_ns() // 1_000_000 + cluster.clock.now_ms())
    return [(name, simulated if name == EXPIRES_AT else value) for name, value in headers]


def _error(code: ErrorCode, message: str) -> common_pb2.Error:
    number = common_pb2.ErrorCode.ValueType(code.value)
    return common_pb2.Error(code=number, message=message, retriable=code is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)


_METHODS: dict[str, Callable[[MemoryCluster, Any], Any]] = {
    "GetMetadata": _metadata,
    "CreateTopics": _create_topics,
    "CreatePartitions": _create_partitions,
    "ListOffsets": _list_offsets,
    "InitProducerId": _producer_id,
    "StreamProduce": _produce,
    "Publish": _publish,
}
