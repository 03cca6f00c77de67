"""Records the data of three nodes with every stored format: `python -m tests.integration.formats.record COMMIT`.

Run it once for each release. The tests then check that later versions read `COMMIT.tar.xz`.
"""

import asyncio
import random
import subprocess
import sys
import tarfile
import tempfile
from contextlib import closing
from pathlib import Path

import confluent_kafka
import grpc

import ottla
from ottla.client.kafka.client import KafkaClient
from ottla.client.offsets import OffsetSpec
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.v1 import admin_pb2, log_pb2, messaging_pb2, messaging_pb2_grpc
from ottla.wire.messages import offset_commit
from tests.integration.formats import contents
from tests.integration.groups_lab import until
from tests.support.timeouts import LIMIT_S, LONG_LEASE

FOLDER = Path(__file__).parent
CENTURY_MS = 100 * 365 * 24 * 3600 * 1000
DELAY_S = 120
"""The recording ends sooner, and a test of it need not wait long."""
DELIVERY_COUNT_LIMIT = 2
"""Is set for the share group that gives up a record, so that few deliveries are needed."""
SETTINGS = {
    **contents.SETTINGS,
    **contents.ACCESS,
    **LONG_LEASE,
    # The tests start the nodes before they can name the store's new folder. A scrub would report its objects as lost.
    "backup.scrub.enable": "false",
    "log.retention.check.interval.ms": "1000",
    "metadata.log.max.record.bytes.between.snapshots": "32768",
}


async def _topics(cluster: LocalCluster) -> None:
    async with ottla.Admin(cluster.bootstrap) as admin:
        await admin.create_topic("orders", partitions=2)
        await admin.create_topic("prices", partitions=1, configs={"cleanup.policy": "compact"})
        for topic in ("reminders", "jobs", "seats"):
            await admin.create_topic(topic, partitions=1)
        await admin.create_topic("clicks", partitions=1, configs={"index.interval.bytes": "1"})
        await admin.create_topic("scans", partitions=1, configs={"max.message.bytes": contents.MAX_MESSAGE_BYTES})
        await admin.create_topic(
            "parcels", partitions=1, configs={"console.protobuf.message": contents.PROTOBUF_MESSAGE}
        )
        # Only a closed segment has index files, and only a closed segment leaves the disks.
        small = {"segment.bytes": "200"}
        tiered = {**small, "remote.storage.enable": "true", "local.retention.ms": "1000"}
        for topic, configs in zip(contents.PAYMENTS, (small, tiered), strict=True):
            await admin.create_topic(topic, partitions=1, configs=configs)


async def _access(cluster: LocalCluster) -> None:
    async with ottla.Admin(cluster.bootstrap) as admin:
        await admin.set_password(contents.USER, contents.PASSWORD)
    line = f"acls add --allow User:{contents.USER} --operation read --topic orders --bootstrap {cluster.bootstrap}"
    subprocess.run([sys.executable, "-m", "ottla", *line.split()], check=True)  # noqa: ASYNC221


def _transactions(cluster: LocalCluster) -> None:
    """Commit and abort transactions with records and offsets, and leave the last one open."""
    servers = {"bootstrap.servers": cluster.nodes[0].kafka}
    producer = confluent_kafka.Producer(
        {**servers, "transactional.id": contents.TRANSACTIONAL_ID, "transaction.timeout.ms": 900_000}
    )
    producer.init_transactions(LIMIT_S)
    with closing(confluent_kafka.Consumer({**servers, "group.id": "audit"})) as consumer:
        for index, value in enumerate(contents.TRANSACTIONS):
            producer.begin_transaction()
            for topic in contents.PAYMENTS:
                producer.produce(topic, value)
            offsets = [confluent_kafka.TopicPartition("orders", 0, index)]
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), LIMIT_S)
            assert producer.flush(LIMIT_S) == 0
            if value.startswith(b"committed"):
                producer.commit_transaction(LIMIT_S)
            elif value == b"aborted":
                producer.abort_transaction(LIMIT_S)


async def _jobs(cluster: LocalCluster) -> None:
    async with ottla.Admin(cluster.bootstrap) as admin, ottla.Producer(cluster.bootstrap) as producer:
        group = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_GROUP, name="workers")
        await admin.alter_configs(group, set_={"share.auto.offset.reset": "earliest"})
        group.name = "testers"
        await admin.alter_configs(group, set_={"share.delivery.count.limit": str(DELIVERY_COUNT_LIMIT)})
        for job in contents.JOBS:
            await producer.send("jobs", job)


