"""Damaged replicas are found and repaired without an operator, as long as any replica has an intact copy."""

import asyncio
import errno

import pytest

from ottla.client.admin import Admin
from ottla.client.cluster_check import check_cluster
from ottla.client.errors import BrokerError
from ottla.client.repair import find_damage, scrub_cluster
from ottla.cluster.node.broker import Broker
from ottla.cluster.repair.repairs import HAND_OVER_RETRY_S
from ottla.cluster.services.fetch import Isolation
from ottla.cluster.services.offsets import OffsetQuery
from ottla.cluster.services.produce import PartitionBatches
from ottla.kraft.metadata.requests import ElectLeaders
from ottla.records.batch import iter_headers
from ottla.simulator.cluster import until
from ottla.storage.errors import LogDamagedError, LogOfflineError
from ottla.storage.log_directory import IDENTITY_FILE
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.object_storage.backed_up import LIMIT_S
from tests.simulation.one_partition import start
from tests.simulation.replicated_topic import ReplicatedTopic, replicated_topic
from tests.simulation.transactions.clients import RawProducer
from tests.storage.batches import batch, batches_of, values_of
from tests.support.callers import ANYBODY
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time

NODES = (1, 2, 3)
SMALL = {"segment.bytes": "400"}
COMPACTED = SMALL | {"cleanup.policy": "compact", "delete.retention.ms": "0", "min.cleanable.dirty.ratio": "0"}
RECORDS = {offset: str(offset) for offset in range(30)}


def broker_of(cluster: ReplicatedTopic, node_id: int) -> Broker:
    broker = cluster.node(node_id).broker
    assert broker is not None
    return broker


def flip(cluster: ReplicatedTopic, node_id: int, number: int, byte: int = 65, *, segment: int = 0) -> None:
    """Flip a bit in a batch, given by its place in a segment."""
    disk, path = cluster.node(node_id).disk, cluster.segment_paths(node_id)[segment]
    disk.flip_bit(path, [position for position, _ in iter_headers(disk.files()[path])][number] + byte, 6)


async def until_equal(cluster: ReplicatedTopic, nodes: tuple[int, ...] = NODES) -> None:
    def is_intact() -> bool:
        brokers = [broker_of(cluster, node_id) for node_id in nodes]
        return not any(broker.repairs.has_damage() or broker.repairs.unreadable_logs() for broker in brokers)

    await cluster.until_in_sync()
    await until(is_intact, LIMIT_S, "the repairs")
    await cluster.until_in_sync()
    first, *others = (values_of(cluster.replica_on(node_id).log) for node_id in nodes)
    assert all(values == first for values in others)


@pytest.mark.parametrize("segment_bytes", ["400", "100000"])
async def test_a_scrub_repairs_three_replicas_that_are_damaged_in_one_segment(segment_bytes: str) -> None:
    async with replicated_topic(NODES, {"segment.bytes": segment_bytes}) as cluster:
        await cluster.fill(range(30))
        await cluster.until_in_sync()
        for node_id, byte in zip(NODES, (65, 7, 15), strict=True):
            flip(cluster, node_id, node_id, byte)
        async with Admin(connect_clients(cluster)) as admin:
            await scrub_cluster(admin)
            assert (await find_damage(admin, LIMIT_S)).problems() == []
        await until_equal(cluster)
        assert [broker_of(cluster, node_id).repairs.repaired_segments for node_id in NODES] == [1, 1, 1]
        assert await cluster.read() == RECORDS


async def test_a_replica_counts_as_damaged_until_its_slow_disk_has_the_repair() -> None:
    async with replicated_topic(NODES) as cluster:
        await cluster.fill(range(30))
        await cluster.until_in_sync()
        flip(cluster, 2, 3)
        (damaged,) = cluster.segment_paths(2)
        cluster.node(2).disk.sync_seconds = 0.4, 0.4
        assert await scrub_all(cluster) == []
        assert damaged not in cluster.segment_paths(2)


