"""Crosses the limits of MessagingService that small tests never reach, at their real values."""

import asyncio
from collections.abc import Sequence
from itertools import batched

import grpc.aio
import pytest

from ottla.cluster.messaging.consumers.record_memory import RecordMemory
from ottla.cluster.messaging.log_access.partition_leader_client import GetOffsetRange
from ottla.cluster.messaging.publishing.audit_topic import AuditTopic
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.requests import CreatePartitions, CreateTopics, NewTopic
from ottla.kraft.metadata.topic_names import AUDIT_TOPIC
from ottla.simulator.cluster import until
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC, settled
from tests.simulation.messages.delays import Promise, at, check, committed, publish_once, request, until_all_came
from tests.simulation.messages.known_roles import OTHER, running
from tests.simulation.messages.queues import Queue, job_queue, jobs, next_records, now_s
from tests.simulation.messages.readers import Reader, snapshot, stub_of
from tests.simulation.transactions.clients import RawProducer, transaction_cluster
from tests.support.callers import ANYBODY
from tests.support.listeners import publish_handler
from tests.support.refusals import raises_code

pytestmark = pytest.mark.virtual_time
ci = pytest.mark.level("ci")

HOUR_MS = 3_600_000


async def create(queue: Queue, name: str, partitions: int = 1, **fields: object) -> None:
    topic = NewTopic(name=name, **fields or {"partitions": partitions})
    await queue.broker().admin.change(ANYBODY, CreateTopics(topics=(topic,)), 5.0)
    await until(lambda: all(each.image.topic(name) for each in queue.cluster.brokers()), 10, "the topic")
    queue.topic = name


async def publish_many(queue: Queue, values: Sequence[str], per_request: int = 2000, **options: int) -> None:
    for portion in batched(values, per_request, strict=False):
        await queue.publish(*portion, **options)


# Pull and Consume.


async def test_a_job_comes_from_behind_hundreds_that_are_too_large_and_these_return_after_a_minute() -> None:
    async with job_queue(*["x" * 2000] * 250, "small") as queue:
        small = await queue.pull(max_response_bytes=1000, max_wait_ms=1)
        assert jobs(small) == ["small"]
        await queue.ack(small)
        began_s = now_s()
        assert len(await queue.work(max_wait_ms=500)) == 8
        assert not await queue.pull(max_wait_ms=50_000)
        records = await queue.pull(max_wait_ms=50_000)
        assert 55 < now_s() - began_s < 61
        await queue.ack(records)
        assert len(records) + len(await queue.work(max_wait_ms=5000)) == 242


async def test_a_short_pull_gets_the_job_behind_a_thousand_expired_ones() -> None:
    async with job_queue() as queue:
        await publish_many(queue, ["expired"] * 1000, ttl_ms=1000)
        await queue.publish("fresh")
        await asyncio.sleep(2)
        assert jobs(await queue.pull(max_wait_ms=1)) == ["fresh"]


async def test_a_group_has_at_most_a_hundred_priorities() -> None:
    async with job_queue() as queue:
        with pytest.raises(OttlaError, match="101 priorities; the maximum is 100"):
            await queue.pull(topics=[], priorities={f"topic-{number}": 1 for number in range(101)})


@ci
async def test_a_group_leases_a_hundred_thousand_jobs_and_the_next_after_an_acknowledgement() -> None:
    async with job_queue() as queue:
        await create(queue, "two", 2)
        for partition in range(2):
            await publish_many(queue, ["job"] * 50_001, partition=partition)
        leased = []
        while records := await queue.pull(max_records=10_000, ack_deadline_ms=HOUR_MS, max_wait_ms=3000):
            leased += records
        assert len(leased) == 100_000
        await queue.ack(leased[:1])
        assert len(await queue.pull()) == 1