def _share_member(cluster: LocalCluster) -> None:
    """Leave a released record before finished ones, so that the start offset alone does not describe the group."""
    types = confluent_kafka.AcknowledgeType
    settings = {"bootstrap.servers": cluster.nodes[0].kafka, "share.acknowledgement.mode": "explicit"}
    with closing(confluent_kafka.ShareConsumer({**settings, "group.id": "workers"})) as consumer:
        consumer.subscribe(["jobs"])
        while not (jobs := consumer.poll(1.0)):
            pass
        assert tuple(job.value() for job in jobs) == contents.JOBS
        for job, outcome in zip(jobs, (types.ACCEPT, types.RELEASE, types.REJECT, types.ACCEPT), strict=True):
            consumer.acknowledge(job, outcome)
        assert not any(consumer.commit_sync(LIMIT_S).values())


def _poison(cluster: LocalCluster) -> None:
    """Let a share group give up a record, whose offset it then keeps in its state."""
    types, deliveries = confluent_kafka.AcknowledgeType, 0
    settings = {"bootstrap.servers": cluster.nodes[0].kafka, "share.acknowledgement.mode": "explicit"}
    with closing(confluent_kafka.ShareConsumer({**settings, "group.id": "testers"})) as consumer:
        consumer.subscribe(["jobs"])
        while deliveries < DELIVERY_COUNT_LIMIT:
            for job in consumer.poll(1.0):
                is_poison = job.value() == contents.POISON
                deliveries += is_poison
                consumer.acknowledge(job, types.RELEASE if is_poison else types.ACCEPT)
            assert not any(consumer.commit_sync(LIMIT_S).values())


async def _retained(cluster: LocalCluster) -> None:
    """Commit an offset with its own retention time, which only versions 2 to 4 of OffsetCommit have."""
    partition = offset_commit.OffsetCommitRequestPartition(partition_index=0, committed_offset=contents.RETAINED)
    topic = offset_commit.OffsetCommitRequestTopic(name="orders", partitions=(partition,))
    request = offset_commit.OffsetCommitRequest(group_id="archive", retention_time_ms=CENTURY_MS, topics=(topic,))
    with closing(KafkaClient(cluster.nodes[0].kafka)) as client:
        await client.refresh_metadata()
        coordinator = await client.find_coordinator(1, "archive")
        response = await client.call(coordinator.node_id, request, offset_commit.OffsetCommitResponse, 2)
    assert not response.topics[0].partitions[0].error_code, response


async def _large_value(cluster: LocalCluster) -> None:
    (cluster.folder / contents.VALUES).mkdir()
    store = (cluster.folder / contents.VALUES).as_uri()
    config = ottla.ClientConfig({"bootstrap.servers": cluster.bootstrap, "claim.check.url": store})
    async with ottla.Producer(config) as producer:
        await producer.send_and_wait("scans", contents.LARGE_VALUE)


async def _tiered(cluster: LocalCluster) -> None:
    first_segments = f"node*/{contents.PAYMENTS[1]}-0/{0:020}*.log"
    await until(lambda: not any(cluster.folder.glob(first_segments)), "the first records have left the disks")


async def _records(cluster: LocalCluster) -> None:
    async with ottla.Admin(cluster.bootstrap) as admin, ottla.Producer(cluster.bootstrap) as producer:
        for order in contents.ORDERS:
            await producer.send("orders", str(order).encode(), key=b"order %d" % order, headers=[("shop", b"north")])
        for price in ("1", "2", *contents.PRICES.values()):
            for article in contents.PRICES:
                await producer.send("prices", price.encode(), key=article.encode())
        for article, price in contents.PRICES.items():
            await producer.send("prices", price.encode(), key=article.encode())
        await producer.send("reminders", contents.DELAYED.encode(), delay=DELAY_S)
        await producer.flush()
        await admin.alter_client_quotas({"client-id": "shop"}, set_={"producer_byte_rate": contents.QUOTA})
        group = admin_pb2.ConfigResource(type=admin_pb2.RESOURCE_TYPE_GROUP, name="billing")
        await admin.alter_configs(group, set_={"consumer.session.timeout.ms": contents.SESSION_MS})


def _published(cluster: LocalCluster) -> None:
    """Publish over gRPC, with a request id that the partition remembers."""
    with grpc.insecure_channel(cluster.nodes[0].grpc) as channel:
        stub = messaging_pb2_grpc.MessagingServiceStub(channel)
        record = log_pb2.Record(value=b"published")
        stub.Publish(
            messaging_pb2.PublishRequest(topic="reminders", records=[record], request_id=contents.REQUEST_ID),
            timeout=30,
        )