FAULTS = [
    "a batch",
    "the last batch",
    "the last epoch",
    "the first segment",
    "a middle segment",
    "all segments",
    "log.checkpoint",
    "partition.meta",
    "no log.checkpoint",
    "no partition.meta",
]


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("seed", seeds(2))
async def test_the_leader_is_damaged_while_all_nodes_are_without_power(fault: str, seed: int) -> None:
    async with replicated_topic(NODES, SMALL, seed=seed) as cluster:
        await cluster.fill(range(24))
        await cluster.delete_before(10)
        await asyncio.sleep(1)
        await cluster.fill(range(24, 30))
        for node in cluster.nodes:
            await node.cut_power()
        disk, paths = cluster.node(1).disk, cluster.segment_paths(1)
        if fault == "a batch":
            flip(cluster, 1, 0, segment=-1)
        elif fault.startswith("the last"):
            flip(cluster, 1, -1, 65 if fault == "the last batch" else 14, segment=-1)
        elif "segment" in fault:
            for path in {"the first segment": paths[:1], "a middle segment": paths[-2:-1]}.get(fault, paths):
                await disk.remove(path)
        elif fault.startswith("no "):
            await disk.remove(f"{TOPIC}-0/{fault[3:]}")
        else:
            disk.flip_bit(f"{TOPIC}-0/{fault}", 20)
        for node in cluster.nodes:
            node.start()
        await cluster.until_in_sync()
        broker_of(cluster, 1).scrub.start_now()
        await asyncio.sleep(5)
        await until_equal(cluster)
        if fault in ("a batch", "the last epoch", "a middle segment"):
            assert broker_of(cluster, 1).repairs.repaired_segments == 1, "intact records were copied again"
        await cluster.move_to(*NODES)
        assert await cluster.read() == {offset: str(offset) for offset in range(10, 30)}
        assert not any(cluster.folders(node_id, "-stray") for node_id in NODES)


async def test_a_leader_whose_uncommitted_records_are_damaged_gives_way_to_an_eligible_replica() -> None:
    """Its log is the longest after an outage, but no follower can copy it."""

    async with replicated_topic(NODES) as cluster:
        await cluster.fill(range(30))
        for node_id in (2, 3):
            cluster.split(1, node_id)
        for _ in range(3):
            broker_of(cluster, 1).produce.append_records(ANYBODY, [PartitionBatches(TOPIC, 0, batch(b"late"))], 1)
        await asyncio.sleep(0.1)
        assert cluster.replica_on(1).log.flushed_offset == 33
        for node in cluster.nodes:
            await node.cut_power()
        flip(cluster, 1, -2)
        cluster.heal_all()
        for node_id in (1, 2):
            cluster.node(node_id).start()
        await until(lambda: cluster.node(1).serves and cluster.registration.isr == (1,), LIMIT_S, "the longest log")
        cluster.node(3).start()
        await until_equal(cluster)
        assert (await cluster.read()).items() >= RECORDS.items()
        assert not cluster.registration.unclean_epoch


@pytest.mark.parametrize("partitions", [(), ((TOPIC, 0),)], ids=["all", "named"])
@pytest.mark.parametrize(("copied", "leader", "kept"), [(30, 2, 30), (20, 1, 28)])
async def test_an_operators_unclean_election_chooses_the_most_complete_log(
    copied: int, leader: int, kept: int, partitions: tuple[tuple[str, int], ...]
) -> None:
    """The last in-sync replica loses its last batch, so no replica is eligible."""
    async with replicated_topic((1, 2), {"min.insync.replicas": "1"}) as cluster:
        await cluster.fill(range(copied))
        await cluster.kill(2)
        await cluster.until_in_sync(1)
        await cluster.fill(range(copied, 30))
        await broker_of(cluster, 1).replicas.save_high_watermarks()
        await cluster.kill(1)
        flip(cluster, 1, -1)
        await cluster.start(1, 2)
        await until(lambda: cluster.registration.last_known_elr == (1,), LIMIT_S, "the report of the loss")
        await until(lambda: all(broker.eligible for broker in cluster.broker.image.brokers.values()), LIMIT_S, "all")
        await cluster.change(ElectLeaders(unclean=True, partitions=partitions))
        assert cluster.registration.leader == leader
        await until_equal(cluster, (1, 2))
        assert await cluster.read() == {offset: str(offset) for offset in range(kept)}


