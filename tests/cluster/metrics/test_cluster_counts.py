"""Each node's metadata counts."""

import asyncio
from uuid import UUID

import pytest

from ottla.cluster.metrics.cluster_counts import ClusterCounts, count_cluster
from ottla.kraft.metadata.image import BrokerRegistration, MetadataImage, PartitionRegistration, TopicImage
from ottla.kraft.metadata.records import BrokerEndpoint

ID = UUID(int=1)


def part(leader: int, *isr: int) -> PartitionRegistration:
    return PartitionRegistration(replicas=(1, 2, 3), isr=isr, leader=leader)


def broker(node_id: int, *listeners: str, fenced: bool = False) -> BrokerRegistration:
    return BrokerRegistration(
        node_id=node_id,
        broker_epoch=1,
        incarnation=ID,
        listeners={name: BrokerEndpoint("a", 1) for name in listeners},
        fenced=fenced,
    )


def test_unhealthy_partitions_and_nodes_are_counted() -> None:
    parts = (part(1, 1, 2, 3), part(2, 1, 2, 3), part(3, 1, 3), part(1, 1), part(-1))
    topic = TopicImage("t", ID, dict(enumerate(parts)))
    brokers = (broker(1, "HTTP", "PEER"), broker(2, "PEER"), broker(3, "HTTP_HOST", fenced=True))
    image = MetadataImage(
        topics_by_id={ID: topic}, topics_by_name={"t": topic}, brokers={each.node_id: each for each in brokers}
    )
    assert asyncio.run(count_cluster(image, {"t": 2}.__getitem__)) == ClusterCounts(
        brokers=2,
        fenced=1,
        http=2,
        topics=1,
        partitions=5,
        offline=1,
        not_preferred=3,
        under_replicated=3,
        under_min=2,
        unwritable=2,
    )


def test_min_isr_is_capped_at_the_replica_count() -> None:
    topic = TopicImage("t", ID, {0: part(1, 1, 2, 3)})
    image = MetadataImage(topics_by_id={ID: topic}, topics_by_name={"t": topic})
    assert asyncio.run(count_cluster(image, {"t": 5}.__getitem__)).under_min == 0


@pytest.mark.parametrize(
    ("partition", "full_disks", "unwritable"),
    [
        (part(1, 1, 2, 3), [3], 0),
        (part(1, 1, 2, 3), [1], 1),
        (part(1, 1, 2, 3), [2, 3], 1),
        (part(1, 1, 2), [2], 1),
        (part(1, 1, 2), [3], 0),
    ],
)
def test_a_replica_with_a_full_disk_does_not_count_for_writes(
    partition: PartitionRegistration, full_disks: list[int], unwritable: int
) -> None:
    topic = TopicImage("t", ID, {0: partition})
    image = MetadataImage(topics_by_id={ID: topic}, topics_by_name={"t": topic})
    counts = asyncio.run(count_cluster(image, {"t": 2}.__getitem__, full_disks))
    assert (counts.unwritable, counts.under_min) == (unwritable, 0)
