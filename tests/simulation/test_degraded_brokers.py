"""A broker that is alive but slow, half connected or without file descriptors delays writes for a few seconds only."""

import asyncio
import errno
import random
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any, NoReturn

import grpc.aio
import pytest

from ottla.chaos.targets.impairments import Impairment, ImpairmentKind, Impairments
from ottla.client.admin import Admin
from ottla.client.cluster_check import check_cluster
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import NoBrokerError
from ottla.client.producer import Producer
from ottla.client.repair import scrub_cluster
from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.services.fetch import FetchClient, FetchPosition
from ottla.cluster.services.produce import ACKS_LEADER, PartitionBatches
from ottla.kraft.metadata.degradation import Degradation, Reason
from ottla.kraft.metadata.image import MetadataImage, PartitionRegistration
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.kraft.metadata.soft_state import health_judge
from ottla.simulator.cluster import SimCluster, until
from ottla.simulator.loop import simulate
from ottla.storage.disk_reads import BLOCKING
from ottla.v1 import admin_pb2 as pb
from ottla.v1.log_pb2 import Record
from ottla.v1.messaging_pb2 import PublishRequest
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub
from tests.simulation.brokers import TOPIC, connect_clients, controller_id
from tests.simulation.one_partition import batch
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time

FAST_SYNC_S = (0.0005, 0.004)
FAST_ACK_S = 0.1
RECOVERY_S = 10.0
CI = pytest.mark.level("ci")


class Cluster(SimCluster):
    """Nodes with fast disks and the default lag time."""

    def __init__(self, seed: int, nodes: int) -> None:
        super().__init__(seed, nodes, lag_time_max_ms=30_000)
        self.sync_seconds = FAST_SYNC_S
        for node in self.nodes:
            node.disk.sync_seconds = FAST_SYNC_S
        self.bootstrap = connect_clients(self)
        self.producer = Producer(self.bootstrap)
        self.impairments = Impairments(random.Random(seed))

    @property
    def image(self) -> MetadataImage:
        return max((broker.image for broker in self.brokers()), key=lambda image: image.offset)

    def partition(self, topic: str = TOPIC) -> PartitionRegistration:
        partition = self.image.partition(topic, 0)
        assert partition is not None
        return partition

    def degradations(self) -> set[Degradation]:
        return {fault for broker in self.brokers() for fault in broker.lease.health.degradations}

    def roles(self) -> list[int]:
        """Return the ids of the controller and of the other nodes."""
        return sorted(self.ids, key=lambda node_id: node_id != controller_id(self))

    async def create(self, replicas: Sequence[int], name: str = TOPIC, configs: Mapping[str, str] = {}) -> None:
        topic = NewTopic(name=name, assignments=(tuple(replicas),), configs={"min.insync.replicas": "2", **configs})
        broker = self.node(self.roles()[0]).broker
        assert broker is not None
        await broker.admin.change(ANYBODY, CreateTopics(topics=(topic,)), 5.0)
        await asyncio.sleep(1.0)

    def slow_disk(self, node_id: int, sync_s: float) -> None:
        self.node(node_id).disk.sync_seconds = (0.9 * sync_s, 1.1 * sync_s)

    def impair_links(self, node_ids: Sequence[int], kind: ImpairmentKind, amount: float) -> None:
        """Impair all links of these nodes, and no others. It replaces the links that `cut` changes."""
        links = [(source, target) for source in self.ids for target in self.ids if {source, target} & {*node_ids}]
        self.network.links = self.impairments
        self.impairments.set_fault(0, [Impairment(kind, *link, amount) for link in links])

    async def seconds_until_fast(self, seconds: int = 20, interval_s: float = 1.0, size: int = 100) -> float:
        """Write for some seconds. Returns when the last slow acknowledgement arrived, 0 if all were fast."""
        loop = asyncio.get_running_loop()
        began_s, slow_until_s = loop.time(), 0.0

        async def write() -> None:
            nonlocal slow_until_s
            sent_s = loop.time()
            await self.producer.send_and_wait(TOPIC, bytes(size), partition=0)
            if loop.time() - sent_s > FAST_ACK_S:
                slow_until_s = loop.time() - began_s

        async with asyncio.TaskGroup() as tasks:
            while loop.time() < began_s + seconds:
                tasks.create_task(write())
                await asyncio.sleep(interval_s)
        return slow_until_s

    async def assert_quiet(self) -> None:
        """Check that the metadata does not change during several rounds of leader rebalancing."""
        offset = self.image.offset
        await asyncio.sleep(25.0)
        assert self.image.offset == offset


