"""A whole broker in a cluster: serving, startup, shutdown, and state after a restart."""

import asyncio
from collections.abc import Awaitable, Callable
from uuid import UUID

import pytest

from ottla.cluster.errors import NotLeaderOrFollowerError, UnknownTopicOrPartitionError
from ottla.cluster.failover.isr_channel import IsrChannel
from ottla.cluster.node.broker import Broker
from ottla.cluster.replication import high_watermarks
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches
from ottla.errors import OttlaError
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.requests import CreateTopics, DeleteTopics, NewTopic
from ottla.kraft.raft.ready import Role
from ottla.simulator.cluster import SYNC_SECONDS, SimCluster, until
from ottla.simulator.loop import simulate
from tests.simulation.brokers import TOPIC, controller_id, create_topic, leader_id
from tests.storage.batches import batch
from tests.support.callers import ANYBODY

Work = Callable[[SimCluster], Awaitable[None]]


def run(work: Work, nodes: int = 3) -> None:
    """Run `work` on a cluster with one partition that is in sync on all nodes."""

    async def running() -> None:
        cluster = SimCluster(1, nodes)
        for node in cluster.nodes:
            node.disk.sync_seconds = SYNC_SECONDS[0]
        cluster.start_all()
        await create_topic(cluster, cluster.stream("admin"), 1, min_isr=min(2, nodes))
        await full_isr(cluster)
        await work(cluster)
        await cluster.stop()

    simulate(running())


async def full_isr(cluster: SimCluster) -> None:
    def full() -> bool:
        brokers = cluster.brokers()
        found = [broker.image.partition(TOPIC, 0) for broker in brokers]
        return (
            all(each is not None and len(each.isr) == len(cluster.nodes) for each in found)
            and len([broker for broker in brokers if broker.replicas.partitions]) == len(cluster.nodes)
            and any(True for broker in brokers for _ in broker.replicas.led())
        )

    await until(full, 20.0, "a full ISR")


def broker_of(cluster: SimCluster, node_id: int | None) -> Broker:
    assert node_id is not None
    broker = cluster.node(node_id).broker
    assert broker is not None
    return broker


def test_a_partition_is_served_under_the_lease_only() -> None:
    """I7."""

    async def work(cluster: SimCluster) -> None:
        broker = broker_of(cluster, leader_id(cluster))
        assert broker.partitions.serve(TOPIC, 0).leader().in_flight is False
        broker.lease._end_ms = broker.lease._confirmed_ms = 0
        with pytest.raises(NotLeaderOrFollowerError, match="has an expired lease"):
            broker.partitions.serve(TOPIC, 0)

    run(work)


def test_a_node_asks_the_controller_before_it_says_that_a_topic_is_not_there() -> None:
    """A topic created through one node was "unknown" on another, which rejected its first record."""

    async def work(cluster: SimCluster) -> None:
        first = controller_id(cluster)
        behind = broker_of(cluster, 1 if first != 1 else 2)
        wanted = CreateTopics(topics=(NewTopic(name="new", partitions=1, replication_factor=1),))
        await broker_of(cluster, first).admin.change(ANYBODY, wanted, 5.0)
        assert "new" not in behind.image.topics_by_name
        assert await behind.admin.refresh_topics(["new"])
        assert "new" in behind.image.topics_by_name
        assert await behind.admin.refresh_topics(["none"])
        for node in cluster.nodes:
            if node.node_id != behind.node_id:
                cluster.cut(node.node_id, behind.node_id)
        assert await behind.admin.refresh_topics(["new"])
        assert not await behind.admin.refresh_topics(["none"])

    run(work)


def test_the_error_names_the_missing_topic_or_partition() -> None:
    async def work(cluster: SimCluster) -> None:
        broker = broker_of(cluster, 1)
        with pytest.raises(UnknownTopicOrPartitionError, match="there is no topic 'other'"):
            broker.partitions.serve("other", 0)
        with pytest.raises(UnknownTopicOrPartitionError, match="there is no partition 1"):
            broker.partitions.serve(TOPIC, 1)

    run(work)


