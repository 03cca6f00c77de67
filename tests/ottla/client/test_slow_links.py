"""The SDK's real channels, through a proxy that stands for a long or narrow link."""

import asyncio
import os
import socket
from contextlib import asynccontextmanager, suppress

import grpc
import pytest

import ottla
from ottla.client import channels, cluster_view
from ottla.client.cluster_view import ClusterView
from ottla.client.patience import CONNECT_S
from ottla.v1 import admin_pb2
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")


class Link:
    """Buffers whatever it gets, like a tunnel, and passes it on at a limited rate."""

    def __init__(self, node):
        self.node, self.address, self.connections = node, "", 0
        self.connect_s, self.bytes_per_s = 0, float("inf")
        self.flows = asyncio.Event()
        self.flows.set()

    async def serve(self, reader, writer):
        self.connections += 1
        with suppress(OSError, asyncio.CancelledError):
            await asyncio.sleep(self.connect_s)
            from_node, to_node = await asyncio.open_connection(*self.node.split(":"), limit=1 << 30)
            await asyncio.gather(self.carry(reader, to_node), self.carry(from_node, writer))

    async def carry(self, reader, writer):
        try:
            while data := await reader.read(8000):
                await self.flows.wait()
                writer.write(data)
                await asyncio.sleep(len(data) / self.bytes_per_s)
        finally:
            writer.close()


@asynccontextmanager
async def link_to(cluster):
    link = Link(cluster.grpc.split(",")[0])
    server = await asyncio.start_server(link.serve, "127.0.0.1", 0, limit=1 << 30)
    link.address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    try:
        async with asyncio.timeout(LIMIT_S):
            yield link
    finally:
        server.close()


def route_through(link, monkeypatch):
    def open_channel(self, address, config, real=channels.GrpcChannels.open):
        return real(self, link.address if address == link.node else address, config)

    monkeypatch.setattr(channels.GrpcChannels, "open", open_channel)


async def test_a_client_connects_although_that_takes_longer_than_an_attempt(ottla_cluster):
    async with link_to(ottla_cluster) as link:
        link.connect_s = 2 * CONNECT_S
        async with ottla.Producer(link.address):
            assert link.connections == 1


async def test_a_call_turns_to_the_next_node_while_it_is_still_connecting_to_the_first(ottla_cluster, monkeypatch):
    options = dict(channels.CHANNEL_OPTIONS) | {"grpc.min_reconnect_backoff_ms": int(LIMIT_S * 1000)}
    monkeypatch.setattr(channels, "CHANNEL_OPTIONS", list(options.items()))
    monkeypatch.setattr(cluster_view, "FIRST_CONNECTION_S", LIMIT_S)
    with socket.create_server(("127.0.0.1", 0)) as hanging:
        first = f"127.0.0.1:{hanging.getsockname()[1]}"
        view, request = ClusterView([first, ottla_cluster.grpc.split(",")[0]]), admin_pb2.GetMetadataRequest()
        await view.call(lambda stub, timeout: stub.GetMetadata(request, timeout=timeout), timeout_s=LIMIT_S)
        assert view.channel(first).get_state() is grpc.ChannelConnectivity.CONNECTING
        await view.close()


async def test_a_record_that_takes_longer_than_a_ping_may_arrives_on_one_connection(ottla_cluster, monkeypatch):
    value = os.urandom(900_000)
    async with link_to(ottla_cluster) as link:
        async with ottla.Admin(link.node) as admin:
            await admin.create_topic("scans", partitions=1)
        view = ClusterView(link.node)
        await view.refresh(["scans"])
        link.node = view.address_of(view.leader("scans", 0).node_id)
        await view.close()
        route_through(link, monkeypatch)
        link.bytes_per_s = len(value) / ((channels.PING_AFTER_MS + channels.PING_TIMEOUT_MS) / 1000 + 2)
        async with ottla.Producer(link.node) as producer:
            await producer.send_and_wait("scans", value)
        async with ottla.Consumer(link.node) as consumer:
            consumer.assign([("scans", 0)], start=0)
            assert [record.value for record in await consumer.poll(LIMIT_S / 2)] == [value]
        assert link.connections == 2


async def test_a_ping_ends_the_calls_to_a_node_that_hangs(ottla_cluster):
    async with link_to(ottla_cluster) as link:
        view, request = ClusterView(link.address), admin_pb2.GetMetadataRequest()
        await view.call(lambda stub, timeout: stub.GetMetadata(request, timeout=timeout))
        link.flows.clear()
        with pytest.raises(ottla.NoBrokerError, match="ping timeout"):
            await view.call(lambda stub, timeout: stub.GetMetadata(request, timeout=timeout), timeout_s=LIMIT_S)
        await view.close()