def _cursor_with_keys(cluster: LocalCluster) -> None:
    """Keep a cursor, as a program may do across an upgrade."""
    with grpc.insecure_channel(cluster.nodes[0].grpc) as channel:
        stub = messaging_pb2_grpc.MessagingServiceStub(channel)
        request = messaging_pb2.ReadRequest(topic="seats", key=contents.SEAT, stop_when_caught_up=True)
        *_, last = stub.Read(request, timeout=LIMIT_S)
        record = log_pb2.Record(key=contents.SEAT, value_text=last.cursor)
        stub.Publish(messaging_pb2.PublishRequest(topic="seats", records=[record]), timeout=LIMIT_S)


async def _clicks(cluster: LocalCluster) -> None:
    """Write many batches, and then add a partition, which the metadata remembers."""
    async with ottla.Admin(cluster.bootstrap) as admin, ottla.Producer(cluster.bootstrap, linger_ms=0) as producer:
        for click in range(contents.CLICKS):
            await producer.send_and_wait("clicks", b"%d" % click)
        await admin.create_partitions("clicks", 2, move_keys=True)


async def _committed(cluster: LocalCluster) -> None:
    where = TopicPartition("orders", 0)
    async with ottla.Consumer(cluster.bootstrap, group_id="billing", enable_auto_commit=False) as consumer:
        await consumer.subscribe("orders")
        while where not in consumer.assignment:
            await consumer.poll(0.1)
        await consumer.commit({where: OffsetAndMetadata(contents.COMMITTED, contents.METADATA)})


def _classic_member(cluster: LocalCluster) -> None:
    consumer = confluent_kafka.Consumer(
        {"bootstrap.servers": cluster.nodes[0].kafka, "group.id": "stock", "auto.offset.reset": "earliest"}
    )
    consumer.subscribe(["prices"])
    while (message := consumer.poll(1.0)) is None or message.error():
        pass
    consumer.commit(message=message, asynchronous=False)
    consumer.close()


async def _handled(cluster: LocalCluster) -> None:
    """Leave records in the retry log, dead letters, and finished records beyond the committed offset."""
    app = ottla.App("shop", bootstrap=cluster.bootstrap, drain_timeout="1s")
    calls: set[int] = set()

    @app.listen("orders", concurrency=100)
    async def handle(order: int) -> None:
        calls.add(order)
        if order == contents.UNFINISHED:
            await asyncio.Event().wait()
        if order in contents.RETRIED:
            raise ottla.RetryLater("10s")
        if order in contents.DEAD:
            raise ottla.DeadLetter("no such customer")

    async with app, ottla.DeadLetters("shop", bootstrap=cluster.bootstrap) as dead_letters:
        await until(lambda: calls == set(contents.ORDERS), "the handler has had all orders")
        while len(found := await dead_letters.find()) < len(contents.DEAD):
            pass
        by_order = {int((await dead_letters.dead_letter(each.number))[1].value or b""): each.number for each in found}
        await dead_letters.discard([by_order[contents.DISCARDED]])
        await dead_letters.edit(by_order[contents.EDITED], contents.NEW_VALUE)


def _pulled(cluster: LocalCluster) -> None:
    """Leave a nack with its reason, and a lease. The coordinator writes that to the retry log when it stops."""
    with grpc.insecure_channel(cluster.nodes[0].grpc) as channel:
        stub = messaging_pb2_grpc.MessagingServiceStub(channel)
        records = [log_pb2.Record(value=parcel) for parcel in contents.PARCELS]
        stub.Publish(messaging_pb2.PublishRequest(topic="parcels", records=records), timeout=LIMIT_S)
        pull = messaging_pb2.PullRequest(group="couriers", topics=["parcels"], max_records=len(records))
        delivered, returned, _ = stub.Pull(pull, timeout=LIMIT_S).records
        reason = messaging_pb2.FailureReason(name=contents.NACK_REASON)
        nack = messaging_pb2.Nack(ack_id=returned.ack_id, delay_ms=30_000, reason=reason)
        settled = messaging_pb2.AcknowledgeRequest(group="couriers", ack=[delivered.ack_id], nack=[nack])
        assert not stub.Acknowledge(settled, timeout=LIMIT_S).ack_lost