@ci
async def test_a_group_leases_256_mib_and_more_after_an_acknowledgement() -> None:
    async with job_queue() as queue:
        await create(queue, "large", replication_factor=1)
        for broker in queue.cluster.brokers():
            broker.messaging.deliveries.record_memory = RecordMemory(1 << 30)
        await publish_many(queue, ["x" * 1_000_000] * 275, per_request=1)
        ack_ids = []
        while records := await queue.pull(ack_deadline_ms=HOUR_MS, max_wait_ms=3000):
            ack_ids += [record.ack_id for record in records]
        assert len(ack_ids) == (256 << 20) // 1_000_000 + 1
        await queue.settle(ack=ack_ids[:1])
        assert len(await queue.pull()) == 1


async def test_a_stream_has_thirty_seconds_to_settle_a_partition_that_moves() -> None:
    async with job_queue() as queue:
        await create(queue, "two", 2)
        for partition in range(2):
            await queue.publish("job", partition=partition)
        async with queue.stream() as first:
            held = [*await next_records(first)]
            while len(held) < 2:
                held += await next_records(first)
            began_s = now_s()
            async with queue.stream() as second:
                (record,) = await next_records(second)
                assert 30 <= now_s() - began_s < 33
                assert record.delivery == 1


async def test_workers_continue_after_a_partition_was_offline_for_longer_than_their_node_waits() -> None:
    async with job_queue() as queue:
        await create(queue, "single", assignments=((3,),))
        queue.brokers = [broker for broker in queue.cluster.brokers() if broker.node_id != 3]
        await queue.publish("before")
        async with queue.stream() as line:
            line.say(pb.ConsumeRequest(ack=[(await next_records(line))[0].ack_id]))
            await asyncio.sleep(1)
            await queue.cluster.kill(3)
            await asyncio.sleep(70)
            await queue.cluster.start(3)
            await queue.publish("after")
            async with asyncio.timeout(10):
                assert jobs(await next_records(line)) == ["after"]


async def test_the_name_of_a_reason_is_cut_at_a_hundred_characters() -> None:
    async with job_queue() as queue:
        await queue.publish("job")
        await queue.nack(await queue.pull(), reason=pb.FailureReason(name="N" * 101))
        (record,) = await queue.pull()
        assert record.last_failure.name == "N" * 100


# Delayed records.


async def test_thousands_of_delayed_requests_arrive_once_and_in_order_after_a_failover() -> None:
    async with job_queue() as queue:
        cluster, promises = queue.cluster, []
        due_ms, broker = cluster.wall_ms() + 30_000, queue.broker()
        await publish_handler(broker).publish(ANYBODY, request("a/first", "first", deliver_at=at(due_ms)), 30)
        for numbers in batched(range(2100), 300, strict=False):
            sent = [request(f"a/{number}", f"id {number}", deliver_at=at(due_ms + number)) for number in numbers]
            await asyncio.gather(*(publish_once(broker, each) for each in sent))
            promises += [Promise(f"a/{number}", 0, ("a", due_ms)) for number in numbers]
        (coordinator,) = [
            each
            for each in cluster.brokers()
            if any(shard.machine.waiting for shard in each.messaging.delay_leader.runtime.shards())
        ]
        await cluster.kill(coordinator.node_id)
        for node in cluster.nodes:
            node.clock_off_ms = 40_000
        await until_all_came(cluster, promises, 60)
        check(promises, committed(cluster))


async def test_delayed_records_of_more_partitions_than_a_node_sends_at_once_all_arrive() -> None:
    async with job_queue() as queue:
        await create(queue, "wide", 110)
        broker, due = queue.broker(), at(queue.cluster.wall_ms() + 5000)
        records = [log_pb2.Record(key_text=f"{number}") for number in range(1000)]
        await publish_handler(broker).publish(
            ANYBODY, pb.PublishRequest(topic="wide", records=records, deliver_at=due), 30
        )
        await asyncio.sleep(6)
        ends = [(await broker.messaging.leaders.call(GetOffsetRange("wide", number))).end for number in range(110)]
        assert sum(ends) == 1000


