"""Clients that die mid-request leave nothing in a node's log."""

import asyncio
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import grpc.aio
import pytest

from ottla import Admin
from ottla.local.cluster import LocalCluster
from ottla.v1 import admin_pb2, admin_pb2_grpc, log_pb2, log_pb2_grpc
from tests.integration.load import full_isr, leader
from tests.integration.node_logs import assert_quiet

pytestmark = pytest.mark.level("nightly")

TOPIC = "t"
LIMIT_S = 60.0
SENDS_FOREVER = """
import asyncio, sys, ottla
async def main():
    async with ottla.Producer(sys.argv[1]) as producer, ottla.Consumer(sys.argv[1]) as consumer:
        consumer.assign([("t", 0)])
        print("ready", flush=True)
        while True:
            await producer.send("t", b"x" * 1000, partition=0)
            await consumer.poll(0.01)
asyncio.run(main())
"""


def test_clients_that_die_while_they_wait_for_replicas(own_cluster: LocalCluster) -> None:
    """When the leader loses its lease, the waiting requests fail, but no caller is left to retrieve the error."""

    async def prepare() -> int:
        async with Admin(own_cluster.bootstrap) as admin:
            await admin.create_topic(TOPIC, partitions=1, replication_factor=3)
            await full_isr(admin, TOPIC)
            return await leader(admin, TOPIC)

    leads = asyncio.run(prepare())
    others = [node.node_id for node in own_cluster.nodes if node.node_id != leads]
    clients = [
        subprocess.Popen([sys.executable, "-c", SENDS_FOREVER, own_cluster.bootstrap], stdout=subprocess.PIPE)
        for _ in range(2)
    ]
    for client in clients:
        assert client.stdout.readline() == b"ready\n"
    data = own_cluster.folder / f"node{leads}" / f"{TOPIC}-0"
    _grown(data)
    for node_id in others:
        own_cluster.pause(node_id)
    # The followers have stopped fetching, so any later append waits for them.
    _grown(data)
    for client in clients:
        client.kill()
        client.communicate()
    log = own_cluster.node(leads).log
    _says(log, "not serving")
    for node_id in others:
        own_cluster.resume(node_id)
    _says(log, "serving again")
    assert_quiet(node.log for node in own_cluster.nodes)


def test_clients_that_leave_while_they_are_answered(own_cluster: LocalCluster) -> None:
    """The deadlines vary, so some clients leave at the very moment of the response."""

    async def ask(call: Callable[[float], Awaitable[object]], max_wait_s: float) -> None:
        with suppress(grpc.aio.AioRpcError):
            await call(max_wait_s)

    async def run() -> None:
        async with grpc.aio.insecure_channel(own_cluster.nodes[0].grpc) as channel:
            admin: Any = admin_pb2_grpc.AdminServiceStub(channel)
            log: Any = log_pb2_grpc.LogServiceStub(channel)
            part = log_pb2.PartitionProduce(topic="none", records=[log_pb2.Record(value=b"x")])
            produce = log_pb2.ProduceRequest(partitions=[part] * 50)
            calls = (
                lambda max_wait_s: log.Produce(produce, timeout=max_wait_s),
                lambda max_wait_s: admin.GetMetadata(
                    admin_pb2.GetMetadataRequest(topics=["none"] * 50), timeout=max_wait_s
                ),
            )
            for _ in range(20):
                async with asyncio.TaskGroup() as tasks:
                    for number in range(200):
                        tasks.create_task(ask(calls[number % 2], number / 2000))

    asyncio.run(run())
    assert_quiet(node.log for node in own_cluster.nodes)


def _grown(folder: Path) -> None:
    """Wait until the leader has appended more records."""

    def size() -> int:
        return sum(each.stat().st_size for each in folder.glob("*.log"))

    before = size()
    _until(lambda: size() > before)


def _says(log: Path, words: str) -> None:
    _until(lambda: words in log.read_text(encoding="utf-8"))


def _until(condition: Callable[[], bool]) -> None:
    deadline_s = time.monotonic() + LIMIT_S
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.01)