async def _scheduled(cluster: LocalCluster) -> None:
    async with ottla.Admin(cluster.bootstrap) as admin:
        await admin.create_topic("alarms", partitions=1)
        await admin.create_topic("carts", partitions=1, configs={"cleanup.policy": "compact"})
        name = contents.YEARLY
        await admin.schedule("alarms", name, name.encode(), cron=contents.CRON, time_zone=contents.TIME_ZONE)
        async with grpc.aio.insecure_channel(cluster.nodes[0].grpc) as channel:
            records = [log_pb2.Record(key=alarm, value=alarm) for alarm in contents.ALARMS]
            request = messaging_pb2.PublishRequest(topic="alarms", records=records, delay_ms=DELAY_S * 1000)
            await messaging_pb2_grpc.MessagingServiceStub(channel).Publish(request, timeout=LIMIT_S)
        (unwanted,) = (await admin.list_scheduled("alarms", key=contents.ALARMS[1])).records
        assert (await admin.cancel_scheduled("alarms", id_=unwanted.id)).cancelled == 1
    change = ottla.Change(contents.CART_STATE).send("alarms", contents.CART_JOB)
    async with ottla.State("carts", cluster.bootstrap) as carts:
        await carts.update(contents.CART, lambda _: change.send("alarms", contents.CART_TIMER, delay=DELAY_S))


async def _controlled(cluster: LocalCluster) -> None:
    purged, waiting = contents.EMAILS
    async with ottla.Admin(cluster.bootstrap) as admin, ottla.Producer(cluster.bootstrap) as producer:
        await admin.create_topic("emails", partitions=1, configs={"retention.finished.ms": str(CENTURY_MS)})
        async with grpc.aio.insecure_channel(cluster.nodes[0].grpc) as channel:
            pull = messaging_pb2.PullRequest(group="mailers", topics=["emails"], max_wait_ms=1000)
            await messaging_pb2_grpc.MessagingServiceStub(channel).Pull(pull, timeout=LIMIT_S)
        await admin.pause_group("mailers")
        await admin.limit_group("mailers", max_in_progress=contents.MAX_IN_PROGRESS)
        await producer.send_and_wait("emails", purged)
        await admin.purge_group("mailers", await admin.plan_purge("mailers"))
        await producer.send_and_wait("emails", waiting)
    await until(lambda: any(cluster.folder.glob("node*/finish-times")), "a node has noted what is finished")


async def _trimmed(cluster: LocalCluster) -> None:
    async with ottla.Admin(cluster.bootstrap) as admin, ottla.Producer(cluster.bootstrap) as producer:
        await admin.create_topic("videos", partitions=1)
        for frame in contents.FRAMES:
            await producer.send_and_wait("videos", frame)
        await admin.delete_records("videos", 0, contents.FIRST_FRAME)
    await until(lambda: any(cluster.folder.glob("node*/videos-0/*-from*.log")), "a segment is cut")


async def _restore_point(cluster: LocalCluster) -> None:
    async with ottla.Admin(cluster.bootstrap) as admin:
        await admin.create_restore_point(LIMIT_S)
        (end,) = (await admin.offsets({("reminders", 0): OffsetSpec.LATEST})).values()
        assert end.offset == 1, "the delayed record is delivered already: record again when the machine is less busy"


def main() -> None:
    """Record the data of this version."""
    with tempfile.TemporaryDirectory() as folder:
        cluster = LocalCluster.init(Path(folder), base_port=free_base_port(3, random.Random()), settings=SETTINGS)
        cluster.start_stopped()
        try:
            asyncio.run(cluster.up())
            asyncio.run(cluster.enable_backup())
            asyncio.run(_topics(cluster))
            asyncio.run(_access(cluster))
            _transactions(cluster)
            asyncio.run(_jobs(cluster))
            _share_member(cluster)
            _poison(cluster)
            asyncio.run(_retained(cluster))
            asyncio.run(_large_value(cluster))
            asyncio.run(_tiered(cluster))
            asyncio.run(_clicks(cluster))
            _cursor_with_keys(cluster)
            asyncio.run(_controlled(cluster))
            asyncio.run(_trimmed(cluster))
            asyncio.run(_records(cluster))
            asyncio.run(_scheduled(cluster))
            _published(cluster)
            asyncio.run(_committed(cluster))
            _classic_member(cluster)
            asyncio.run(_handled(cluster))
            _pulled(cluster)
            asyncio.run(_restore_point(cluster))
        finally:
            cluster.down()
        assert any(cluster.folder.glob("node*/clicks-0/*.activeindex"))
        assert any(b'"pull_id"' in path.read_bytes() for path in cluster.folder.glob("node*/couriers*/*.log"))
        with tarfile.open(FOLDER / f"{sys.argv[1]}.tar.xz", "w:xz") as packed:
            packed.add(cluster.folder, ".", filter=_stored)


def _stored(info: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Take only the data directories and the stores: the configuration names this machine's ports."""
    info.uid = info.gid = 0
    info.uname = info.gname = ""
    is_beside = info.name.count("/") == 1 and info.isfile()
    return None if is_beside else info


if __name__ == "__main__":
    main()
