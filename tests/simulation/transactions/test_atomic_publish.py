"""PublishAtomic commits all of a request's records once, or none, whichever node dies at whichever moment."""

import asyncio
from contextlib import suppress
from typing import Any

import grpc.aio
import pytest

from ottla.cluster.counters import RequestDurations
from ottla.cluster.listeners.grpc.handlers.messaging.publish_atomic import GrpcPublishAtomic
from ottla.cluster.security.caller import ANONYMOUS
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches
from ottla.cluster.transactions.core import coordinator
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.requests import CreatePartitions, CreateTopics, DeleteTopics, NewTopic
from ottla.records.record import BatchBuilder
from ottla.simulator.channels import SimChannels
from ottla.simulator.cluster import until
from ottla.v1 import log_pb2, messaging_pb2_grpc
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC
from tests.simulation.transactions.clients import (
    LIMIT_S,
    PARTITIONS,
    RawProducer,
    TransactionCluster,
    transaction_cluster,
)
from tests.support.callers import ANYBODY
from tests.support.refusals import raises_code
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time


def request_of(name: str, **fields: Any) -> pb.PublishAtomicRequest:
    """Return a request with one record for each partition."""
    records = [log_pb2.Record(value_text=name)]
    publishes = [
        pb.PublishRequest(topic=TOPIC, partition=index, records=records, **fields) for index in range(PARTITIONS)
    ]
    return pb.PublishAtomicRequest(publishes=publishes, request_id=name)


async def publish(
    cluster: TransactionCluster, request: pb.PublishAtomicRequest, node: int = 0, principal: str = ANONYMOUS
) -> list[tuple[int, int]]:
    broker = cluster.brokers()[node]
    listener = GrpcPublishAtomic(
        broker.messaging.atomic_publish, broker.clock, RequestDurations(), broker.lease, broker.admin
    )
    response = await listener.publish(ANYBODY._replace(principal=principal), request, 20)
    return [(record.partition, record.offset) for published in response.published for record in published.records]


@pytest.mark.parametrize("seed", seeds(20))
async def test_a_request_that_is_interrupted_by_a_crash_is_committed_once_or_not_at_all(seed: int) -> None:
    async with transaction_cluster(seed) as cluster:
        rng, channels, loop = cluster.stream("test"), SimChannels(cluster), asyncio.get_running_loop()
        await publish(cluster, request_of("first"))
        began_s = loop.time()
        await publish(cluster, request_of("second"))
        took_s, confirmed = loop.time() - began_s, {"first", "second"}

        async def call(name: str, node: int) -> None:
            stub: Any = messaging_pb2_grpc.MessagingServiceStub(channels.open(cluster.address(node)))
            with suppress(grpc.aio.AioRpcError):
                await stub.PublishAtomic(request_of(name), timeout=5)
                confirmed.add(name)

        async def crash(node: int) -> None:
            await asyncio.sleep(rng.uniform(0, 1.3 * took_s))
            await cluster.cut_power(node)
            await cluster.start(node)

        for name in "abcde":
            node = rng.choice(cluster.ids)
            await asyncio.gather(call(name, node), crash(rng.choice((node, *cluster.ids))))
            if rng.random() < 0.3:
                await cluster.until_stable()
            if rng.random() < 0.7:
                one, other = await asyncio.gather(*(publish(cluster, request_of(name), node) for node in (0, 1)))
                assert one == other
                confirmed.add(name)
        values = await cluster.final_values()
        assert sorted(values) == sorted([*confirmed.union(values)] * PARTITIONS)


async def test_a_refusal_by_one_partition_aborts_all_and_a_corrected_request_is_written() -> None:
    async with transaction_cluster() as cluster:
        compacted = NewTopic(name="keyed", partitions=1, configs={"cleanup.policy": "compact"})
        await cluster.brokers()[0].admin.change(ANYBODY, CreateTopics(topics=(compacted,)), LIMIT_S)
        request = request_of("a")
        record = request.publishes.add(topic="keyed").records.add(value_text="a")
        with pytest.raises(OttlaError, match=r"keyed-0.*only records with a key") as refused:
            await publish(cluster, request)
        assert not refused.value.retriable
        assert await cluster.final_values() == []
        record.key_text = "k"
        await publish(cluster, request)
        assert await cluster.final_values() == ["a"] * PARTITIONS


async def test_a_retry_gets_the_first_offsets_after_a_failover_and_with_more_partitions() -> None:
    async with transaction_cluster() as cluster:
        publishes = [
            pb.PublishRequest(topic=TOPIC, records=[log_pb2.Record(key_text=key)]) for key in "abcdefghijklmnopq"
        ]
        request = pb.PublishAtomicRequest(publishes=publishes, request_id="a")
        positions = await publish(cluster, request)
        assert len(set(positions)) == len(publishes)
        await cluster.brokers()[0].admin.change(ANYBODY, CreatePartitions(topic=TOPIC, total_count=5), LIMIT_S)
        await cluster.restart(cluster.coordinator)
        assert await publish(cluster, request, 1) == positions
        with raises_code(ErrorCode.INVALID_RECORD):
            await publish(cluster, request_of("a"))


