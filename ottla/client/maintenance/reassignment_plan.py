"""Plans reassignments for the present state of a cluster."""

from collections.abc import Sequence
from typing import NamedTuple

from ottla.client.admin import Admin
from ottla.client.errors import ClientError
from ottla.client.maintenance.move_off import moves_off
from ottla.client.maintenance.rebalance import moves_to_balance
from ottla.client.maintenance.replica_placement import PlacedPartition, TooFewBrokersError
from ottla.client.maintenance.replication_factor import moves_to_factor
from ottla.client.maintenance.shared_hosts import hosts_of, placed_partitions
from ottla.errors import ErrorCode
from ottla.v1 import admin_pb2 as pb

Moves = dict[tuple[str, int], list[int]]


class NoSuchBrokerError(ClientError):
    """A plan names a node that the cluster does not have."""

    code = ErrorCode.BROKER_ID_NOT_REGISTERED


async def plan_moves(admin: Admin, topic: str, move_off: Sequence[int], replication_factor: int | None) -> Moves:
    """Plan the moves for one topic, or all (""), that empty nodes or change the number of replicas.

    Ongoing moves count as complete. Raises TooFewBrokersError, NoSuchBrokerError.
    """
    brokers = (await admin.describe_cluster()).brokers
    registered = [broker.node_id for broker in brokers]
    racks = {broker.node_id: broker.rack for broker in brokers if not broker.fenced}
    chosen = {metadata.name for metadata in await admin.topics([topic])} if topic else None
    topics = await admin.topics()
    everything = placed_partitions(topics)
    selected = [partition for partition in everything if chosen is None or partition.topic in chosen]
    if replication_factor is not None:
        return moves_to_factor(replication_factor, selected, racks, registered, everything, hosts_of(brokers))
    # An unregistered node may still have replicas, including those that ongoing moves are about to remove.
    assigned = (partition.replicas for metadata in topics for partition in metadata.partitions)
    if unknown := {*move_off}.difference(registered, *assigned):
        raise NoSuchBrokerError(
            f"there is no node {min(unknown)} in the cluster; there are {','.join(map(str, registered))}"
        )
    return moves_off(move_off, selected, racks, registered, everything, hosts_of(brokers))


class RebalancePlan(NamedTuple):
    """The moves of a rebalance, and the state that they start from."""

    brokers: Sequence[pb.Broker]
    partitions: Sequence[PlacedPartition]
    moves: Moves


async def plan_rebalance(admin: Admin) -> RebalancePlan:
    """Plan the moves that spread all replicas and leaders evenly. Ongoing moves count as complete.

    Raises TooFewBrokersError while a node cannot take replicas, because its share would be copied twice, and
    NoSuchBrokerError.
    """
    partitions = placed_partitions(await admin.topics())
    brokers = (await admin.describe_cluster()).brokers
    for broker in brokers:
        if broker.fenced or broker.in_controlled_shutdown:
            raise TooFewBrokersError(
                f"node {broker.node_id} does not serve, and a rebalance needs all nodes: start it, or unregister it"
            )
        if broker.disk_full:
            raise TooFewBrokersError(
                f"the disk of node {broker.node_id} is full, and a rebalance may give it replicas: free space first"
            )
    racks = {broker.node_id: broker.rack for broker in brokers}
    if unknown := {replica for partition in partitions for replica in partition.replicas} - racks.keys():
        raise NoSuchBrokerError(
            f"node {min(unknown)} is not registered, but still has replicas: first run "
            f"`ottla topics reassign --move-off {min(unknown)}`"
        )
    return RebalancePlan(brokers, partitions, moves_to_balance(partitions, racks, hosts_of(brokers)))