@asynccontextmanager
async def running(nodes: int = 3, seed: int = 0) -> AsyncIterator[Cluster]:
    cluster = Cluster(seed, nodes)
    await cluster.found()
    await until(lambda: all(node.serves for node in cluster.nodes), 30.0, "all nodes")
    try:
        async with cluster.producer:
            yield cluster
    finally:
        await cluster.stop()


async def with_victim(cluster: Cluster, role: str, configs: Mapping[str, str] = {}) -> int:
    """Create the topic on three nodes, and return the one with this role."""
    controller, one, other = cluster.roles()
    victim = controller if "controller" in role else one
    rest = [node_id for node_id in (other, one, controller) if node_id != victim]
    await cluster.create([victim, *rest] if "leader" in role else [*rest, victim], configs=configs)
    return victim


@pytest.mark.parametrize("role", ["follower", pytest.param("leader", marks=CI), "controller and leader"])
@pytest.mark.parametrize("sync_s", [pytest.param(0.3, marks=CI), 3.0, pytest.param(8.0, marks=CI)])
async def test_a_node_with_a_slow_disk_is_replaced_and_returns(role: str, sync_s: float) -> None:
    async with running() as cluster:
        victim = await with_victim(cluster, role)
        await cluster.create(cluster.partition().replicas, "idle")
        cluster.slow_disk(victim, sync_s)
        assert 0 < await cluster.seconds_until_fast() <= RECOVERY_S
        assert victim not in (controller_id(cluster), *cluster.partition().isr, *cluster.partition("idle").isr)
        await cluster.assert_quiet()
        assert not cluster.image.brokers[victim].fenced
        problems = (await check_cluster(cluster.bootstrap)).problems
        assert f"node {victim} is degraded: its disk is far slower than the others'" in problems
        cluster.node(victim).disk.sync_seconds = FAST_SYNC_S
        await asyncio.sleep(5.0)
        assert victim not in cluster.partition().isr, "the waiting time"
        await until(lambda: victim in cluster.partition().isr, 20.0, "its return")
        await until(lambda: cluster.partition().leader == cluster.partition().preferred_leader, 10.0, "a rebalance")


@CI
def test_a_slow_disk_is_found_under_heavy_load() -> None:
    async def run() -> None:
        async with running() as cluster:
            cluster.slow_disk(await with_victim(cluster, "leader"), 0.3)
            assert 0 < await cluster.seconds_until_fast(12, interval_s=0.05, size=200_000) <= RECOVERY_S

    simulate(run())


@pytest.mark.parametrize("case", ["all are slow", pytest.param("detection is off", marks=CI)])
async def test_nothing_moves(case: str) -> None:
    async with running() as cluster:
        victim = await with_victim(cluster, "leader")
        if case == "detection is off":
            async with Admin(cluster.bootstrap) as admin:
                await admin.alter_configs(
                    pb.ConfigResource(type=pb.RESOURCE_TYPE_BROKER), set_={"slow.broker.detection.enable": "false"}
                )
        offset = cluster.image.offset
        for node_id in cluster.ids if case == "all are slow" else [victim]:
            cluster.slow_disk(node_id, 0.4)
        await cluster.seconds_until_fast(15)
        assert (cluster.partition().partition_epoch, cluster.degradations()) == (0, set())
        assert cluster.image.offset <= offset + 1, "only producer ids"