async def test_both_old_logs_stay_until_a_copy_is_verified_and_leave_no_stray_log() -> None:
    async with replicated_topic(NODES) as cluster:
        await cluster.fill(range(30))
        replicas = broker_of(cluster, 2).replicas
        for count in (1, 2):
            # A request with an old partition epoch is dropped.
            await broker_of(cluster, 2).admin.catch_up()
            replicas.copy_again(cluster.replica_on(1).identity, "a test")
            await until(lambda: len(cluster.folders(2, "-replaced")) == count, LIMIT_S, "the old log")  # noqa: B023
            await cluster.until_in_sync()
        await until(lambda: not cluster.folders(2, "-replaced"), LIMIT_S, "the removal")
        assert not cluster.folders(2, "-stray")


async def test_a_new_replica_catches_up_after_the_repair_of_its_leader() -> None:
    async with replicated_topic((1, 2), SMALL) as cluster:
        await cluster.fill(range(30))
        flip(cluster, 1, 2)
        await cluster.move_to(*NODES)
        await until_equal(cluster)


async def test_a_leader_that_cannot_read_hands_over_and_leads_again_when_it_can() -> None:
    async with replicated_topic(NODES, SMALL) as cluster:
        rebalance = {"auto.leader.rebalance.enable": "true", "leader.imbalance.check.interval.seconds": "2"}
        await cluster.configure(rebalance, topic=None)
        await cluster.fill(range(30))
        cluster.node(1).disk.fail_reads = errno.EIO
        assert await cluster.read() == RECORDS
        await cluster.until_in_sync()
        epoch = cluster.registration.leader_epoch
        await asyncio.sleep(2 * HAND_OVER_RETRY_S)
        assert (cluster.registration.leader, cluster.registration.leader_epoch) == (2, epoch)
        cluster.node(1).disk.fail_reads = 0
        await until(lambda: cluster.registration.leader == 1, LIMIT_S, "the preferred leader")
        await until_equal(cluster)


async def test_a_coordinator_loads_its_log_after_the_repair() -> None:
    async with replicated_topic(NODES) as cluster:
        for offset in range(5):
            await cluster.commit_offset(offset)
        registration = cluster.broker.image.partition("__consumer_offsets", 0)
        assert registration is not None
        for node_id in set(NODES) - {registration.leader}:
            disk = cluster.node(node_id).disk
            (path,) = (path for path in disk.files() if path.startswith("__consumer_offsets") and ".log" in path)
            disk.flip_bit(path, list(iter_headers(disk.files()[path]))[node_id][0] + 4)
        await cluster.node(registration.leader).leave()
        assert await cluster.offset() == 4


async def test_records_without_an_intact_copy_fail_the_check_until_their_loss_is_accepted() -> None:
    async with replicated_topic(NODES, SMALL) as cluster:
        await cluster.fill(range(30))
        await cluster.until_in_sync()
        for node_id in NODES:
            flip(cluster, node_id, 1)
        flip(cluster, 1, 2)
        bootstrap = connect_clients(cluster)
        async with Admin(bootstrap) as admin:
            await scrub_cluster(admin)
            await find_damage(admin, 5)
            for node in cluster.nodes:
                await node.cut_power()
            for node in cluster.nodes:
                node.start()
            await cluster.until_in_sync()
            epoch = cluster.registration.leader_epoch
            await asyncio.sleep(2 * HAND_OVER_RETRY_S)
            assert cluster.registration.leader_epoch == epoch
            (problem,) = (await check_cluster(bootstrap)).problems
            assert f"`ottla cluster accept-loss {TOPIC} --partition 0 --offsets 2-3`" in problem
            with pytest.raises(LogDamagedError, match="no replica has these records"):
                await cluster.fetch_once(2)
            with pytest.raises(BrokerError, match="not a damaged range: it has 2-3"):
                await admin.accept_loss(TOPIC, 0, 2, 5)

            follower = cluster.node(max(set(NODES) - {cluster.registration.leader}))
            await follower.leave()
            with pytest.raises(BrokerError, match=f"node {follower.node_id} does not answer"):
                await admin.accept_loss(TOPIC, 0, 2, 3)
            follower.start()
            await cluster.until_in_sync()
            await admin.accept_loss(TOPIC, 0, 2, 3)
        await until_equal(cluster)
        assert (await check_cluster(bootstrap, LIMIT_S)).problems == []
        assert await cluster.read() == {offset: value for offset, value in RECORDS.items() if offset not in (2, 3)}
        assert batches_of(cluster.replica_on(1).log) == batches_of(cluster.replica_on(3).log)


