"""After an outage, partitions get leaders without an operator, and a damaged copy never wins against an intact one."""

import asyncio
import errno
from collections.abc import Sequence

import pytest

from ottla.client.cluster_check import check_cluster
from ottla.client.consumer import Consumer
from ottla.client.records import TopicPartition
from ottla.cluster.errors import OffsetNotAvailableError
from ottla.cluster.replication import applied_metadata, high_watermarks
from ottla.cluster.services.offsets import OffsetQuery
from ottla.cluster.services.produce import PartitionBatches
from ottla.kraft.metadata.replies import LeadersElected
from ottla.kraft.metadata.requests import ElectLeaders, RegisterBrokerRequest
from ottla.kraft.quorum_controller import QuorumController
from ottla.records.batch import iter_headers
from ottla.simulator.cluster import until
from ottla.simulator.disk import SimDisk, SimFile
from ottla.storage import log_checkpoint
from ottla.storage.batch_scan import SECTOR_BYTES
from tests.simulation.brokers import TOPIC, connect_clients, controller_id
from tests.simulation.object_storage.backed_up import LIMIT_S
from tests.simulation.one_partition import batch
from tests.simulation.replicated_topic import ReplicatedTopic, replicated_topic
from tests.simulation.topic_cluster import numbered
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time

RECORDS = range(20)
LOWEST_EPOCH_BYTE = 15