@CI
@pytest.mark.parametrize("role", ["follower", "leader", "controller and leader"])
def test_a_node_whose_messages_are_slow_is_replaced(role: str) -> None:
    async def run() -> None:
        async with running() as cluster:
            victim = await with_victim(cluster, role)
            for peer_id in set(cluster.ids) - {victim}:
                cluster.slow_down(peer_id, victim, 0.45)
            assert 0 < await cluster.seconds_until_fast() <= RECOVERY_S
            assert cluster.degradations() == {Degradation(victim, Reason.SLOW_RESPONSES)}
            assert controller_id(cluster) != victim

    simulate(run())


@CI
@pytest.mark.parametrize("role", ["controller", "other"])
@pytest.mark.parametrize("ends", ["crash", "planned stop"])
def test_a_slow_node_returns_at_once_when_it_is_needed(ends: str, role: str) -> None:
    """Without the controller, its vote decides the election, although it arrives after the election timeout."""

    async def run() -> None:
        async with running() as cluster:
            victim = await with_victim(cluster, "follower")
            cluster.slow_disk(victim, 3.0)
            await cluster.seconds_until_fast(10)
            controller, other = (node_id for node_id in cluster.roles() if node_id != victim)
            node = cluster.node(controller if role == "controller" else other)
            assert node.broker is not None
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(cluster.seconds_until_fast(15))
                await asyncio.sleep(1.0)
                if ends == "planned stop":
                    async with asyncio.timeout(RECOVERY_S):
                        await node.broker.stop_permission.wait(60.0)
                    assert victim in cluster.partition().isr
                    await node.leave()
                else:
                    await node.kill()
                await until(lambda: victim in cluster.partition().isr, 20.0, "its return")
            assert await cluster.seconds_until_fast(1) < 15.0, "slow, but available"

    simulate(run())