async def test_a_replica_that_was_down_has_the_only_intact_copy() -> None:
    async with replicated_topic(NODES, SMALL) as cluster:
        await cluster.fill(range(30))
        await cluster.until_in_sync()
        await cluster.node(3).leave()
        for node_id in (1, 2):
            flip(cluster, node_id, 1)
        async with Admin(connect_clients(cluster)) as admin:
            await scrub_cluster(admin)
            problems = (await find_damage(admin, 2)).problems()
        assert "at offsets 2 to 3, and is not repaired yet: node 3 does not answer" in problems[0]
        cluster.node(3).start()
        await until_equal(cluster)
        assert await cluster.read() == RECORDS


async def test_a_repair_does_not_bring_back_a_key_whose_tombstone_is_gone() -> None:
    async with replicated_topic(NODES, COMPACTED) as cluster:
        for node_id in (1, 2):
            # Only node 3 compacts.
            broker_of(cluster, node_id).housekeeping.compact = lambda: asyncio.sleep(0)  # type: ignore[method-assign]
        await write_keys_and_a_tombstone(cluster)
        assert cluster.replica_on(3).log.state.purged_offset > 7
        await cluster.node(3).leave()
        flip(cluster, 3, 1)
        cluster.node(3).start()
        await cluster.until_in_sync()
        broker_of(cluster, 3).scrub.start_now()
        await until(lambda: bool(cluster.folders(3, "-replaced")), LIMIT_S, "a new copy")
        await cluster.until_in_sync()
        await cluster.move_to(3, 1, 2)
        latest = {record.key: record.value for record in await cluster.records()}
        assert latest.pop(b"deleted", None) is None
        assert len(latest) == 28


async def scrub_all(cluster: ReplicatedTopic) -> list[str]:
    """Return the problems that remain."""
    async with Admin(connect_clients(cluster)) as admin:
        await scrub_cluster(admin)
        return (await find_damage(admin, LIMIT_S)).problems()


async def write_keys_and_a_tombstone(cluster: ReplicatedTopic) -> None:
    """Offset 7 deletes the key of offset 1."""
    for number in range(30):
        await cluster.write(None if number == 7 else number, key="deleted" if number in (1, 7) else str(number))
        await asyncio.sleep(0.1)


@pytest.mark.parametrize("replicas", [NODES, (1,)])
async def test_a_page_of_another_topic_is_not_served(replicas: tuple[int, ...]) -> None:
    async with replicated_topic(replicas) as cluster:
        for _ in range(10):
            await cluster.write("own")
        disk, (path,) = cluster.node(1).disk, cluster.segment_paths(1)
        foreign = b"".join(batch(b"bad", key=b"k", base_offset=offset, leader_epoch=0) for offset in range(10))
        assert len(foreign) == len(disk.files()[path])
        disk.patch(path, 170, foreign[170:530])
        assert len(await scrub_all(cluster)) == (replicas != NODES)
        if replicas == NODES:
            assert await cluster.read() == dict.fromkeys(range(10), "own")
        else:
            with pytest.raises(LogDamagedError):
                await cluster.fetch_once(4)


