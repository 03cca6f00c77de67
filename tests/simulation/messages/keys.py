"""Calls of Get and PublishAtomicConditional on simulated brokers. A failure is returned as its status and message."""

import grpc.aio

from ottla.records.key_partition import partition_for_key
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.readers import stub_of


def keys_in(partition, partitions):
    """Yield the keys that belong to a partition."""
    keys = (f"key {number}" for number in range(10**9))
    return (key for key in keys if partition_for_key(key.encode(), partitions) == partition)


async def status_or(call):
    try:
        return await call
    except grpc.aio.AioRpcError as error:
        return f"{error.code().name}: {error.details()}"


async def get(cluster, key, /, node=3, timeout=20, **fields):
    request = pb.GetRequest(**{"topic": TOPIC, "key_text": key, "text": True, **fields})
    return await status_or(stub_of(cluster, node).Get(request, timeout=timeout))


async def value_of(cluster, key, node=3, **fields):
    """Return the key's value, or None if it has no record."""
    answer = await get(cluster, key, node, **fields)
    if isinstance(answer, str):
        return answer
    return answer.record.value_text if answer.HasField("record") else None


def publish_of(topic, key, value, **fields):
    return pb.PublishRequest(topic=topic, records=[{"key_text": key, "value_text": value}], **fields)


async def put(cluster, key, value, node=3, **fields):
    await stub_of(cluster, node).Publish(publish_of(TOPIC, key, value, **fields))
