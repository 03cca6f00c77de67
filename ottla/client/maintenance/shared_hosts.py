"""Reports partitions that have several replicas on one host. Pure."""

from collections.abc import Iterable, Sequence

from ottla.client.maintenance.replica_placement import PlacedPartition
from ottla.common.hosts import Hosts
from ottla.v1 import admin_pb2 as pb


def hosts_of(brokers: Iterable[pb.Broker]) -> Hosts:
    """Return the hosts that the brokers have registered."""
    return Hosts({broker.node_id: broker.broker_host for broker in brokers})


def placed_partitions(topics: Iterable[pb.Topic]) -> list[PlacedPartition]:
    """Return all partitions, with the replicas that they have after the ongoing moves."""
    return [
        PlacedPartition(
            topic.name,
            partition.partition,
            [broker for broker in partition.replicas if broker not in partition.removing_replicas],
        )
        for topic in topics
        for partition in topic.partitions
    ]


def shared_host_warnings(brokers: Sequence[pb.Broker], partitions: Iterable[PlacedPartition]) -> list[str]:
    """Return a warning with its remedy, or none."""
    hosts = hosts_of(brokers)
    shared = [partition for partition in partitions if hosts.surplus(partition.replicas)]
    if not shared:
        return []
    topic, number, replicas = max(shared, key=lambda partition: len(partition.replicas))
    host = next(hosts.of(broker) for broker in replicas if hosts.shares(broker, replicas))
    remedy = "`ottla cluster rebalance` separates them."
    if hosts.count(broker.node_id for broker in brokers) < len(replicas):
        remedy = f"{len(replicas)} replicas need {len(replicas)} hosts: add hosts, or lower the replication factor."
    return [
        f"Partitions with several replicas on one host: {len(shared)}, such as {topic}-{number} on {host}. {remedy}"
    ]