@pytest.mark.parametrize("damage", [((1, 13), (3, 11), (5, 9)), ((1, 13), (7,))])
async def test_distrusted_batches_are_used_if_another_replica_has_their_neighbours(
    damage: tuple[tuple[int, ...], ...],
) -> None:
    nodes = NODES[: len(damage)]
    async with replicated_topic(nodes) as cluster:
        await cluster.fill(range(30))
        await cluster.until_in_sync()
        await cluster.cut_power(*NODES)
        for node_id, numbers in zip(nodes, damage, strict=True):
            for number in numbers:
                flip(cluster, node_id, number)
        await cluster.start(*NODES)
        await until_equal(cluster, nodes)
        assert await cluster.read() == RECORDS


async def test_distrusted_batches_stay_until_a_silent_replica_can_confirm_them() -> None:
    """Only node 1 has batch 5, and only node 3 has its neighbours."""
    async with replicated_topic(NODES) as cluster:
        await cluster.fill(range(30))
        await cluster.until_in_sync()
        await cluster.node(3).leave()
        for node_id, numbers in ((1, (3, 7)), (2, (4, 5, 6)), (3, (5,))):
            for number in numbers:
                flip(cluster, node_id, number)
        problems = await scrub_all(cluster)
        assert "node 3 does not answer" in problems[0]
        await cluster.start(3)
        assert await scrub_all(cluster) == []
        await until_equal(cluster)
        assert await cluster.read() == RECORDS


async def remove_folder(cluster: ReplicatedTopic, node_id: int) -> None:
    """Remove the folder of a running replica, which notices that at its next checkpoint."""
    replica = cluster.replica_on(node_id)
    await cluster.node(node_id).disk.remove(f"{TOPIC}-0")
    with pytest.raises(LogOfflineError) as raised:
        await replica.log.maintenance.checkpoint()
    replica.went_offline(raised.value)


@pytest.mark.parametrize("node_id", [1, 2], ids=["leader", "follower"])
async def test_a_log_whose_folder_is_removed_is_copied_again_while_its_node_serves(node_id: int) -> None:
    async with replicated_topic(NODES, SMALL) as cluster:
        await cluster.fill(range(30))
        disk, was_eligible = cluster.node(node_id).disk, []

        def note_new_log(_step: str) -> None:
            if disk.exists(f"{TOPIC}-0"):
                was_eligible.append(node_id in (*cluster.registration.isr, *cluster.registration.elr))

        await remove_folder(cluster, node_id)
        disk.on_step = note_new_log
        await until(lambda: was_eligible, 2, "a new log")
        assert not was_eligible[0]
        await until_equal(cluster)
        assert cluster.node(node_id).serves
        await cluster.move_to(node_id, 3 - node_id, 3)
        assert await cluster.read() == RECORDS


async def test_the_only_replica_gets_no_empty_log_when_its_folder_is_removed() -> None:
    async with replicated_topic((1,), SMALL) as cluster:
        await cluster.fill(range(30))
        await remove_folder(cluster, 1)
        await asyncio.sleep(30)
        assert cluster.node(1).serves
        assert not cluster.node(1).disk.exists(f"{TOPIC}-0")
        bootstrap = connect_clients(cluster)
        assert f"the folder {TOPIC}-0 was removed" in str((await check_cluster(bootstrap)).problems)
        async with Admin(bootstrap) as admin:
            await admin.delete_topic(TOPIC)
        await until(lambda: not broker_of(cluster, 1).replicas.removed_logs, LIMIT_S, "the deletion")
        await asyncio.sleep(1)
        assert not broker_of(cluster, 1).replicas.has_unreadable_logs


async def restart_with_unreadable_log(cluster: ReplicatedTopic, node_id: int) -> None:
    await cluster.cut_power(node_id)
    cluster.node(node_id).disk.flip_bit(f"{TOPIC}-0/{IDENTITY_FILE}", 20)
    await cluster.start(node_id)


