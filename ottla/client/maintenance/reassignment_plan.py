"""Plans reassignments for the present state of a cluster."""

from ottla.client.admin import Admin
from ottla.client.errors import ClientError
from ottla.client.maintenance.move_off import moves_off
from ottla.client.maintenance.replica_placement import PlacedPartition
from ottla.client.maintenance.replication_factor import moves_to_factor
from ottla.errors import ErrorCode

Moves = dict[tuple[str, int], list[int]]


class NoSuchBrokerError(ClientError):
    """A plan names a node that the cluster does not have."""

    code = ErrorCode.BROKER_ID_NOT_REGISTERED


async def plan_moves(admin: Admin, topic: str, move_off: int | None, replication_factor: int | None) -> Moves:
    """Plan the moves for one topic, or all (""), that empty a node or change the number of replicas.

    Ongoing moves count as complete. Raises TooFewBrokersError, NoSuchBrokerError.
    """
    brokers = (await admin.describe_cluster()).brokers
    registered = [each.node_id for each in brokers]
    racks = {each.node_id: each.rack for each in brokers if not each.fenced}
    chosen = {each.name for each in await admin.topics([topic])} if topic else None
    everything = [
        PlacedPartition(
            each.name, one.partition, [broker for broker in one.replicas if broker not in one.removing_replicas]
        )
        for each in await admin.topics()
        for one in each.partitions
    ]
    held = [each for each in everything if chosen is None or each.topic in chosen]
    if replication_factor is not None:
        return moves_to_factor(replication_factor, held, racks, registered, everything)
    assert move_off is not None
    # An unregistered node may still have replicas.
    if move_off not in {*registered}.union(*(each.replicas for each in everything)):
        raise NoSuchBrokerError(
            f"there is no node {move_off} in the cluster; there are {','.join(map(str, registered))}"
        )
    return moves_off(move_off, held, racks, registered, everything)
