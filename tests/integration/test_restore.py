"""A node loses its data directory, and gets its records back from a folder."""

import asyncio
import random
import shutil
from pathlib import Path

import pytest

from ottla import sync
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.v1 import admin_pb2 as pb

pytestmark = pytest.mark.level("ci")


def test_a_cluster_is_restored_from_a_folder(tmp_path: Path) -> None:
    url, values = (tmp_path / "backup").as_uri(), [b"%d" % number for number in range(100)]
    (tmp_path / "backup").mkdir()
    cluster = LocalCluster.init(tmp_path / "data", nodes=1, base_port=free_base_port(1, random.Random()))
    try:
        asyncio.run(cluster.up())
        with sync.Admin(cluster.bootstrap) as admin, sync.Producer(cluster.bootstrap) as producer:
            admin.alter_configs(pb.ConfigResource(type=pb.RESOURCE_TYPE_BROKER), set_={"remote.storage.url": url})
            admin.create_topic("orders", partitions=1)
            for value in values:
                producer.send_and_wait("orders", value)
            admin.create_restore_point()
        cluster.down()
        shutil.rmtree(cluster.folder / "node1")
        asyncio.run(cluster.up())
        with sync.Admin(cluster.bootstrap) as admin, sync.Consumer(cluster.bootstrap) as consumer:
            admin.restore(url)
            consumer.assign([("orders", 0)], start=0)
            restored: list[bytes | None] = []
            while len(restored) < len(values):
                restored += (record.value for record in consumer.poll(1.0))
        assert restored == values
    finally:
        cluster.down()