async def test_the_only_replica_gets_no_empty_log_when_its_unreadable_folder_is_moved_away() -> None:
    async with replicated_topic((1,), SMALL) as cluster:
        await cluster.fill(range(30))
        await restart_with_unreadable_log(cluster, 1)
        disk = cluster.node(1).disk
        disk.rename(f"{TOPIC}-0", "moved")
        await asyncio.sleep(30)
        assert not disk.exists(f"{TOPIC}-0")
        assert "node 1 cannot open a log" in str((await check_cluster(connect_clients(cluster))).problems)
        await cluster.cut_power(1)
        disk.rename("moved", f"{TOPIC}-0")
        disk.flip_bit(f"{TOPIC}-0/{IDENTITY_FILE}", 20)
        await cluster.start(1)
        await cluster.until_in_sync()
        assert await cluster.read() == RECORDS


async def test_an_unreadable_log_that_is_moved_away_is_copied_again() -> None:
    async with replicated_topic(NODES, SMALL) as cluster:
        await cluster.fill(range(30))
        await restart_with_unreadable_log(cluster, 2)
        cluster.node(2).disk.rename(f"{TOPIC}-0", "moved")
        await until_equal(cluster)
        assert not broker_of(cluster, 2).replicas.has_unreadable_logs


async def test_compacted_logs_with_a_transaction_repair_each_other_in_several_segments() -> None:
    async with replicated_topic((1, 2), COMPACTED) as cluster:
        producer = await RawProducer(cluster, True).init()
        await write_keys_and_a_tombstone(cluster)
        await producer.send("committed")
        await producer.end(commit=True)
        for number in range(30, 50):
            await cluster.write(None if number == 35 else number, key=str(number))
            await asyncio.sleep(0.1)
        assert cluster.replica_on(1).log.state.purged_offset > 30
        records = await cluster.records()
        for node_id in (1, 2):
            for segment in (0, 2):
                flip(cluster, node_id, node_id, segment=segment)
        assert await scrub_all(cluster) == []
        assert await cluster.records() == records


async def test_a_log_that_gets_batches_without_a_tombstone_counts_as_purged() -> None:
    """Otherwise a replica that has missed the tombstone could continue from it, and would keep the deleted key."""
    async with replicated_topic((1, 2), COMPACTED | {"delete.retention.ms": "5000"}) as cluster:
        await write_keys_and_a_tombstone(cluster)
        with cluster.replica_on(2).compaction.pause():
            await asyncio.sleep(5)
            await cluster.write("x" * 400)
            await cluster.write("x" * 400)
            leader, log = cluster.replica_on(1).log, cluster.replica_on(2).log
            # The purged offset rises before the segment is replaced.
            await until(lambda: all(base != 7 for base, _, _ in batches_of(leader)), LIMIT_S, "the tombstone's removal")
            assert (log.state.purged_offset, log.compacted_offset > 7) == (0, True)
            for number in (0, -1):
                flip(cluster, 2, number, segment=1)
            assert await scrub_all(cluster) == []
            assert (log.state.purged_offset, 7 in [offset for offset, _, _ in batches_of(log)]) == (8, False)


async def test_a_copy_that_cannot_be_mixed_becomes_a_stray_log_when_the_loss_is_accepted() -> None:
    async with replicated_topic((1, 2), COMPACTED) as cluster:
        with cluster.replica_on(2).compaction.pause():
            await write_keys_and_a_tombstone(cluster)
            flip(cluster, 1, 2)
            flip(cluster, 2, 0, segment=1)
            problem, _ = await scrub_all(cluster)
        assert "the copy of node 2 cannot be mixed with this log, and will be kept as a stray log" in problem
        assert f"`ottla cluster accept-loss {TOPIC} --partition 0 --offsets 3-3`" in problem
        async with Admin(connect_clients(cluster)) as admin:
            await admin.accept_loss(TOPIC, 0, 3, 3)
        await until(lambda: not broker_of(cluster, 2).repairs.has_damage(), LIMIT_S, "a new copy")
        await until_equal(cluster, (1, 2))
        assert {record.offset for record in await cluster.records()} == set(range(30)) - {1, 3, 7}
        strays = broker_of(cluster, 2).replicas.stray_logs
        (stray,) = await strays.all()
        assert [header.base_offset for _, header in iter_headers(await strays.read(stray.folder, 0))] == [3]


