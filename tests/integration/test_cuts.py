"""A node that is cut from its peers and comes back, in a network of its own."""

import asyncio
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import grpc.aio
import pytest
from confluent_kafka.admin import AdminClient

from ottla import Admin
from ottla.client.errors import ClientError
from ottla.v1.admin_pb2 import GetMetadataRequest
from ottla.v1.admin_pb2_grpc import AdminServiceStub
from tests.integration.load import Load, full_isr, leader
from tests.integration.own_network import in_own_network, network
from tests.support.timeouts import LIMIT_S

if TYPE_CHECKING:
    from ottla.v1.admin_pb2_grpc import AdminServiceAsyncStub

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("network-namespaces")]

# After a cut of this length, the kernel's next TCP retransmission would be 11 s later.
CUT_S = 14.0
HEALED_S = 9.0


async def serving(admin: Admin, count: int) -> None:
    """Wait until `count` brokers are unfenced and are voters. If the only voter is cut off, there is no failover."""
    async with asyncio.timeout(60):
        while True:
            with suppress(ClientError):
                brokers = (await admin.describe_cluster()).brokers
                replicas = (await admin.describe_quorum()).replicas
                if sum(not each.fenced for each in brokers) == sum(each.voter for each in replicas) == count:
                    return
            await asyncio.sleep(0.05)


async def in_sync_at(address: str, topic: str) -> None:
    """Wait until a node's metadata shows all replicas in sync. Asks that node directly, as others may be cut off."""
    async with grpc.aio.insecure_channel(address) as channel, asyncio.timeout(120):
        stub: AdminServiceAsyncStub = AdminServiceStub(channel)
        while True:
            found = await stub.GetMetadata(GetMetadataRequest(topics=[topic]))
            partitions = found.topics[0].partitions
            if all(len(each.isr) == len(each.replicas) for each in partitions):
                return
            await asyncio.sleep(0.02)


@pytest.mark.level("ci")
@in_own_network
def test_a_producer_leaves_a_leader_that_is_cut_off(tmp_path: Path) -> None:
    """The isolated leader is the producer's first address. It still answers, and does not know of a new leader."""

    async def scenario() -> None:
        with network(tmp_path) as nodes:
            async with Admin(nodes.bootstrap) as admin:
                await serving(admin, 3)
                await admin.create_topic("t", partitions=1, replication_factor=3)
                await full_isr(admin, "t")
                leader_id = await leader(admin, "t")
            first = nodes.hosts[leader_id].grpc
            others = [host.grpc for host in nodes.hosts.values() if host.grpc != first]
            load = Load(",".join([first, *others]), "t")
            async with load.running():
                await load.more_acks()
                nodes.isolate(leader_id)
                await load.more_acks(300)
                nodes.heal()
                await in_sync_at(others[0], "t")
            await load.check()

    asyncio.run(scenario())


@in_own_network
def test_replication_flows_soon_after_a_cut_has_healed(tmp_path: Path) -> None:
    """The kernel keeps doubling its retransmission interval for as long as the cut lasts."""

    async def scenario() -> float:
        with network(tmp_path) as nodes:
            async with Admin(nodes.bootstrap) as admin:
                await serving(admin, 3)
                await admin.create_topic("t", partitions=3, replication_factor=3)
                await full_isr(admin, "t")
                load = Load(nodes.bootstrap, "t")
                async with load.running():
                    await load.more_acks()
                    leads = await leader(admin, "t")
                    follows = next(each for each in nodes.hosts if each != leads)
                    nodes.isolate(follows)
                    await asyncio.sleep(CUT_S)
                    await load.more_acks()
                    nodes.heal()
                    healed_s = time.monotonic()
                    await in_sync_at(nodes.hosts[leads].grpc, "t")
                    took_s = time.monotonic() - healed_s
                await load.check()
            return took_s

    took_s = asyncio.run(scenario())
    print(f"in sync {took_s:.2f} s after the heal")
    assert took_s < HEALED_S


@in_own_network
def test_a_node_that_is_cut_off_says_so_and_what_it_knows(tmp_path: Path) -> None:
    """An operator may reach only this node. A Kafka client that starts there finds the new leaders."""

    async def alone(address: str) -> None:
        async with Admin(address) as admin, asyncio.timeout(60):
            while True:
                found = await admin.describe_cluster()
                if found.stale:
                    break
                await asyncio.sleep(0.05)
            assert len(found.brokers) == 3
            assert len((await admin.describe_quorum()).replicas) == 3

    def leaders(client: AdminClient) -> set[int]:
        found = client.list_topics("t", 30).topics["t"]
        return {each.leader for each in found.partitions.values()}

    async def run() -> None:
        with network(tmp_path) as nodes:
            async with Admin(nodes.bootstrap) as admin:
                await serving(admin, 3)
                await admin.create_topic("t", partitions=6, replication_factor=3)
                await full_isr(admin, "t")
                cut = await leader(admin, "t")
            nodes.isolate(cut)
            await alone(nodes.hosts[cut].grpc)
            client = AdminClient({"bootstrap.servers": nodes.hosts[cut].kafka})
            async with asyncio.timeout(LIMIT_S):
                # On a busy machine, a controller may renew its own lease late, and keep leading until it notices.
                while cut in await asyncio.to_thread(leaders, client):
                    pass

    asyncio.run(run())
