"""Plans the moves that remove all replicas from some brokers. Pure."""

from collections.abc import Collection, Iterable, Mapping

from ottla.client.maintenance.replica_placement import PlacedPartition, ReplicaPlacement, TooFewBrokersError
from ottla.common.hosts import NO_HOSTS, Hosts


def moves_off(
    leaving: Collection[int],
    partitions: Iterable[PlacedPartition],
    racks: Mapping[int, str],
    registered: Collection[int],
    everything: Iterable[PlacedPartition],
    hosts: Hosts = NO_HOSTS,
) -> dict[tuple[str, int], list[int]]:
    """Return (topic, partition) -> new replicas, with the `leaving` brokers replaced by others.

    Unregistered brokers are replaced, too, because an assignment must not name them; if no broker can take their place,
    they are only removed. Raises TooFewBrokersError.

    Args:
        racks: The racks of the live brokers, "" for none.
        everything: All replicas of the cluster, for balancing.
    """
    staying = {broker: rack for broker, rack in racks.items() if broker not in leaving}
    placement = ReplicaPlacement(staying, everything, hosts)
    moves = {}
    for partition in partitions:
        replaced = [broker for broker in partition.replicas if broker in leaving]
        if not replaced:
            continue
        replicas = list(partition.replicas)
        unregistered = [broker for broker in replicas if broker not in registered]
        for gone in dict.fromkeys([*replaced, *unregistered]):
            target = placement.take([broker for broker in replicas if broker != gone])
            if target is not None:
                replicas[replicas.index(gone)] = target
            elif gone not in registered and len(replicas) > 1:
                replicas.remove(gone)
            else:
                label = " on a host without a replica" if hosts.surplus(registered) else ""
                raise TooFewBrokersError(
                    f"{partition.topic}-{partition.partition} has replicas on {','.join(map(str, partition.replicas))} "
                    f"and there is no other live broker{label} for the one on node {gone}; start a node first, or "
                    "lower the replication factor"
                )
        moves[partition.topic, partition.partition] = replicas
    return moves