async def set_aside_the_last_copy(cluster: ReplicatedTopic, *, is_foreign: bool = False) -> None:
    """Node 2 cannot open its log, and node 1 finds its own damage only when node 2 copies it."""
    await cluster.fill(range(30))
    await cluster.kill(2)
    disk = cluster.node(2).disk
    disk.flip_bit(f"{TOPIC}-0/partition.meta", 20)
    if is_foreign:
        (path,) = cluster.segment_paths(2)
        disk.overwrite(path, b"".join(batch(b"a", b"b", base_offset=n, leader_epoch=0) for n in range(0, 30, 2)))
        await disk.remove(f"{TOPIC}-0/log.checkpoint")
    flip(cluster, 1, 3)
    await cluster.start(2)
    await until(broker_of(cluster, 1).repairs.has_damage, LIMIT_S, "the damage")


async def test_a_leader_is_repaired_from_a_log_that_was_set_aside() -> None:
    async with replicated_topic((1, 2)) as cluster:
        await set_aside_the_last_copy(cluster)
        await until_equal(cluster, (1, 2))
        assert await cluster.read() == RECORDS
        await until(lambda: not cluster.folders(2, "-replaced"), LIMIT_S, "the removal of the old log")
        assert not cluster.folders(2, "-stray")


@pytest.mark.parametrize("remedy", ["accept-loss", "reassign"])
async def test_an_old_log_that_may_be_of_another_topic_is_neither_used_nor_deleted(remedy: str) -> None:
    async with replicated_topic((1, 2)) as cluster:
        await set_aside_the_last_copy(cluster, is_foreign=True)
        (problem,) = await scrub_all(cluster)
        assert "the copy of the old log of node 2 cannot be mixed" in problem
        if remedy == "reassign":
            await cluster.change_assignment(1)
        else:
            async with Admin(connect_clients(cluster)) as admin:
                await admin.accept_loss(TOPIC, 0, 6, 7)
            await until_equal(cluster, (1, 2))
        await until(lambda: not cluster.folders(2, "-replaced"), LIMIT_S, "the end of the old log")
        assert len(cluster.folders(2, "-stray")) == 1


async def test_an_old_log_stays_until_the_new_copy_was_read_back() -> None:
    """The new copy is damaged as it is written, and then the leader's at the same offsets."""
    async with replicated_topic((1, 2), SMALL) as cluster:
        await cluster.fill(range(30))
        broker_of(cluster, 2).replicas.copy_again(cluster.replica_on(2).identity, "a test")
        disk = cluster.node(2).disk

        def damage_both(_step: str) -> None:
            if cluster.folders(2, "-replaced") and len(cluster.segment_paths(2)) > 1:
                disk.on_step = None
                for node_id in (1, 2):
                    flip(cluster, node_id, 1)

        disk.on_step = damage_both
        await until(lambda: disk.on_step is None, LIMIT_S, "a new copy")
        await until(lambda: not cluster.folders(2, "-replaced"), LIMIT_S, "the removal of the old log")
        assert await scrub_all(cluster) == []
        assert await cluster.read() == RECORDS


