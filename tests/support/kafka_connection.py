"""A Kafka listener, and raw requests for it."""

import asyncio
import random
import struct
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace

from ottla.cluster.client_traffic import ClientTraffic
from ottla.cluster.counters import RequestDurations, TrafficCounters
from ottla.cluster.errors import UnknownTopicOrPartitionError
from ottla.cluster.limits.quota_buckets import ClientQuotas
from ottla.cluster.listeners.kafka.apis.dispatcher import ApiDispatcher
from ottla.cluster.listeners.kafka.apis.fetch import KafkaFetch
from ottla.cluster.listeners.kafka.apis.produce import KafkaProduce
from ottla.cluster.listeners.kafka.fetch_sessions import FetchSessions
from ottla.cluster.listeners.kafka.racks import Racks
from ottla.cluster.listeners.kafka.request import Client, Connection, KafkaApi, api
from ottla.cluster.listeners.kafka.server import KafkaLimits, KafkaListener
from ottla.cluster.replication.partition import Partition
from ottla.cluster.services.fetch import FetchService
from ottla.cluster.services.produce import ProduceService
from ottla.common.clock import Clock
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import QuotaEntity
from ottla.kraft.metadata_cache import MetadataCache
from ottla.wire.codec import encode
from ottla.wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from ottla.wire.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from ottla.wire.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tests.cluster.served import Served
from tests.support.clocks import LoopSetClock, SetClock
from tests.support.listeners import kafka_listener
from tests.support.timeouts import LIMIT_S

LENGTH = struct.Struct(">i")


def nothing_here(topic: str, index: int) -> Partition:
    raise UnknownTopicOrPartitionError(f"there is no {topic}-{index}")


def framed(key: int, version: int, correlation_id: int, body: bytes, *, flexible: bool) -> bytes:
    head = struct.pack(">hhih", key, version, correlation_id, 2) + b"me" + (b"\0" if flexible else b"")
    return LENGTH.pack(len(head) + len(body)) + head + body


def produce(correlation_id: int, acks: int = -1, records: bytes = bytes(61)) -> bytes:
    request = ProduceRequest(
        acks=acks,
        timeout_ms=100,
        topic_data=(TopicProduceData(name="t", partition_data=(PartitionProduceData(index=0, records=records),)),),
    )
    return framed(0, 8, correlation_id, bytes(encode(request, 8, False)), flexible=False)


def heartbeat(correlation_id: int, group: str = "g") -> bytes:
    body = bytes(encode(HeartbeatRequest(group_id=group), 3, False))
    return framed(12, 3, correlation_id, body, flexible=False)


def fetch(correlation_id: int, partitions: int) -> bytes:
    wanted = tuple(FetchPartition(partition=number) for number in range(partitions))
    request = FetchRequest(topics=(FetchTopic(topic="t", partitions=wanted),))
    return framed(1, 4, correlation_id, bytes(encode(request, 4, False)), flexible=False)


async def with_listener(
    use: Callable[[KafkaListener], Awaitable[None]],
    limits: KafkaLimits | None = None,
    answer: Callable[[Client, HeartbeatRequest], Awaitable[HeartbeatResponse]] | None = None,
    limits_of_clients: Mapping[QuotaEntity, Mapping[str, float]] | None = None,
    quota_clock: Clock | None = None,
    others: Iterable[tuple[int, KafkaApi]] = (),
    connection_lost: Callable[[Connection], None] = lambda _: None,
    lookup: Callable[[str, int], Partition] = nothing_here,
) -> None:
    async def at_once(_client: Client, _request: HeartbeatRequest) -> HeartbeatResponse:
        return HeartbeatResponse()

    handler = ProduceService(Served(lookup), SetClock(), TrafficCounters())
    metadata = MetadataCache(MetadataImage(quotas=limits_of_clients or {}))
    quotas = ClientQuotas(metadata, quota_clock or LoopSetClock())
    listener = kafka_listener(limits)
    fetch = KafkaFetch(
        FetchService(Served(lookup), TrafficCounters()),
        FetchSessions(random.Random(1), SetClock()),
        metadata,
        Racks(1, metadata, {}),
        quotas,
        listener.unsent,
    )
    dispatcher = ApiDispatcher(
        KafkaProduce(handler, metadata, quotas, None, RequestDurations()),
        fetch,
        dict([api(HeartbeatRequest, answer or at_once), *others]),
        metadata,
        SimpleNamespace(connection_lost=connection_lost),
        lambda: 0,
        ClientTraffic(),
    )
    async with asyncio.timeout(LIMIT_S), asyncio.TaskGroup() as tasks:
        serving = tasks.create_task(listener.run(dispatcher))
        try:
            await listener.opened.wait()
            await use(listener)
        finally:
            listener.close()
            await asyncio.wait([serving])


@asynccontextmanager
async def connected(listener: KafkaListener) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    reader, writer = await asyncio.open_connection("127.0.0.1", listener.port)
    try:
        yield reader, writer
    finally:
        writer.close()
        with suppress(ConnectionError):
            await writer.wait_closed()


async def answers(reader: asyncio.StreamReader, count: int) -> list[tuple[int, bytes]]:
    found = []
    for _ in range(count):
        (size,) = LENGTH.unpack(await reader.readexactly(4))
        data = await reader.readexactly(size)
        found.append((LENGTH.unpack_from(data)[0], data[4:]))
    return found