def test_a_topic_with_the_same_name_but_another_id_is_not_served() -> None:
    """I8, KAFKA-12257: the image has the new topic before its replica exists, and the old replica may remain."""

    async def work(cluster: SimCluster) -> None:
        broker = broker_of(cluster, leader_id(cluster))
        old = broker.partitions.serve(TOPIC, 0)
        topic = broker.image.topic(TOPIC)
        assert topic is not None
        new_id = UUID(int=8)
        new = type(topic)(topic.name, new_id, topic.partitions)
        broker.metadata.image = MetadataImage(topics_by_id={new_id: new}, topics_by_name={TOPIC: new})
        assert broker.replicas.partitions[old.identity] is old
        with pytest.raises(NotLeaderOrFollowerError):
            broker.partitions.serve(TOPIC, 0)

    run(work)


def test_a_leader_without_its_log_does_not_send_clients_to_itself() -> None:
    """I9: the clients would come back forever."""

    async def work(cluster: SimCluster) -> None:
        broker = broker_of(cluster, leader_id(cluster))
        del broker.replicas.partitions[broker.partitions.serve(TOPIC, 0).identity]
        with pytest.raises(NotLeaderOrFollowerError) as raised:
            broker.partitions.serve(TOPIC, 0)
        assert raised.value.leader_id == -1

    run(work)


def test_only_a_live_incarnation_that_is_not_stopping_may_join_an_isr() -> None:
    """KIP-841, KIP-903."""

    async def work(cluster: SimCluster) -> None:
        broker = broker_of(cluster, 1)
        epoch = broker.image.brokers[2].broker_epoch
        channel = IsrChannel(broker.controller_client, broker.incarnation, broker.metadata)
        assert channel.eligible(2, epoch)
        assert not channel.eligible(2, epoch - 1)
        assert not channel.eligible(9, epoch)
        await cluster.node(2).kill()
        await until(lambda: broker.image.brokers[2].fenced, 5.0, "the fence")
        assert not channel.eligible(2, epoch)

    run(work)


def test_a_broker_that_leaves_leads_nothing_and_hands_the_quorum_over() -> None:
    """KIP-841: its partitions get new leaders before it stops, and so does the quorum, without an election timeout."""

    async def work(cluster: SimCluster) -> None:
        node_id = controller_id(cluster)
        assert node_id is not None
        leaving = broker_of(cluster, node_id)
        await cluster.node(node_id).leave()
        others = [each for each in cluster.brokers() if each is not leaving]
        for broker in others:
            found = broker.image.partition(TOPIC, 0)
            assert node_id not in found.isr
            assert found.leader not in (node_id, -1)
            assert broker.image.brokers[leaving.node_id].fenced
        assert [each.driver.node.role for each in others].count(Role.LEADER) == 1

    run(work)


def test_the_last_live_node_does_not_transfer_quorum_leadership() -> None:
    """When a whole cluster is stopped at once, the last node does not wait for a successor."""

    async def work(cluster: SimCluster) -> None:
        last = broker_of(cluster, controller_id(cluster))
        others = {1, 2, 3} - {last.node_id}
        for node_id in others:
            await cluster.node(node_id).kill()
        await until(lambda: last.links.dead == others, 5.0, "their deaths")
        assert last.driver.node.role is Role.LEADER
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        await last.quorum_port.hand_over()
        assert loop.time() - began_s < 0.1

    run(work)


def test_a_broker_acts_on_metadata_that_know_its_own_registration() -> None:
    """KIP-631: earlier metadata may describe the broker's previous incarnation, which was the leader."""

    async def work(cluster: SimCluster) -> None:
        node = cluster.node(leader_id(cluster) or 0)
        await node.kill()
        node.start()
        await until(lambda: node.broker is not None, 5.0, "an opened disk")
        broker = broker_of(cluster, node.node_id)
        await until(lambda: broker.replicas.partitions, 10.0, "a replica")
        assert broker.incarnation.broker_epoch >= 0
        assert broker.image.brokers[node.node_id].broker_epoch == broker.incarnation.broker_epoch

    run(work)


