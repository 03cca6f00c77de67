"""Records the data of three nodes with every stored format: `python -m tests.integration.formats.record VERSION`.

Run it once for each release. The tests then check that later versions read `VERSION.tar.xz`.
"""

import asyncio
import random
import sys
import tarfile
import tempfile
from pathlib import Path

import confluent_kafka
import grpc

import ottla
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.v1 import admin_pb2, log_pb2, messaging_pb2, messaging_pb2_grpc
from tests.integration.formats import contents
from tests.integration.groups_lab import until

FOLDER = Path(__file__).parent


async def _records(cluster: LocalCluster) -> None:
    async with ottla.Admin(cluster.bootstrap) as admin, ottla.Producer(cluster.bootstrap) as producer:
        await admin.create_topic("orders", partitions=2)
        await admin.create_topic("prices", partitions=1, configs={"cleanup.policy": "compact"})
        await admin.create_topic("reminders", partitions=1)
        for order in contents.ORDERS:
            await producer.send("orders", str(order).encode(), key=b"order %d" % order, headers=[("shop", b"north")])
        for price in ("1", "2", *contents.PRICES.values()):
            for article in contents.PRICES:
                await producer.send("prices", price.encode(), key=article.encode())
        for article, price in contents.PRICES.items():
            await producer.send("prices", price.encode(), key=article.encode())
        await producer.send("reminders", contents.DELAYED.encode(), delay=120)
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


def main() -> None:
    """Record the data of this version."""
    with tempfile.TemporaryDirectory() as folder:
        # The offsets were committed on a day that will be long ago.
        settings = {"offsets.retention.minutes": str(2**31 - 1)}
        cluster = LocalCluster.init(
            Path(folder) / "cluster", base_port=free_base_port(3, random.Random()), settings=settings
        )
        cluster.start_stopped()
        try:
            asyncio.run(cluster.up())
            asyncio.run(_records(cluster))
            _published(cluster)
            asyncio.run(_committed(cluster))
            _classic_member(cluster)
            asyncio.run(_handled(cluster))
        finally:
            cluster.down()
        with tarfile.open(FOLDER / f"{sys.argv[1]}.tar.xz", "w:xz") as packed:
            packed.add(cluster.folder, ".", filter=_stored)


def _stored(info: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Take only the data directories: the configuration names this machine's ports."""
    info.uid = info.gid = 0
    info.uname = info.gname = ""
    is_beside = info.name.count("/") == 1 and info.isfile()
    return None if is_beside else info


if __name__ == "__main__":
    main()