async def test_a_node_keeps_250000_delayed_requests() -> None:
    async with job_queue() as queue:
        await publish_handler(queue.broker()).publish(ANYBODY, request("a/0", "0", delay_ms=HOUR_MS), 30)
        shards = [shard for each in queue.cluster.brokers() for shard in each.messaging.delay_leader.runtime.shards()]
        (waiting,) = [shard.machine.waiting for shard in shards if shard.machine.waiting]
        # Storing that many would take minutes.
        waiting |= dict.fromkeys(map(str, range(249_998)), next(iter(waiting.values())))
        await publish_once(queue.broker(), request("a/1", "1", delay_ms=HOUR_MS))
        with raises_code(ErrorCode.RECORD_LIST_TOO_LARGE):
            await publish_once(queue.broker(), request("a/2", "2", delay_ms=HOUR_MS))


async def test_a_delayed_batch_may_have_4_mib() -> None:
    async def publish(size: int) -> None:
        sent = pb.PublishRequest(topic="large", records=[{"value": bytes(size)}], delay_ms=1000)
        await publish_handler(queue.broker()).publish(ANYBODY, sent, 30)

    async with job_queue() as queue:
        await create(queue, "large", configs={"max.message.bytes": str(8 << 20)})
        with pytest.raises(OttlaError, match="cannot be delayed; the largest that can has 4194304"):
            await publish(4 << 20)
        await publish((4 << 20) - 200)
        (record,) = await queue.pull(max_response_bytes=8 << 20)
        assert len(record.record.value_text) == (4 << 20) - 200


# Read and PublishConditional.


@pytest.mark.parametrize(("count", "size"), [(20_000, 0), (16, (1 << 20) - 1000)], ids=["records", "bytes"])
async def test_a_cursor_may_be_20000_records_or_16_mib_behind(count: int, size: int) -> None:
    async def publish(count: int) -> None:
        for portion in batched(range(count), 1 if size else 5000, strict=False):
            await cluster.publish(*["x" * size] * len(portion))

    async def book(key: str) -> None:
        sent = pb.PublishRequest(topic=TOPIC, partition=0, records=[{"key_text": key}], request_id=key)
        await stub_of(cluster, OTHER).PublishConditional(pb.PublishConditionalRequest(publish=sent, cursor=cursor))

    async with running() as cluster:
        cursor = (await snapshot(cluster, OTHER)).cursor
        await publish(count)
        await book("in time")
        await publish(2)
        with pytest.raises(grpc.aio.AioRpcError, match="more than 20,000 records or 16 MiB"):
            await book("too late")


async def test_more_readers_of_200_partitions_than_may_start_together_all_start() -> None:
    async with running() as cluster:
        await cluster.admin.create_topic("wide", partitions=200, replication_factor=1)
        await stub_of(cluster, OTHER).Publish(pb.PublishRequest(topic="wide", records=[{"value_text": "a"}]))
        readers = await asyncio.gather(*(snapshot(cluster, OTHER, topic="wide") for _ in range(5)))
        assert [reader.values for reader in readers] == [["a"]] * 5


async def test_a_response_names_ten_partitions_that_transactions_hold_back() -> None:
    async with transaction_cluster() as cluster:
        await cluster.leader(TOPIC).admin.change(ANYBODY, CreatePartitions(topic=TOPIC, total_count=11), 5.0)
        await until(lambda: settled(cluster, 11), 30, "the new partitions")
        producer = await RawProducer(cluster, is_v2=True).init()
        for partition in range(11):
            await producer.send("open", partition=partition)
        reader = Reader(cluster, 1, stop_when_caught_up=True, keepalive_ms=1000)
        await reader.read_until(lambda: len(reader.responses) == 3)
        assert len(reader.responses[-1].held_back.offsets) == 10
        await producer.end(commit=True)
        assert (await reader.end(1), reader.values) == ("OK", ["open"] * 11)


async def test_more_lines_of_the_audit_log_than_fit_into_a_batch_are_stored() -> None:
    async with job_queue() as queue:
        broker = queue.broker()
        await AuditTopic(broker.admin, broker.messaging.publish, broker.clock).write_lines([bytes(1000)] * 2000)
        assert (await broker.messaging.leaders.call(GetOffsetRange(AUDIT_TOPIC, 0))).end == 2000