@pytest.mark.parametrize("peaceful", [True, False])
def test_each_restart_is_a_new_incarnation_on_the_same_disk(peaceful: bool) -> None:
    """KIP-903; KIP-966: the controller must learn whether the shutdown was clean, and that the disk is the same."""

    async def work(cluster: SimCluster) -> None:
        node = cluster.node(2)
        before = broker_of(cluster, 2)
        first = before.incarnation.registration()
        epoch = before.incarnation.broker_epoch
        if peaceful:
            await node.leave()
        else:
            await node.cut_power()
        node.start()
        await until(lambda: node.broker not in (None, before), 5.0, "an opened disk")
        after = broker_of(cluster, 2)
        await until(after.lease.registered.is_set, 10.0, "the registration")
        again = after.incarnation.registration()
        assert after.incarnation.broker_epoch > epoch
        assert again.incarnation != first.incarnation
        assert again.directory_id == first.directory_id
        assert again.clean_shutdown is peaceful

    run(work)


def test_shutdown_saves_the_high_watermarks() -> None:
    """I6."""

    async def work(cluster: SimCluster) -> None:
        broker = broker_of(cluster, 1)
        partition = broker.partitions.serve(TOPIC, 0)
        results = broker.produce.append_records(ANYBODY, [PartitionBatches(TOPIC, 0, batch())], ACKS_ALL)
        await broker.produce.wait_for_replicas(results, 1.0)
        assert partition.high_watermark == 1
        await cluster.node(1).leave()
        saved = high_watermarks.read(cluster.node(1).disk)
        assert saved == {(str(partition.identity.topic_id), 0): 1}

    run(work, nodes=1)


def test_a_dead_controller_is_replaced_before_any_timeout() -> None:
    """Promise 2 of DESIGN.md: the quorum learns of the death, and the next controller fences the node at once."""

    async def work(cluster: SimCluster) -> None:
        loop = asyncio.get_running_loop()
        dead_id = controller_id(cluster)
        witness = broker_of(cluster, 1 if dead_id != 1 else 2)
        timeout_s = witness.config.controller_quorum_election_timeout_ms / 1000
        session_s = witness.config.broker_session_timeout_ms / 1000
        died_s = loop.time()
        await cluster.node(dead_id or 0).kill()
        await until(lambda: controller_id(cluster) not in (dead_id, None), timeout_s / 2, "a controller")
        await until(lambda: witness.image.brokers[dead_id or 0].fenced, session_s / 2, "the fence")
        assert loop.time() - died_s < session_s / 2

    run(work)


def test_a_dead_broker_is_fenced_at_once() -> None:
    """Promise 2 of DESIGN.md: the controller is told at once."""

    async def work(cluster: SimCluster) -> None:
        node_id = next(each for each in (1, 2, 3) if each != controller_id(cluster))
        controller = broker_of(cluster, controller_id(cluster))
        await cluster.node(node_id).kill()
        await until(lambda: controller.image.brokers[node_id].fenced, 0.1, "the fence")

    run(work)


def test_a_deleted_topic_is_gone_from_every_broker() -> None:
    """I8."""

    async def work(cluster: SimCluster) -> None:
        broker = broker_of(cluster, 1)
        topic = broker.image.topic(TOPIC)
        assert topic is not None
        try:
            await broker.admin.change(ANYBODY, DeleteTopics(names=(TOPIC,)), 5.0)
        except OttlaError as error:
            raise AssertionError("the topic could not be deleted") from error
        gone = TopicIdPartition(topic.topic_id, 0)

        def nowhere() -> bool:
            return all(
                gone not in each.replicas.partitions and each.directory.get(str(gone.topic_id), 0) is None
                for each in cluster.brokers()
            )

        await until(nowhere, 5.0, "no replica of it")

    run(work)
