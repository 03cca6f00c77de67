"""Clients that send delayed records to simulated brokers, and the invariants of each record.

The topic's records have the time at which a leader appended them, so its log says whether one came too early.
"""

import asyncio
import itertools
import uuid
from typing import NamedTuple

from google.protobuf.timestamp_pb2 import Timestamp

from ottla.cluster.node.broker import Broker
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.errors import OttlaError
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC
from ottla.records.stream import decode_batches
from ottla.simulator.cluster import SimCluster
from ottla.storage.disk_reads import BLOCKING
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC, call
from tests.support.callers import ANYBODY
from tests.support.listeners import publish_handler

CALL_S = 2.0
IN_ORDER = 3
"""The number of records that a client sends in a row with the same due time."""


class Promise(NamedTuple):
    """An acknowledged record, and the earliest time at which it may appear in the topic.

    group: (client, due time), if it was acknowledged before that time. A group's records must arrive in order.
    """

    value: str
    due_ms: int
    group: tuple[str, int] | None = None


class Entry(NamedTuple):
    """A record of the topic."""

    value: str
    timestamp_ms: int
    partition: int


def request(value: str, name: str, **when: object) -> pb.PublishRequest:
    """Return a request with one record, whose key is its client's name."""
    record = log_pb2.Record(key_text=value.partition("/")[0], value_text=value)
    return pb.PublishRequest(topic=TOPIC, records=[record], request_id=name, **when)


def at(wall_ms: int) -> Timestamp:
    """Convert milliseconds to the protobuf timestamp that clients send."""
    return Timestamp(seconds=wall_ms // 1000, nanos=wall_ms % 1000 * 1_000_000)


async def publish_once(broker: Broker, sent: pb.PublishRequest) -> pb.PublishResponse:
    """Publish to one node, without retries. Raises OttlaError."""
    listener = publish_handler(broker)
    return await listener.publish(ANYBODY, sent, CALL_S)


async def publish_with_retries(cluster: SimCluster, name: str, sent: pb.PublishRequest) -> pb.PublishResponse:
    """Publish to random nodes until the request is acknowledged."""
    rng = cluster.stream(f"{name} {sent.request_id}")
    while True:
        brokers = cluster.brokers()
        if brokers:
            broker = rng.choice(brokers)
            try:
                return await call(cluster, rng, broker, publish_once(broker, sent), CALL_S)
            except TimeoutError:
                pass
            except OttlaError as error:
                if not error.retriable:
                    raise AssertionError("a client was told that it is hopeless") from error
        await asyncio.sleep(rng.uniform(0.005, 0.05))


async def keep_sending(cluster: SimCluster, name: str, promises: list[Promise], stop: asyncio.Event) -> None:
    """Repeatedly send a few records with the same due time, one after the other."""
    rng = cluster.stream(f"client {name}")
    numbers = itertools.count()
    while not stop.is_set():
        delay_ms = rng.choice((1, 50, 500, 3000))
        due_ms = cluster.wall_ms() + delay_ms
        for _ in range(IN_ORDER):
            value = f"{name}/{next(numbers)}"
            # A relative delay may start again with each attempt that a node accepts.
            relative = rng.random() < 0.3
            if relative:
                due_ms = max(due_ms, cluster.wall_ms() + delay_ms)
            when = {"delay_ms": delay_ms} if relative else {"deliver_at": at(due_ms)}
            sent = request(value, str(uuid.UUID(int=rng.getrandbits(128))), **when)
            await publish_with_retries(cluster, name, sent)
            waits = not relative and cluster.wall_ms() < due_ms
            promises.append(Promise(value, due_ms, (name, due_ms) if waits else None))
        await asyncio.sleep(rng.uniform(0, 0.2))


async def create_delays_topic(cluster: SimCluster) -> None:
    """Create the delays topic with one partition, so that one node coordinates all delays."""
    topic = NewTopic(
        name=DELAYS_TOPIC,
        partitions=1,
        replication_factor=len(cluster.nodes),
        configs={"cleanup.policy": "compact", "min.insync.replicas": str(min(2, len(cluster.nodes)))},
    )
    while not all(DELAYS_TOPIC in each.image.topics_by_name for each in cluster.brokers()):
        for broker in cluster.brokers():
            try:
                await call(
                    cluster, cluster.rng, broker, broker.admin.change(ANYBODY, CreateTopics(topics=(topic,)), 1.0)
                )
            except OttlaError, TimeoutError:
                continue
        await asyncio.sleep(0.1)


def committed(cluster: SimCluster) -> list[Entry]:
    """Return all committed records of the topic, partition by partition."""
    found: list[Entry] = []
    for number in cluster.brokers()[0].image.topics_by_name[TOPIC].partitions:
        replicas = []
        for broker in cluster.brokers():
            topic = broker.image.topics_by_name[TOPIC]
            replica = broker.replicas.partitions.get(TopicIdPartition(topic.topic_id, number))
            if replica is not None:
                replicas.append(replica)
        if not replicas:
            # The partition is still being created.
            continue
        best = max(replicas, key=lambda each: each.high_watermark)
        offset = best.log.local_start_offset
        while offset < best.high_watermark:
            read = best.read(offset, 1 << 20, end_offset=best.high_watermark, reads=BLOCKING)
            found += (
                Entry((each.value or b"").decode(), each.timestamp_ms, number) for each in decode_batches(read.batches)
            )
            offset = read.next_offset
    return found


async def until_all_came(cluster: SimCluster, promises: list[Promise], limit_s: float) -> None:
    """Wait until every acknowledged record is in the topic. Raises AssertionError."""
    wanted = {each.value for each in promises}
    loop = asyncio.get_running_loop()
    until_s = loop.time() + limit_s
    while left := wanted - {each.value for each in committed(cluster)}:
        assert loop.time() < until_s, f"{left} did not come within {limit_s:g} virtual seconds"
        await asyncio.sleep(0.2)


def check(promises: list[Promise], found: list[Entry]) -> None:
    """Check that each record arrived once, not early, and in the order in which it was sent. Raises AssertionError."""
    values = [each.value for each in found]
    assert len(set(values)) == len(values), "a record is there twice"
    when = {each.value: each.timestamp_ms for each in found}
    groups: dict[tuple[str, int], list[str]] = {}
    for value, due_ms, group in promises:
        assert value in when, f"{value} was acknowledged and is lost"
        assert when[value] >= due_ms, f"{value} came {due_ms - when[value]} ms too early"
        if group is not None:
            groups.setdefault(group, []).append(value)
    for sent in groups.values():
        came = sorted(sent, key=values.index)
        assert came == sent, f"{sent} came as {came}"
