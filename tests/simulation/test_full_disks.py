"""Full disks do not block nodes with space (S7)."""

import asyncio

import pytest

from ottla.cluster.listeners.http.health import ReadyPage, ReadyStatePage
from ottla.cluster.replication.disk_guard import MAX_FILL_BYTES_PER_S, POLL_MAX_S, POLL_S, RESERVE_BYTES
from ottla.cluster.services.fetch import FetchPosition
from ottla.cluster.services.produce import ACKS_ALL
from ottla.errors import OttlaError
from ottla.kraft.metadata.requests import DeleteTopics
from ottla.simulator.cluster import SimCluster, SimNode, until
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.disk_reserve import RESERVE_FILE_BYTES
from ottla.storage.errors import DiskFullError
from tests.simulation import one_partition
from tests.simulation.brokers import TOPIC, leader_id
from tests.simulation.object_storage.backed_up import URL, backed_up_cluster
from tests.simulation.one_partition import leading, new_isr, produce, retain
from tests.simulation.replicated_topic import replicated_topic
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time


async def start(seed: int, **settings: int) -> SimCluster:
    """Start a cluster with one partition, on disks so small that the nodes check their free space often."""
    cluster = await one_partition.start(seed, **settings)
    for node_id in (1, 2, 3):
        cluster.node(node_id).disk.capacity = int(POLL_S * MAX_FILL_BYTES_PER_S)
    await asyncio.sleep(POLL_MAX_S)
    return cluster


def fill(node: SimNode) -> None:
    """Fill the node's disk, except for the space reserved for metadata."""
    node.disk.capacity = node.disk.used_bytes() + RESERVE_BYTES - 1


def fill_up(node: SimNode) -> None:
    """Fill the node's disk completely, as if another program's files had used the reserve and the reserve file."""
    node.disk.set_reserve(0)
    node.disk.capacity = node.disk.used_bytes()


@pytest.mark.level("ci")
@pytest.mark.parametrize("seed", range(3))
async def test_a_leader_with_a_full_disk_hands_on_to_one_that_has_room(seed: int) -> None:
    """The old leader stays in the ISR until it cannot append a record, and leads again once it has space."""

    cluster = await start(seed, lag_time_max_ms=60_000)
    old_id = leader_id(cluster)
    assert old_id is not None
    node = cluster.node(old_id)
    fill(node)
    await until(lambda: leader_id(cluster) != old_id, 2.0, "a leader with room")
    epoch = next((await leading(cluster)).replicas.led()).leader_epoch
    await asyncio.sleep(20.0)
    new = next((await leading(cluster)).replicas.led())
    assert new.leader_epoch == epoch, "preferred, it got them back in between"
    for _ in range(20):
        await produce(await leading(cluster), ACKS_ALL, 5.0)
        await asyncio.sleep(1.0)
        assert leader_id(cluster) != old_id
    assert [set(each.advertised_metadata.full) for each in cluster.brokers()] == 3 * [{old_id}], "all know"
    node.disk.capacity = None
    await until(lambda: leader_id(cluster) == old_id, 30.0, "its return")
    assert not any(each.advertised_metadata.full for each in cluster.brokers())
    await cluster.stop()


async def test_when_all_disks_are_full_the_leader_refuses_reads_on_and_recovers() -> None:
    """S7: the leader rejects a write before appending it, with a retriable error, and recovers without a restart."""

    cluster = await start(3)
    node = cluster.node(leader_id(cluster) or 0)
    broker = node.broker
    assert broker is not None
    await produce(broker, ACKS_ALL, 1.0)
    for each in cluster.nodes:
        each.disk.capacity = each.disk.used_bytes() + RESERVE_BYTES // 2
    await asyncio.sleep(2.0)
    broker = await leading(cluster)  # The last broker to notice its full disk.
    end = broker.partitions.serve(TOPIC, 0).log.log_end_offset
    with pytest.raises(DiskFullError) as raised:
        await produce(broker, ACKS_ALL, 1.0)
    assert raised.value.retriable
    assert broker.partitions.serve(TOPIC, 0).log.log_end_offset == end
    found = broker.fetch.read(ANYBODY, FetchPosition(TOPIC, 0, 0, -1, 1 << 20), 1 << 20, reads=BLOCKING)
    assert found.next_offset == 1
    await retain(cluster, 7_200_000)
    for each in cluster.nodes:
        each.disk.capacity = None
    await asyncio.sleep(2.0)
    await produce(await leading(cluster), ACKS_ALL, 1.0)
    await cluster.stop()


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("leads", [True, False])
async def test_a_disk_without_any_room_holds_nobody_up(leads: bool, seed: int) -> None:
    """The node cannot persist who the new leader is, so it cannot follow. Producers must not wait for it."""

    cluster = await start(seed, lag_time_max_ms=60_000)
    old_id = leader_id(cluster)
    assert old_id is not None
    node = next(each for each in cluster.nodes if (each.node_id == old_id) is leads)
    fill_up(node)
    await asyncio.sleep(3.0)
    for _ in range(10):
        await produce(await leading(cluster), ACKS_ALL, 1.0)
        await asyncio.sleep(0.5)
    node.disk.capacity = None
    await until(lambda: len(new_isr(cluster)) == 3, 20.0, "a full ISR")
    await cluster.stop()