async def test_each_principal_has_its_own_ids_and_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coordinator, "PUBLISHER_BYTES_MAX", 2100)
    monkeypatch.setattr(coordinator, "KEPT_MS", 25_000)
    async with transaction_cluster() as cluster:
        for name in "ab":
            await publish(cluster, request_of(name))
        with pytest.raises(OttlaError, match="no room for another atomic publish"):
            await publish(cluster, request_of("c"))
        await publish(cluster, request_of("a"), principal="User:b")
        ids = cluster.coordinator.transactions.coordinators.runtime.shard("").machine.committed
        with pytest.raises(OttlaError, match="reserved"):
            await RawProducer(cluster, True, next(iter(ids))).init()
        await until(lambda: len(ids) < 2, 2 * LIMIT_S, "the expiry")
        await publish(cluster, request_of("c"))
        assert await cluster.final_values() == [*"abac"] * PARTITIONS
        assert len([*cluster.leader(TOPIC).partitions.serve(TOPIC, 0).log.state.producers]) <= 2


async def test_wrong_requests_write_nothing() -> None:
    async with transaction_cluster() as cluster:
        for request, message in (
            (pb.PublishAtomicRequest(), "0 publishes"),
            (request_of("a", delay_ms=1), "is delayed"),
            (request_of("a", request_id="b"), "has a request id"),
        ):
            with pytest.raises(OttlaError, match=message):
                await publish(cluster, request)
        assert cluster.fetch(0).high_watermark == 0


async def test_a_cancelled_call_leaves_no_transaction_open() -> None:
    async with transaction_cluster() as cluster:
        await publish(cluster, request_of("first"))
        machine = cluster.coordinator.transactions.coordinators.runtime.shard("").machine
        for delay_ms in range(1, 30, 2):
            with suppress(TimeoutError):
                await asyncio.wait_for(publish(cluster, request_of(str(delay_ms))), delay_ms / 1000)
        await until(lambda: not machine.open, 2, "the end of all transactions")


async def test_a_partition_without_enough_replicas_does_not_hold_up_the_others() -> None:
    async with transaction_cluster() as cluster:
        strict = NewTopic(name="strict", partitions=1, replication_factor=3, configs={"min.insync.replicas": "3"})
        await cluster.brokers()[0].admin.change(ANYBODY, CreateTopics(topics=(strict,)), LIMIT_S)
        committed, refused = request_of("a"), request_of("b")
        for request in (committed, refused):
            request.publishes.add(topic="strict").records.add()
        positions = await publish(cluster, committed)
        await cluster.until_stable()
        await cluster.kill(3)
        await until(lambda: cluster.brokers()[0].image.brokers[3].fenced, LIMIT_S, "its fencing")
        with pytest.raises(OttlaError, match="strict-0 has 2 in-sync replicas"):
            await publish(cluster, refused)
        assert cluster.fetch(0).high_watermark == 2
        assert await publish(cluster, committed) == positions


async def test_a_retry_is_confirmed_after_its_topic_was_deleted() -> None:
    async with transaction_cluster() as cluster:
        positions = await publish(cluster, request_of("a"))
        await cluster.brokers()[0].admin.change(ANYBODY, DeleteTopics(names=(TOPIC,)), LIMIT_S)
        assert await publish(cluster, request_of("a")) == positions
        with raises_code(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION):
            await publish(cluster, request_of("b"))


@pytest.mark.parametrize("epoch", [2, 2**15 - 1])
async def test_a_forged_batch_with_the_publishers_id_neither_replaces_nor_blocks_a_record(epoch: int) -> None:
    async with transaction_cluster() as cluster:
        await publish(cluster, request_of("a"))
        machine = cluster.coordinator.transactions.coordinators.runtime.shard("").machine
        await until(lambda: not machine.open, LIMIT_S, "its markers")
        builder = BatchBuilder()
        builder.append(cluster.wall_ms(), None, b"forged")
        batch = builder.build(producer_id=machine.new_publisher().producer_id, producer_epoch=epoch, base_sequence=0)
        cluster.leader(TOPIC).produce.append_records(ANYBODY, [PartitionBatches(TOPIC, 0, batch)], ACKS_ALL)
        await publish(cluster, request_of("b"))
        assert await cluster.final_values() == ["a", "forged", "b", *"abab"]
        await asyncio.gather(*(publish(cluster, request_of(name)) for name in "cde"))
        assert cluster.coordinator.transactions.coordinators.counters.aborts == 1


async def test_a_node_that_is_cut_off_begins_no_transaction() -> None:
    async with transaction_cluster(0) as cluster:
        broker = cluster.brokers()[0]
        for other in set(cluster.ids) - {broker.node_id}:
            cluster.cut(broker.node_id, other)
        await until(lambda: broker.lease.has_lost_cluster, LIMIT_S, "the end of its lease")
        with raises_code(ErrorCode.BROKER_NOT_AVAILABLE):
            await publish(cluster, request_of("refused"))
