"""The command, the console and the metrics behind the alerts judge a partition alike."""

from types import SimpleNamespace
from uuid import uuid4

import pytest

from ottla.client.cluster_check import FULL_DISKS, TOO_FEW_IN_SYNC, missing
from ottla.cluster.console.views.partition_census import PartitionCensus
from ottla.cluster.metrics.cluster_counts import count_cluster
from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.image import EMPTY_IMAGE
from ottla.kraft.metadata.records import PartitionRecord, Topic
from ottla.v1 import admin_pb2 as pb

REPLICAS = (1, 2, 3)


async def judge(leader, isr, min_isr, full_disks=(), adding=()):
    """Return what the console counts, what the metrics count, and what the command says."""
    delta, topic_id, replicas = MetadataDelta(EMPTY_IMAGE), uuid4(), REPLICAS + adding
    delta.replay(Topic(name="orders", topic_id=topic_id))
    delta.replay(
        PartitionRecord(topic_id=topic_id, partition=0, replicas=replicas, isr=isr, leader=leader, adding=adding)
    )
    image = delta.apply(1, 1)
    node = SimpleNamespace(
        metadata=SimpleNamespace(image=image),
        lease=SimpleNamespace(full_brokers=full_disks),
        follower=SimpleNamespace(min_insync_replicas=lambda _: min_isr),
    )
    brokers = [pb.Broker(node_id=each, disk_full=each in full_disks) for each in replicas]
    partition = pb.Partition(leader_id=leader, replicas=replicas, isr=isr, adding_replicas=adding)
    topic = pb.Topic(name="orders", min_insync_replicas=min_isr, partitions=[partition])
    return (
        await PartitionCensus(node).count_partitions(),
        await count_cluster(image, lambda _: min_isr, full_disks),
        " ".join(missing(pb.DescribeClusterResponse(controller_id=1, brokers=brokers), [topic])),
    )


@pytest.mark.parametrize(
    ("leader", "isr", "min_isr", "full_disks", "fault"),
    [
        (1, (1, 2, 3), 2, (), None),
        (1, (1, 2, 3), 5, (), None),
        (1, (1, 2, 3), 2, (3,), None),
        (1, (1, 2), 2, (), "under_replicated"),
        (1, (1, 2), 2, (2,), "full_disks"),
        (1, (1, 2, 3), 1, (1,), "full_disks"),
        (1, (1,), 2, (1,), "under_min_isr"),
        (-1, (), 2, (), "offline"),
    ],
)
async def test_all_three_find_the_same_fault(leader, isr, min_isr, full_disks, fault):
    totals, counts, said = await judge(leader, isr, min_isr, full_disks)
    assert [name for name, topics in totals.faults._asdict().items() if topics] == [fault] * bool(fault)
    assert (counts.offline, counts.under_replicated) == (fault == "offline", len(isr) < 3)
    assert counts.unwritable == (fault not in (None, "under_replicated"))
    words = {"offline": "there is no leader", "under_min_isr": TOO_FEW_IN_SYNC, "full_disks": FULL_DISKS}
    assert [name for name, text in words.items() if text in said] == [fault] * (fault in words)
    assert ("out of sync" in said) == counts.under_replicated


@pytest.mark.parametrize(("isr", "behind"), [((1, 2, 3), []), ((1, 2, 3, 4), []), ((1, 2), [3]), ((1, 2, 4), [3])])
async def test_a_replica_that_is_being_added_is_not_out_of_sync_and_hides_none_that_is(isr, behind):
    totals, counts, said = await judge(1, isr, 2, adding=(4, 5))
    assert list(totals.out_of_sync.elements()) == behind
    assert [bool(totals.faults.under_replicated), counts.under_replicated, "out of sync" in said] == [bool(behind)] * 3
