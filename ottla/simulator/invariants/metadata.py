"""Invariants of a metadata image (KIP-841, KIP-966)."""

from collections.abc import Collection

from ottla.kraft.metadata.effective_config import config_layers, topic_value
from ottla.kraft.metadata.image import MetadataImage, PartitionRegistration
from ottla.kraft.metadata.partition_change import effective_min_isr
from ottla.kraft.metadata.records import NO_LEADER


def check_image(image: MetadataImage, unsettled: Collection[int] = ()) -> None:
    """Check the invariants of one image. The `unsettled` brokers may be fenced and still in some ISRs."""
    eligible = {node_id for node_id, broker in image.brokers.items() if broker.eligible}
    eligible.update(unsettled)
    assert {topic.name: topic for topic in image.topics_by_id.values()} == image.topics_by_name
    for topic, number, partition in image.partitions():
        label = (topic.name, number, partition)
        _check_partition(partition, eligible, label)
        config = config_layers(image, topic=topic.name)
        needed = effective_min_isr(topic_value(config, "min.insync.replicas"), len(partition.replicas))
        if len(partition.isr) >= needed:
            assert not partition.elr, ("an ELR is unsafe while the high watermark can advance", label)
            assert not partition.last_known_elr, label
    for topic in image.topics_by_id.values():
        assert list(topic.partitions) == list(range(len(topic.partitions)))
    for resource, values in image.configs.items():
        assert values, ("empty configurations are not kept", resource)


def _check_partition(partition: PartitionRegistration, eligible: set[int], label: object) -> None:
    isr, elr, replicas = set(partition.isr), set(partition.elr), set(partition.replicas)
    assert partition.replicas, label
    for named in (partition.replicas, partition.isr, partition.elr, partition.last_known_elr):
        assert len(set(named)) == len(named), label
    assert isr <= replicas, label
    assert elr <= replicas, label
    assert set(partition.last_known_elr) <= replicas, label
    assert not elr & isr, label
    assert isr <= eligible, ("KIP-841: fenced and stopping brokers are in no ISR", label)
    assert partition.leader in isr or partition.leader == NO_LEADER, label
    assert (partition.leader == NO_LEADER) == (not isr), label
    assert set(partition.adding) <= replicas, label
    assert set(partition.removing) <= replicas, label
    assert not set(partition.adding) & set(partition.removing), label
    assert set(partition.target_replicas), label