@pytest.mark.parametrize("seed", range(4))
async def test_a_follower_with_a_full_disk_holds_nobody_up_and_comes_back(seed: int) -> None:
    """S7: the follower asks to leave the ISR long before `replica.lag.time.max.ms`, but stays if min ISR needs it."""

    cluster = await start(seed, lag_time_max_ms=60_000)
    leads = leader_id(cluster)
    assert leads is not None
    broker = cluster.node(leads).broker
    (partition,) = broker.replicas.led()
    followers = [node for node in cluster.nodes if node.node_id != leads]
    fill(followers[0])
    await asyncio.sleep(1.0)
    await produce(broker, ACKS_ALL, 1.0)
    await until(lambda: len(partition.leader().isr) == 2, 1.0, "a smaller ISR")
    for _ in range(50):
        await produce(broker, ACKS_ALL, 0.5)
        await asyncio.sleep(0.1)
        assert followers[0].node_id not in partition.leader().isr, "back, and still full"

    fill(followers[1])
    await asyncio.sleep(1.0)
    with pytest.raises(OttlaError) as refusal:
        await produce(broker, ACKS_ALL, 3.0)
    assert refusal.value.retriable
    assert len(partition.leader().isr) == 2, "min.insync.replicas"
    for node in followers:
        node.disk.capacity = None
    await until(lambda: len(partition.leader().isr) == 3, 10.0, "a full ISR")
    await produce(broker, ACKS_ALL, 1.0)
    await cluster.stop()


async def test_a_deletion_on_the_leader_frees_a_followers_full_disk() -> None:
    """Operators are told to shorten retention, but the full follower used to stop listening and keep all records."""

    cluster = await start(5)
    leads = leader_id(cluster)
    assert leads is not None
    broker = cluster.node(leads).broker
    (partition,) = broker.replicas.led()
    await produce(broker, ACKS_ALL, 1.0, bytes(100_000))
    full = next(node for node in cluster.nodes if node.node_id != leads)
    fill(full)
    await asyncio.sleep(1.0)
    await produce(broker, ACKS_ALL, 1.0)
    await until(lambda: len(partition.leader().isr) == 2, 5.0, "a smaller ISR")
    await asyncio.sleep(5.0)
    await broker.delete_records.delete(ANYBODY, TOPIC, 0, -1)
    await until(lambda: len(partition.leader().isr) == 3, 60.0, "a full ISR")
    await cluster.stop()


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("deletion", ["retention", "records", "topic"])
async def test_deleting_works_on_disks_that_another_program_keeps_full(deletion: str, nodes: int) -> None:
    async with replicated_topic(range(1, nodes + 1), {"min.insync.replicas": "1"}, nodes=nodes) as cluster:
        await cluster.write("x" * 100_000)
        await cluster.until_in_sync()

        async def take_free_space() -> None:
            while any(cluster.segment_paths(node_id) for node_id in cluster.ids):
                for node in cluster.nodes:
                    node.disk.capacity = node.disk.used_bytes()
                await asyncio.sleep(0.1)

        async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
            tasks.create_task(take_free_space())
            await asyncio.sleep(2 * POLL_MAX_S)
            if deletion == "retention":
                await retain(cluster, 1000)
            elif deletion == "records":
                await cluster.delete_before(-1)
            else:
                await cluster.change(DeleteTopics(names=(TOPIC,)))
        for node in cluster.nodes:
            assert node.disk.reserved_bytes() < RESERVE_FILE_BYTES
            node.disk.capacity = None
        await until(lambda: {node.disk.reserved_bytes() for node in cluster.nodes} == {RESERVE_FILE_BYTES}, 10, "space")


@pytest.mark.parametrize("page_type", [ReadyPage, ReadyStatePage])
async def test_the_health_page_warns_of_a_full_disk(page_type: type[ReadyPage | ReadyStatePage]) -> None:
    cluster = await start(1)
    node = cluster.node(2)
    readiness = node.broker.readiness
    readiness.opened()

    async def status_and_warning() -> tuple[int, bool]:
        response = await page_type(readiness).get(None)
        return response.status, b'"warning":"the disk is full' in b"".join(response.body)

    assert await status_and_warning() == (200, False)
    fill(node)
    await asyncio.sleep(POLL_MAX_S)
    assert await status_and_warning() == (200, True)
    fill_up(node)
    await retain(cluster, 1_000_000)
    await until(lambda: readiness.reason, 30.0, "the end of readiness")
    assert await status_and_warning() == (503, True)
    node.disk.capacity = None
    await until(lambda: not readiness.reason and not readiness.is_disk_full, 30.0, "its return")
    assert await status_and_warning() == (200, False)
    await cluster.stop()


@pytest.mark.parametrize("is_backed_up", [False, True])
@pytest.mark.parametrize("deletion", ["records", "retention.bytes"])
async def test_deleting_a_part_of_the_active_segment_frees_all_full_disks(deletion: str, is_backed_up: bool) -> None:
    async with backed_up_cluster(3, url=URL if is_backed_up else "") as cluster:
        await cluster.create({})
        for number in range(20):
            await cluster.write(str(number % 10) * 100_000)
        await asyncio.sleep(1)
        for node in cluster.nodes:
            node.disk.capacity = node.disk.used_bytes() + RESERVE_BYTES - 1_000_000
        await until(lambda: all(len(broker.full_disks()) == 3 for broker in cluster.brokers()), 10, "full disks")
        if deletion == "records":
            await cluster.delete_before(15)
        else:
            await cluster.configure({"retention.bytes": "500000"})
        await until(lambda: not any(broker.full_disks() for broker in cluster.brokers()), 10, "free space")
        assert await cluster.write("new") == 20
        for node in cluster.nodes:
            node.disk.capacity = None
        await cluster.restart_all()
        assert await cluster.read() == {offset: str(offset % 10) * 100_000 for offset in range(15, 20)} | {20: "new"}
        if is_backed_up:
            assert not await cluster.problems_of(await cluster.back_up())