async def test_a_damaged_leader_is_repaired_from_a_follower_that_it_refuses() -> None:
    """The follower's log is longer, and it cannot learn the high watermark until the leader knows its epochs."""
    async with replicated_topic((1, 2)) as cluster:
        # No checkpoint has the epochs of these records.
        broker_of(cluster, 2).housekeeping.apply_retention = lambda: asyncio.sleep(0)  # type: ignore[method-assign]
        await cluster.fill(range(30))
        cluster.split(1, 2)
        broker_of(cluster, 1).produce.append_records(ANYBODY, [PartitionBatches(TOPIC, 0, batch(b"late"))], 1)
        await until(lambda: cluster.replica_on(1).log.flushed_offset == 31, LIMIT_S, "the longer log")
        await cluster.cut_power(*NODES)
        flip(cluster, 2, -5)
        cluster.heal_all()
        await cluster.start(2, 3)
        await until(lambda: cluster.registration.leader == -1, LIMIT_S, "no leader")
        await cluster.change(ElectLeaders(unclean=True))
        assert not cluster.replica_on(2).log.damage.is_complete
        await cluster.start(1)
        await until_equal(cluster, (1, 2))
        assert await cluster.read() == RECORDS


async def test_a_scrub_begins_by_itself_keeps_its_rate_and_continues_after_a_restart() -> None:
    async with replicated_topic(NODES, {"segment.bytes": "70000"}) as cluster:
        for _ in range(60):
            await cluster.write("x" * 66_000)
        flip(cluster, 2, 0, segment=-2)
        await cluster.configure({"log.scrub.interval.ms": "50000", "log.scrub.max.bytes.per.second": "66000"}, None)
        await until(lambda: broker_of(cluster, 2).scrub.is_running, 120, "a scrub")
        await asyncio.sleep(40)
        assert 39 <= broker_of(cluster, 2).scrub.read_bytes // 66_000 <= 41
        await cluster.node(2).kill()
        cluster.node(2).start()
        await cluster.until_in_sync()
        broker = broker_of(cluster, 2)
        await until(lambda: broker.scrub.position.completed_ms > 0, 60, "the end of the scrub")
        assert broker.scrub.read_bytes // 66_000 <= 30
        await until_equal(cluster)
        assert broker.repairs.repaired_segments == 1


async def test_a_voter_whose_vote_was_deleted_does_not_start() -> None:
    cluster = await start(0)
    node = cluster.node(1)
    await node.kill()
    await node.disk.remove(next(each for each in node.disk.files() if each.endswith("/quorum-state")))
    node.start()
    await until(lambda: not node.alive, 5.0, "the node to end")
    assert "quorum-state was removed" in node.take_outcome()
    await cluster.stop()


async def test_damage_that_hides_transactions_does_not_look_like_the_end_of_the_log() -> None:
    async with replicated_topic(NODES) as cluster:
        await cluster.fill(range(30))
        await cluster.until_in_sync()
        await cluster.cut_power(*NODES)
        for node_id in NODES:
            flip(cluster, node_id, 5)
        await cluster.start(*NODES)
        await cluster.until_in_sync()
        assert (await cluster.fetch_once(0)).next_offset == 10
        for offset in (10, 20):
            with pytest.raises(LogDamagedError):
                await cluster.fetch_once(offset)
        find = cluster.leader(TOPIC, 0).offsets.find
        latest = await find(ANYBODY, TOPIC, 0, OffsetQuery.LATEST, -1, Isolation.READ_COMMITTED)
        assert isinstance(latest.error, LogDamagedError)


async def test_the_start_of_a_leader_epoch_gets_a_checksum_soon() -> None:
    """The first batch of an epoch could otherwise pass for the last one of the epoch before."""

    async with replicated_topic(NODES) as cluster:
        await cluster.fill(range(10))
        await cluster.move_to(2, 1, 3)
        await cluster.fill(range(10, 20))
        await asyncio.sleep(1)
        await cluster.cut_power(1)
        disk, (path,) = cluster.node(1).disk, cluster.segment_paths(1)
        position, header = list(iter_headers(disk.files()[path]))[5]
        assert header.partition_leader_epoch == 1
        disk.flip_bit(path, position + 15)
        await cluster.start(1)
        await cluster.until_in_sync()
        async with Admin(connect_clients(cluster)) as admin:
            await scrub_cluster(admin)
        await until_equal(cluster)
        assert batches_of(cluster.replica_on(1).log) == batches_of(cluster.replica_on(2).log)