@pytest.mark.parametrize("next_fault", ["crash", pytest.param("slow disk", marks=CI)])
def test_a_node_does_not_wait_for_its_return_when_another_fails(
    next_fault: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(health_judge, "FIRST_WAIT_MS", 300_000)

    async def run() -> None:
        async with running() as cluster:
            controller, leader, follower = cluster.roles()
            await cluster.create([leader, follower, controller])
            cluster.cut(leader, follower)
            await until(lambda: follower not in cluster.partition().isr, RECOVERY_S, "a smaller ISR")
            cluster.heal_all()
            await asyncio.sleep(5.0)
            assert follower not in cluster.partition().isr
            if next_fault == "crash":
                await cluster.kill(controller)
            else:
                cluster.slow_disk(controller, 3.0)
            assert await cluster.seconds_until_fast(15) <= RECOVERY_S
            assert set(cluster.partition().isr) == {leader, follower}

    simulate(run())


async def test_a_new_controller_knows_the_slow_node() -> None:
    async with running() as cluster:
        victim = await with_victim(cluster, "leader")
        cluster.slow_disk(victim, 0.3)
        await cluster.seconds_until_fast(10)
        before, old = cluster.partition(), cluster.node(cluster.roles()[0]).broker
        await old.quorum_port.hand_over()
        assert controller_id(cluster) not in (victim, old.node_id)
        await asyncio.sleep(15.0)
        assert cluster.partition() == before


@pytest.mark.parametrize("directions", ["both", pytest.param("out", marks=CI), pytest.param("in", marks=CI)])
@pytest.mark.parametrize(
    "ends", [(1, 2), pytest.param((1, 0), marks=CI), pytest.param((0, 1), marks=CI)], ids=["brokers", "to", "from"]
)
async def test_one_broken_link_delays_writes_briefly(ends: tuple[int, int], directions: str) -> None:
    """The link is between the leader and a follower. One of them may be the controller."""

    async with running() as cluster:
        leader, follower = (cluster.roles()[end] for end in ends)
        await cluster.create([leader, follower, *set(cluster.ids) - {leader, follower}])
        if directions != "in":
            cluster.cut(leader, follower)
        if directions != "out":
            cluster.cut(follower, leader)
        assert 0 < await cluster.seconds_until_fast(12) <= 7.0
        await cluster.assert_quiet()
        cluster.heal_all()
        await until(lambda: len(cluster.partition().isr) == 3, 20.0, "a full ISR")


@pytest.mark.parametrize(("nodes", "min_isr"), [(3, 3), pytest.param(5, 2, marks=CI), pytest.param(5, 1, marks=CI)])
async def test_a_leader_that_reaches_too_few_followers_is_replaced(nodes: int, min_isr: int) -> None:
    async with running(nodes) as cluster:
        leader, *followers = cluster.roles()[::-1][:3]
        await cluster.create([leader, *followers], configs={"min.insync.replicas": str(min_isr)})
        for follower in set(followers) - {controller_id(cluster)}:
            cluster.cut(leader, follower)
            cluster.cut(follower, leader)
        assert 0 < await cluster.seconds_until_fast(12) <= 7.0
        assert cluster.partition().leader != leader
        await cluster.assert_quiet()


@pytest.mark.parametrize("role", ["leader", "follower", pytest.param("controller and leader", marks=CI)])
@pytest.mark.parametrize(("kind", "amount"), [("mtu", 1400), pytest.param("throttle", 10_000, marks=CI)])
async def test_a_node_that_answers_pings_but_cannot_replicate_is_replaced(
    role: str, kind: ImpairmentKind, amount: float
) -> None:
    async with running() as cluster:
        victim = await with_victim(cluster, role)
        await cluster.create(cluster.partition().replicas, "idle")
        cluster.impair_links([victim], kind, amount)
        assert 0 < await cluster.seconds_until_fast(30, size=20_000) <= RECOVERY_S
        assert victim not in (*cluster.partition().isr, *cluster.partition("idle").isr)
        assert any("records wait for seconds" in text for text in (await check_cluster(cluster.bootstrap)).problems)
        cluster.impair_links([], kind, amount)
        await until(lambda: victim in cluster.partition().isr, 20.0, "its return")
        await until(lambda: cluster.partition().leader == cluster.partition().preferred_leader, 10.0, "a rebalance")


@CI
@pytest.mark.parametrize("role", ["leader", "controller and leader"])
async def test_a_leader_is_replaced_although_its_links_drop_the_metadata_that_says_so(role: str) -> None:
    async with running() as cluster:
        victim = await with_victim(cluster, role)
        wide = NewTopic(name="wide", assignments=(cluster.partition().replicas,) * 50)
        await cluster.brokers()[0].admin.change(ANYBODY, CreateTopics(topics=(wide,)), 5.0)
        await asyncio.sleep(1.0)
        cluster.impair_links([victim], "mtu", 1400)
        assert 0 < await cluster.seconds_until_fast(30, size=20_000) <= RECOVERY_S
        assert victim not in cluster.partition().isr


async def test_a_leader_remembers_its_late_followers_while_its_lease_lapses(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running() as cluster:
        victim = await with_victim(cluster, "leader")
        broker = cluster.node(victim).broker
        assert broker is not None
        cluster.impair_links([victim], "mtu", 1400)
        writing = asyncio.ensure_future(cluster.seconds_until_fast(20, size=20_000))
        await asyncio.sleep(3.0)
        # As when the links drop the answers to its heartbeats: it does not serve, but is not fenced either.
        with monkeypatch.context() as lapse:
            holds = BrokerLease.holds.fget
            lapse.setattr(BrokerLease, "holds", property(lambda lease: lease is not broker.lease and holds(lease)))
            await asyncio.sleep(3.5)
        assert 6.5 < await writing <= RECOVERY_S


@pytest.mark.parametrize("leaders", [1, pytest.param(2, marks=CI)])
async def test_a_controller_whose_links_drop_the_isr_changes_steps_aside_once(leaders: int) -> None:
    async with running() as cluster:
        victim, one, other = cluster.roles()
        assignments = ((one, other, victim), (other, one, victim))[:leaders] * 20
        topic = NewTopic(name=TOPIC, assignments=assignments, configs={"min.insync.replicas": "2"})
        await cluster.brokers()[0].admin.change(ANYBODY, CreateTopics(topics=(topic,)), 5.0)
        await asyncio.sleep(1.0)
        cluster.impair_links([victim], "mtu", 1400)
        async with asyncio.timeout(RECOVERY_S):
            sent = [await cluster.producer.send(TOPIC, bytes(5000), partition=number) for number in range(leaders)]
            await asyncio.gather(*sent)
        term = max(broker.driver.node.term for broker in cluster.brokers())
        assert await cluster.seconds_until_fast(15, size=5000) == 0
        (controller,) = (broker for broker in cluster.brokers() if broker.controller.active)
        assert controller.node_id != victim
        assert controller.driver.node.term == term


@pytest.mark.parametrize("cause", ["throttle", "unreadable files"])
async def test_a_partition_that_cannot_catch_up_does_not_degrade_a_link(
    cause: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running() as cluster, Admin(cluster.bootstrap) as admin:
        _, leader, follower = cluster.roles()
        await cluster.create([leader, follower], configs={"leader.replication.throttled.replicas": "*"})
        await cluster.producer.send_and_wait(TOPIC, b"first", partition=0)
        topic = pb.ConfigResource(type=pb.RESOURCE_TYPE_TOPIC, name=TOPIC)
        await admin.alter_configs(topic, set_={"min.insync.replicas": "1"})
        await cluster.node(follower).leave()
        for _ in range(10):
            await cluster.producer.send_and_wait(TOPIC, cluster.rng.randbytes(200_000), partition=0)
        await admin.alter_configs(topic, set_={"min.insync.replicas": "2"})
        disk, open_file = cluster.node(follower).disk, cluster.node(follower).disk.open

        def refuse(path: str, **how: bool) -> Any:
            if path.startswith(f"{TOPIC}-0/"):
                raise OSError(errno.EACCES, "Permission denied", path)
            return open_file(path, **how)

        if cause == "throttle":
            rate = {"leader.replication.throttled.rate": "10000"}
            await admin.alter_configs(pb.ConfigResource(type=pb.RESOURCE_TYPE_BROKER), set_=rate)
        else:
            monkeypatch.setattr(disk, "open", refuse)
        await cluster.start(follower)
        await asyncio.sleep(15.0)
        assert not cluster.image.brokers[follower].fenced
        assert (cluster.partition().isr, cluster.degradations()) == ((leader,), set())


@CI
async def test_a_link_that_drops_the_subscriptions_of_a_needed_follower_is_degraded() -> None:
    async with running() as cluster:
        _, leader, follower = cluster.roles()
        topic = NewTopic(name=TOPIC, assignments=((leader, follower),) * 50, configs={"min.insync.replicas": "2"})
        await cluster.brokers()[0].admin.change(ANYBODY, CreateTopics(topics=(topic,)), 5.0)
        await asyncio.sleep(1.0)
        await cluster.node(follower).leave()
        async with Producer(cluster.bootstrap, acks="leader") as producer:
            await producer.send_and_wait(TOPIC, b"a", partition=0)
        cluster.network.links = cluster.impairments
        cluster.impairments.set_fault(0, [Impairment("mtu", follower, leader, 1400)])
        await cluster.start(follower)
        slow_link = Degradation(min(leader, follower), Reason.SLOW_LINK, max(leader, follower))
        await until(lambda: slow_link in cluster.degradations(), RECOVERY_S, "a slow link")


async def test_a_leader_that_was_cut_off_blames_no_link_when_it_returns() -> None:
    async with running() as cluster:
        controller, leader, other = cluster.roles()
        await cluster.create([leader, controller, other])
        writing = asyncio.ensure_future(cluster.seconds_until_fast(3, 0.05))
        await asyncio.sleep(1)
        for node_id in (controller, other):
            cluster.cut(leader, node_id)
            cluster.cut(node_id, leader)
        await asyncio.sleep(12)
        cluster.heal_all()
        await asyncio.gather(writing, asyncio.sleep(5))
        assert (cluster.degradations(), len(cluster.partition().isr)) == (set(), 3)


async def test_a_follower_outside_the_isr_sends_its_readers_to_the_leader() -> None:
    async with running() as cluster:
        victim = await with_victim(cluster, "follower")
        cluster.impair_links([victim], "mtu", 1400)
        await cluster.seconds_until_fast(8, size=20_000)
        broker = cluster.node(victim).broker
        assert broker is not None
        position, reader = FetchPosition(TOPIC, 0, 0, -1, 1000), FetchClient(any_replica=True)
        fetched = broker.fetch.read(ANYBODY, position, 1000, reader=reader, reads=BLOCKING)
        assert isinstance(fetched.error, NotLeaderOrFollowerError)


async def test_an_eligible_replica_replaces_a_leader_that_is_alone_in_the_isr() -> None:
    async with running() as cluster:
        victim = await with_victim(cluster, "leader")
        offset = (await cluster.producer.send_and_wait(TOPIC, b"committed", partition=0)).offset
        for broker in cluster.brokers():
            broker.replicas.set_lag_time_max(500)
        await asyncio.sleep(15.0)
        cluster.impair_links([victim], "mtu", 1400)
        sent = await cluster.producer.send(TOPIC, bytes(20_000), partition=0)
        await until(lambda: cluster.partition().isr == (victim,), 3.0, "an ISR without followers")
        async with asyncio.timeout(RECOVERY_S):
            assert (await sent).offset == offset + 1
        assert (cluster.partition().leader != victim, cluster.image.unclean_elections) == (True, 0)


@CI
@pytest.mark.parametrize("role", ["leader", "follower"])
async def test_a_node_whose_disk_is_slow_only_for_records_is_replaced(
    role: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running() as cluster:
        victim = await with_victim(cluster, role)
        sync = cluster.node(victim).disk.sync

        async def slow_sync(files: Sequence[Any]) -> None:
            await asyncio.sleep(sum(len(file.node.content) - len(file.node.durable) for file in files) / 10_000)
            await sync(files)

        monkeypatch.setattr(cluster.node(victim).disk, "sync", slow_sync)
        assert 0 < await cluster.seconds_until_fast(40, size=20_000) <= RECOVERY_S
        assert victim not in cluster.partition().isr


async def test_a_follower_behind_a_slow_link_returns_when_it_is_needed() -> None:
    async with running() as cluster:
        controller, victim, other = cluster.roles()
        await cluster.create([controller, victim, other])
        cluster.impair_links([victim], "throttle", 10_000)
        await cluster.seconds_until_fast(12, interval_s=3.0, size=25_000)
        assert victim not in cluster.partition().isr
        broker = cluster.node(other).broker
        assert broker is not None
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(cluster.seconds_until_fast(21, interval_s=3.0, size=25_000))
            async with asyncio.timeout(RECOVERY_S):
                await broker.stop_permission.wait(60.0)
            assert victim in cluster.partition().isr


async def load_without_waiting(cluster: Cluster, leader: int, seconds: int) -> None:
    """Write 2 MB/s with acks=1."""
    broker = cluster.node(leader).broker
    assert broker is not None
    request = PartitionBatches(TOPIC, 0, batch(bytes(200_000)))
    for _ in range(10 * seconds):
        broker.produce.append_records(ANYBODY, [request], ACKS_LEADER)
        await asyncio.sleep(0.1)


@pytest.mark.parametrize("seconds", [12, pytest.param(60, marks=CI)])
async def test_a_load_that_outruns_replication_moves_no_leader_and_no_controller(seconds: int) -> None:
    async with running() as cluster:
        leader = await with_victim(cluster, "controller and leader")
        cluster.impair_links(cluster.ids, "throttle", 600_000)
        await load_without_waiting(cluster, leader, seconds)
        assert (cluster.partition().leader_epoch, controller_id(cluster), cluster.degradations()) == (0, leader, set())
        assert len(cluster.partition().isr) == (3 if seconds < 30 else 1), "followers leave after the lag time"


@pytest.mark.parametrize(("kind", "amount"), [("mtu", 1400), pytest.param("throttle", 10_000, marks=CI)])
async def test_a_busy_leader_whose_links_go_bad_is_replaced(kind: ImpairmentKind, amount: float) -> None:
    async with running() as cluster:
        leader = await with_victim(cluster, "leader")
        cluster.impair_links([], kind, amount)
        await load_without_waiting(cluster, leader, 3)
        cluster.impair_links([leader], kind, amount)
        await load_without_waiting(cluster, leader, int(RECOVERY_S))
        assert cluster.partition().leader != leader


@pytest.mark.parametrize("size", [40_000, pytest.param(300_000, marks=CI), pytest.param(800_000, marks=CI)])
async def test_a_follower_that_stalls_under_a_load_that_it_can_take_is_not_busy(size: int) -> None:
    async with running() as cluster, asyncio.TaskGroup() as tasks:
        victim = await with_victim(cluster, "follower")
        writing = tasks.create_task(cluster.seconds_until_fast(16, interval_s=0.1, size=size))
        while not writing.done():
            cluster.slow_disk(victim, 2.5)
            await asyncio.sleep(0.3)
            cluster.node(victim).disk.sync_seconds = FAST_SYNC_S
            await asyncio.sleep(3)
        assert 0 < writing.result() <= RECOVERY_S


@CI
async def test_an_overload_of_all_links_does_not_rotate_the_leader() -> None:
    async with running() as cluster:
        await with_victim(cluster, "leader")
        cluster.impair_links(cluster.ids, "throttle", 10_000)
        await cluster.seconds_until_fast(60, interval_s=3.0, size=25_000)
        assert (cluster.partition().leader_epoch, len(cluster.partition().isr)) == (1, 3)
        await cluster.seconds_until_fast(420, interval_s=3.0, size=25_000)
        assert cluster.partition().leader_epoch <= 6, "the pauses between the changes grow"


@pytest.mark.parametrize("role", ["leader", pytest.param("follower", marks=CI)])
def test_a_node_without_file_descriptors_is_replaced_and_returns(role: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(path: str, **_: bool) -> NoReturn:
        raise OSError(errno.EMFILE, "Too many open files", path)

    async def run() -> None:
        async with running() as cluster:
            victim = await with_victim(cluster, role, {"segment.bytes": "1000"})
            monkeypatch.setattr(cluster.node(victim).disk, "open", refuse)
            await until(lambda: victim not in cluster.partition().isr, 5.0, "a smaller ISR, although nobody writes")
            assert cluster.degradations() == {Degradation(victim, Reason.NO_FILE_DESCRIPTORS)}
            assert await cluster.seconds_until_fast(15) == 0
            monkeypatch.undo()
            await until(lambda: victim in cluster.partition().isr, 15.0, "its return")

    simulate(run())


async def test_a_node_that_is_cut_off_lets_a_publisher_try_another_one() -> None:
    async with running() as cluster:
        victim = await with_victim(cluster, "follower")
        for other in set(cluster.ids) - {victim}:
            cluster.cut(victim, other)
        await asyncio.sleep(4.0)
        view = ClusterView(cluster.bootstrap)
        await view.refresh([])
        stub: Any = MessagingServiceStub(view.channel_to(victim))
        request = PublishRequest(topic=TOPIC, records=[Record(value=b"a")])
        async with asyncio.timeout(2.5):
            with pytest.raises(grpc.aio.AioRpcError, match="UNAVAILABLE"):
                await stub.Publish(request, timeout=30)
        await view.close()


async def test_groups_are_listed_and_logs_scrubbed_without_a_node_that_does_not_respond(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A node without file descriptors accepts no connection, but is not fenced."""

    async with running() as cluster, Admin(cluster.bootstrap) as admin:
        victim = await with_victim(cluster, "follower")
        await admin.alter_group_offsets("g", {(TOPIC, 0): 0})
        cluster.slow_disk(victim, 0.3)
        await cluster.seconds_until_fast(10)
        address_of = ClusterView.address_of

        def address(view: ClusterView, node_id: int) -> str:
            if node_id == victim:
                raise NoBrokerError("no connection")
            return address_of(view, node_id)

        monkeypatch.setattr(ClusterView, "address_of", address)
        assert [group.group_id for group in await admin.groups()] == ["g"]
        assert (await scrub_cluster(admin)).keys() == set(cluster.ids) - {victim}