async def damage_log(cluster: ReplicatedTopic, node_id: int, damage: str) -> None:
    disk, (path,) = cluster.node(node_id).disk, cluster.segment_paths(node_id)
    data = disk.read_file(path)
    if damage == "last batch":
        disk.flip_bit(path, len(data) - 3)
    elif damage == "half":
        disk.overwrite(path, data[: len(data) // 2])
    else:
        await disk.remove(f"{TOPIC}-0")


def stray_logs(cluster: ReplicatedTopic) -> list[tuple[int, int, int]]:
    """Return the node, the start and the end of each stray log."""
    return [
        (broker.node_id, stray.start_offset, stray.end_offset)
        for broker in cluster.brokers()
        for stray in broker.replicas.stray_logs.known
    ]


async def start_without(cluster: ReplicatedTopic, off: int) -> None:
    """Start all nodes but one. Its machine has no power, so nothing refuses the connections to it."""
    others = [node_id for node_id in cluster.ids if node_id != off]
    for node_id in others:
        cluster.split(node_id, off)
    await cluster.start(*others)


async def stop_with_eligible(cluster: ReplicatedTopic) -> None:
    """Cut the power so that nodes 2 and 3 stay eligible."""
    await cluster.kill(1)
    await cluster.until_in_sync(2, 3)
    await cluster.cut_power(2, 3)


@pytest.mark.parametrize("is_known", [True, False])
@pytest.mark.parametrize("damage", ["last batch", "half", "folder"])
@pytest.mark.parametrize("victim", [2, 3])
async def test_a_damaged_replica_that_returns_first_is_not_elected(victim: int, damage: str, is_known: bool) -> None:
    async with replicated_topic((1, victim, 5 - victim)) as cluster:
        await cluster.fill(RECORDS)
        await asyncio.sleep(high_watermarks.INTERVAL_S + 1 if is_known else 0)
        await stop_with_eligible(cluster)
        await damage_log(cluster, victim, damage)
        await cluster.start(1, victim)
        await asyncio.sleep(10)
        assert (cluster.registration.leader, victim in cluster.registration.elr) == (-1, not is_known)
        await cluster.start(5 - victim)
        await cluster.until_in_sync()
        assert await cluster.read() == numbered(RECORDS)
        assert (cluster.replica_on(victim).log.log_end_offset, cluster.broker.image.unclean_elections) == (20, 0)


async def test_a_loss_is_remembered_until_a_controller_has_learnt_of_it() -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        await cluster.fill(RECORDS)
        await asyncio.sleep(high_watermarks.INTERVAL_S + 1)
        await stop_with_eligible(cluster)
        await damage_log(cluster, 2, "folder")
        cluster.node(2).start()
        await asyncio.sleep(2 * high_watermarks.INTERVAL_S)
        await cluster.node(2).leave()
        await cluster.start(1, 2)
        await until(lambda: cluster.registration.elr == (3,), 10, "the report")


async def test_after_the_wait_the_election_is_unclean_and_truncated_records_are_set_aside() -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        await cluster.configure({"eligible.leader.wait.ms": "8000"}, topic=None)
        await cluster.fill(RECORDS[:10])
        await cluster.kill(1)
        await cluster.fill(RECORDS[10:])
        await cluster.cut_power(2, 3)
        await damage_log(cluster, 2, "last batch")
        await cluster.start(1, 2)
        await asyncio.sleep(7)
        assert cluster.registration.leader == -1
        await until(lambda: cluster.registration.leader == 2, 4, "the end of the wait")
        await cluster.start(3)
        await cluster.until_in_sync()
        assert cluster.broker.image.unclean_elections == 1
        assert stray_logs(cluster) == [(3, 18, 20)]


@pytest.mark.parametrize("off", [1, 2, 3])
@pytest.mark.parametrize(
    ("outage", "min_isr"), [("power cut", "1"), ("power cut", "2"), ("stop together", "2"), ("stop in turn", "2")]
)
async def test_two_replicas_elect_a_leader_while_the_third_machine_stays_off(
    outage: str, min_isr: str, off: int
) -> None:
    async with replicated_topic((1, 2, 3), {"min.insync.replicas": min_isr}) as cluster:
        await cluster.fill(RECORDS)
        if outage == "power cut":
            await cluster.cut_power(1, 2, 3)
        elif outage == "stop together":
            await asyncio.gather(*(node.leave() for node in cluster.nodes))
        else:
            for node in cluster.nodes:
                await node.leave()
        await start_without(cluster, off)
        await until(lambda: len(cluster.registration.isr) == 2 and off not in cluster.registration.isr, 5, "the ISR")
        assert (await cluster.read(), cluster.registration.unclean_epoch) == (numbered(RECORDS), 0)


@pytest.mark.parametrize("returns", [0, 1])
async def test_a_controller_without_a_majority_ends_no_eligibility(returns: int) -> None:
    """The other nodes die together, and the controller a little later."""
    async with replicated_topic((1, 2, 3)) as cluster:
        await cluster.fill(RECORDS)
        controller = controller_id(cluster) or 0
        others = [node_id for node_id in cluster.ids if node_id != controller]
        await cluster.cut_power(*others)
        await asyncio.sleep(2)
        await cluster.cut_power(controller)
        await start_without(cluster, others[1 - returns])
        await until(lambda: set(cluster.registration.isr) == {controller, others[returns]}, 5, "the ISR")


async def test_a_start_without_a_quorum_keeps_the_proof_of_a_clean_stop() -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        await cluster.fill(RECORDS)
        for node in cluster.nodes:
            await node.leave()
        cluster.node(2).start()
        await asyncio.sleep(3)
        await cluster.node(2).leave()
        await start_without(cluster, 3)
        await until(lambda: cluster.registration.leader == 2, 5, "the election")


async def test_an_election_waits_for_a_replica_whose_registration_takes_long(monkeypatch: pytest.MonkeyPatch) -> None:
    """With thousands of partitions, the previous process leaves its ISRs in many log entries."""
    fence = QuorumController._fence_previous_incarnation

    async def slowly(controller: QuorumController, request: RegisterBrokerRequest) -> None:
        await fence(controller, request)
        await asyncio.sleep(4 if request.node_id == 1 else 0)

    configs = {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}
    async with replicated_topic((1, 2), configs) as cluster:
        await cluster.kill(2)
        await cluster.fill(RECORDS)
        await cluster.cut_power(1, 3)
        monkeypatch.setattr(QuorumController, "_fence_previous_incarnation", slowly)
        await cluster.start(1, 2, 3)
        await cluster.until_in_sync()
        assert await cluster.read() == numbered(RECORDS)


@pytest.mark.parametrize("change", ["shorter log", "crash before the clean stop"])
async def test_a_clean_stop_does_not_confirm_a_log_that_has_lost_records(change: str) -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        await cluster.node(1).leave()
        await cluster.fill(RECORDS[:-2])
        await cluster.replica_on(3).log.maintenance.checkpoint()
        disk = cluster.node(3).disk
        older_files = {path: content for path, content in disk.files().items() if path.startswith(f"{TOPIC}-0/")}
        await cluster.fill(RECORDS[-2:])
        await cluster.kill(2)
        await (cluster.node(3).leave() if change == "shorter log" else cluster.kill(3))
        await disk.remove(high_watermarks.FILE)
        for path, content in older_files.items():
            disk.overwrite(path, content)
        if change != "shorter log":
            await cluster.start(1, 3)
            await cluster.node(3).leave()
        await cluster.start(1, 3)
        await asyncio.sleep(10)
        assert cluster.registration.leader == -1
        await cluster.start(2)
        await cluster.until_in_sync()
        assert await cluster.read() == numbered(RECORDS)


async def lose_the_last_batch_of_the_only_eligible_replica(cluster: ReplicatedTopic) -> None:
    """Both replicas have all records. Node 2 dies first, and node 1 cannot tell its loss from a torn write."""
    await cluster.fill(RECORDS)
    await cluster.kill(2)
    await cluster.until_in_sync(1)
    await cluster.kill(1)
    await damage_log(cluster, 1, "last batch")


@pytest.mark.parametrize("delay_s", [0, 2])
async def test_the_only_eligible_replica_gives_way_to_a_log_that_contains_its_own(delay_s: float) -> None:
    async with replicated_topic((1, 2), {"min.insync.replicas": "1"}) as cluster:
        await lose_the_last_batch_of_the_only_eligible_replica(cluster)
        await cluster.start(1)
        await asyncio.sleep(delay_s)
        await cluster.start(2)
        await cluster.until_in_sync()
        assert (await cluster.read(), cluster.broker.image.unclean_elections) == (numbered(RECORDS), 0)


async def test_a_replica_that_was_not_compared_sets_aside_what_it_truncates() -> None:
    async with replicated_topic((1, 2), {"min.insync.replicas": "1"}) as cluster:
        await lose_the_last_batch_of_the_only_eligible_replica(cluster)
        await cluster.start(1)
        await until(lambda: cluster.registration.leader == 1, 4, "the end of the wait")
        await cluster.start(2)
        await cluster.until_in_sync()
        assert stray_logs(cluster) == [(2, 18, 20)]
        assert "may have been acknowledged" in (await check_cluster(connect_clients(cluster))).warnings[0]


@pytest.mark.parametrize("behind", [1, 2])
async def test_the_setting_for_unclean_elections_chooses_the_longest_running_log(behind: int) -> None:
    configs = {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}
    async with replicated_topic((3, 1, 2), configs, nodes=5) as cluster:
        for node_id, records in ((behind, RECORDS[:10]), (3 - behind, RECORDS[10:])):
            await cluster.fill(records)
            await cluster.kill(node_id)
            await until(lambda: len(cluster.registration.isr) == len(cluster.brokers()) - 2, LIMIT_S, "a smaller ISR")
        await cluster.write("only on node 3")
        await cluster.kill(3)
        await cluster.start(1, 2)
        await until(lambda: cluster.registration.leader in (1, 2), 3, "the election")
        assert (await cluster.read(), cluster.broker.image.unclean_elections) == (numbered(RECORDS), 1)


@pytest.mark.parametrize("obstacle", ["slow controller", "silent replica"])
async def test_an_operators_election_never_skips_a_running_replica(
    obstacle: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with replicated_topic((4, 5), {"min.insync.replicas": "1"}, nodes=5) as cluster:
        await cluster.fill(RECORDS)
        await cluster.kill(5)
        await cluster.until_in_sync(4)
        await asyncio.sleep(high_watermarks.INTERVAL_S + 1)
        await cluster.kill(4)
        await damage_log(cluster, 4, "last batch")
        await cluster.start(4, 5)
        controller = controller_id(cluster) or 0
        asked = cluster.node(min({1, 2, 3} - {controller})).broker
        assert asked is not None
        if obstacle == "slow controller":
            cluster.pause(controller)
            asyncio.get_running_loop().call_later(0.6, cluster.resume, controller)
        else:
            silent = cluster.node(5).broker
            assert silent is not None
            monkeypatch.setattr(silent.leaderless, "handle_rpc", lambda _: asyncio.Event().wait())
            reply = await asked.admin.change(ANYBODY, ElectLeaders(unclean=True), None)
            assert isinstance(reply, LeadersElected)
            assert (refusal := reply.partitions[0].refusal) is not None
            assert (refusal.retriable, "stop node 5" in refusal.message) == (True, True)
            monkeypatch.undo()
        await asked.admin.change(ANYBODY, ElectLeaders(unclean=True), None)
        await cluster.until_in_sync()
        assert await cluster.read() == numbered(RECORDS)


async def cut_power_with_holes(cluster: ReplicatedTopic, holes: Sequence[int]) -> None:
    """Cut all power while five more batches are written. On the nodes `holes`, one of their sectors is not stored."""
    await cluster.fill(RECORDS)
    for node in cluster.nodes:
        node.disk.sync_seconds = (0.05, 0.05)
    synced = len(cluster.node(1).disk.read_file(cluster.segment_paths(1)[0]))
    for _ in range(5):
        cluster.leader(TOPIC).produce.append_records(ANYBODY, [PartitionBatches(TOPIC, 0, batch(b"x" * 2000))], -1)
    await asyncio.sleep(0.04)
    (path,) = cluster.segment_paths(1)
    written = cluster.node(1).disk.read_file(path)
    await cluster.cut_power(*cluster.ids)
    for node_id in holes:
        cluster.node(node_id).disk.overwrite(path, written)
        sector = (synced + 2000) // SECTOR_BYTES + 2
        cluster.node(node_id).disk.patch(path, sector * SECTOR_BYTES, bytes(SECTOR_BYTES))


@pytest.mark.parametrize("holes", [(1,), (2, 3), (1, 2, 3)])
async def test_holes_in_unsynced_pages_need_no_operator(holes: tuple[int, ...]) -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        await cut_power_with_holes(cluster, holes)
        await cluster.start(1, 2, 3)
        await cluster.until_in_sync()
        await cluster.write("next")
        assert (await cluster.read()).items() >= numbered(RECORDS).items()
        finding = await check_cluster(connect_clients(cluster))
        assert (finding.problems, finding.warnings, cluster.registration.unclean_epoch) == ([], [], 0)
        assert any(name.endswith(".damaged") for name in cluster.node(holes[0]).disk.list(f"{TOPIC}-0"))


async def test_the_records_after_a_hole_become_a_stray_log_if_no_other_log_was_compared() -> None:
    async with replicated_topic((1,), nodes=1) as cluster:
        await cut_power_with_holes(cluster, (1,))
        await cluster.start(1)
        assert await cluster.write("next") == 21
        await until(lambda: stray_logs(cluster) == [(1, 21, 25)], LIMIT_S, "the stray log")
        finding = await check_cluster(connect_clients(cluster))
        assert (finding.problems, "may have been acknowledged" in finding.warnings[0]) == ([], True)
        await cluster.node(1).leave()
        await cluster.start(1)
        await cluster.write("later")
        assert len(cluster.folders(1, "-stray")) == 1


async def test_the_leading_zeros_of_a_batch_are_no_hole() -> None:
    async with replicated_topic((1,), nodes=1) as cluster:
        await cluster.fill(range(300))
        await cluster.cut_power(1)
        disk, (path,) = cluster.node(1).disk, cluster.segment_paths(1)
        positions = [at for at, _ in iter_headers(disk.read_file(path))]
        position = max(at for at in positions[:-1] if at % SECTOR_BYTES >= SECTOR_BYTES - 6)
        disk.flip_bit(path, position + 30)
        await cluster.start(1)
        await until(lambda: cluster.registration.leader == 1, LIMIT_S, "the election")
        assert cluster.replica_on(1).log.log_end_offset == 300


async def test_a_hole_below_the_stored_high_watermark_is_damage() -> None:
    async with replicated_topic((1,), nodes=1) as cluster:
        await cluster.fill(range(100))
        await cluster.broker.replicas.save_high_watermarks()
        await cluster.cut_power(1)
        cluster.node(1).disk.patch(cluster.segment_paths(1)[0], 4 * SECTOR_BYTES, bytes(SECTOR_BYTES))
        await cluster.start(1)
        await until(lambda: cluster.registration.leader == 1, LIMIT_S, "the election")
        assert (cluster.replica_on(1).log.log_end_offset, cluster.replica_on(1).log.is_damaged) == (100, True)


@pytest.mark.parametrize(("nodes", "code"), [(1, errno.EACCES), (3, errno.EACCES), (3, errno.EMFILE)])
async def test_logs_that_cannot_be_opened_for_one_start_need_no_unclean_election(
    nodes: int, code: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    open_file = SimDisk.open

    def refuse(disk: SimDisk, path: str, *, create: bool = False) -> SimFile:
        if path.startswith(f"{TOPIC}-0/"):
            raise OSError(code, "refused", path)
        return open_file(disk, path, create=create)

    async with replicated_topic(range(1, nodes + 1), nodes=nodes) as cluster:
        await cluster.fill(RECORDS)
        await asyncio.gather(*(node.leave() for node in cluster.nodes))
        with monkeypatch.context() as patch:
            patch.setattr(SimDisk, "open", refuse)
            await cluster.start(*cluster.ids)
            await asyncio.sleep(2 * high_watermarks.INTERVAL_S)
            assert cluster.registration.leader == -1
            await asyncio.gather(*(node.leave() for node in cluster.nodes))
        await cluster.start(*cluster.ids)
        await cluster.until_in_sync()
        assert (await cluster.read(), cluster.registration.unclean_epoch) == (numbered(RECORDS), 0)


@pytest.mark.parametrize(("damage", "end_offset"), [("last batch", 18), ("folder", 0)])
async def test_the_only_replica_leads_after_a_loss_through_an_unclean_election(damage: str, end_offset: int) -> None:
    async with replicated_topic((1,), nodes=1) as cluster:
        await cluster.fill(RECORDS)
        await asyncio.sleep(high_watermarks.INTERVAL_S + 1)
        await cluster.cut_power(1)
        await damage_log(cluster, 1, damage)
        await cluster.start(1)
        assert (await cluster.write("next"), cluster.broker.image.unclean_elections) == (end_offset, 1)


@pytest.mark.parametrize("path", [high_watermarks.FILE, applied_metadata.FILE])
async def test_a_node_starts_without_a_file_that_it_can_write_again(path: str) -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        await cluster.fill(RECORDS)
        await cluster.node(1).leave()
        cluster.node(1).disk.flip_bit(path, 20)
        await cluster.start(1)
        await cluster.until_in_sync()


async def test_a_deposed_leader_commits_nothing_under_a_lower_minimum() -> None:
    """It learns of its successor and of the new minimum in one step."""

    async with replicated_topic((1, 2, 3)) as cluster:
        controller = controller_id(cluster) or 0
        old, new = (node_id for node_id in cluster.ids if node_id != controller)
        await cluster.move_to(old, new)
        await cluster.configure({"eligible.leader.wait.ms": "0"}, topic=None)
        await cluster.write("first")
        await cluster.kill(new)
        await asyncio.gather(cluster.append(batch(b"uncommitted")), return_exceptions=True)
        await until(lambda: cluster.replica_on(old).leader().isr == {old}, LIMIT_S, "a smaller ISR")
        assert cluster.replica_on(old).log.log_end_offset == 2
        cluster.split(old, new)
        cluster.split(old, controller)
        cluster.node(new).start()
        await until(lambda: cluster.registration.leader == new, LIMIT_S, "a failover")
        await cluster.configure({"min.insync.replicas": "1"})
        await cluster.write("second")
        await asyncio.sleep(1)
        cluster.heal(old, controller)
        cluster.heal(controller, old)
        await until(lambda: cluster.replica_on(old).leader_epoch == cluster.registration.leader_epoch, 20, "news")
        assert cluster.replica_on(old).high_watermark == 1


async def test_a_new_leader_does_not_deny_a_record_that_may_be_committed() -> None:
    async with replicated_topic((1, 2)) as cluster:
        await cluster.write("early", at_ms=1000)
        await asyncio.sleep(1)
        await cluster.write("late", at_ms=2000)
        await cluster.kill(1)
        await until(lambda: cluster.replica_on(2).role.leader_epoch == 1, LIMIT_S, "a failover")
        find = cluster.leader(TOPIC, 0).offsets.find
        assert (await find(ANYBODY, TOPIC, 0, OffsetQuery.TIMESTAMP, 1000)).offset == 0
        assert isinstance((await find(ANYBODY, TOPIC, 0, OffsetQuery.TIMESTAMP, 2000)).error, OffsetNotAvailableError)


async def test_a_replaced_leader_does_not_deny_a_record_of_its_successor() -> None:
    """It still has its lease."""

    async with replicated_topic((1, 2, 3)) as cluster:
        controller = controller_id(cluster) or 0
        old, new = (node_id for node_id in cluster.ids if node_id != controller)
        await cluster.move_to(old, new, controller)
        await cluster.write("early", at_ms=1000)
        async with Consumer(connect_clients(cluster)) as consumer:
            where = TopicPartition(TOPIC, 0)
            assert (await consumer.offsets({where: 1000}))[where].offset == 0
            cluster.split(old, controller)
            cluster.split(old, new)
            await cluster.change_assignment(new, controller)
            await until(lambda: cluster.replica_on(new).leader_epoch > cluster.replica_on(old).leader_epoch, 1, "")
            await cluster.write("late", at_ms=2000)
            assert (await consumer.offsets({where: 2000}))[where].offset == 1


async def test_a_replica_that_has_forgotten_a_deletion_is_not_preferred() -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        await cluster.fill(RECORDS)
        assert (await cluster.leader(TOPIC, 0).delete_records.delete(ANYBODY, TOPIC, 0, 2)).error is None
        await until(lambda: all(cluster.replica_on(node).start_offset == 2 for node in cluster.ids), 5, "the start")
        for node_id in cluster.ids:
            await cluster.replica_on(node_id).log.maintenance.checkpoint()
        await asyncio.gather(*map(cluster.kill, cluster.ids))
        cluster.node(1).disk.flip_bit(f"{TOPIC}-0/{log_checkpoint.FILE_NAME}", 20)
        await asyncio.gather(cluster.start(1), cluster.start(2))
        await cluster.until_in_sync(1, 2)
        assert cluster.replica_on(cluster.registration.leader).start_offset == 2


async def leave_a_stale_replica(cluster: ReplicatedTopic) -> None:
    """Node 2 dies as the leader, with three batches that no follower has."""
    await cluster.fill(RECORDS)
    cluster.split(2, 1)
    cluster.split(2, 3)
    for _ in range(3):
        cluster.leader(TOPIC).produce.append_records(ANYBODY, [PartitionBatches(TOPIC, 0, batch(b"uncommitted"))], -1)
    await until(lambda: cluster.replica_on(2).log.flushed_offset == len(RECORDS) + 3, LIMIT_S, "the sync")
    await cluster.kill(2)
    cluster.heal_all()
    await cluster.until_in_sync(1, 3)


@pytest.mark.parametrize("idle_s", [0, 10])
async def test_a_wrong_epoch_on_a_stale_replica_replaces_no_acknowledged_record(idle_s: int) -> None:
    async with replicated_topic((2, 3, 1)) as cluster:
        await leave_a_stale_replica(cluster)
        offset = await cluster.write("acknowledged")
        await asyncio.sleep(idle_s)
        await cluster.cut_power(1, 3)
        disk, path = cluster.node(2).disk, cluster.segment_paths(2)[-1]
        *_, (position, _) = iter_headers(disk.files()[path])
        disk.flip_bit(path, position + LOWEST_EPOCH_BYTE)
        await cluster.start(1, 2, 3)
        await cluster.until_in_sync()
        assert (await cluster.read())[offset] == "acknowledged"
        await cluster.move_to(2, 3, 1)
        assert (await cluster.read())[offset] == "acknowledged"


async def test_a_stale_replica_brings_no_deleted_records_back() -> None:
    async with replicated_topic((2, 3, 1)) as cluster:
        await leave_a_stale_replica(cluster)
        await until(lambda: cluster.replica().high_watermark == len(RECORDS), LIMIT_S, "the new leader")
        await cluster.delete_before(10)
        # Followers store the start offset with their next checkpoint.
        await asyncio.sleep(60)
        await cluster.cut_power(1, 3)
        await cluster.start(1, 2, 3)
        await cluster.until_in_sync()
        assert min(await cluster.read()) == 10
