"""Plans the moves that change the number of replicas. Pure."""

from collections.abc import Collection, Iterable, Mapping

from ottla.client.maintenance.replica_placement import PlacedPartition, ReplicaPlacement, TooFewBrokersError
from ottla.common.hosts import NO_HOSTS, Hosts
from ottla.common.wording import counted


def moves_to_factor(
    factor: int,
    partitions: Iterable[PlacedPartition],
    racks: Mapping[int, str],
    registered: Collection[int],
    everything: Iterable[PlacedPartition],
    hosts: Hosts = NO_HOSTS,
) -> dict[tuple[str, int], list[int]]:
    """Return (topic, partition) -> new replicas, for partitions without `factor` replicas.

    Existing replicas and the preferred leader stay if their brokers are `registered`. A dead replica counts, because
    its broker may return, and is removed first. Raises TooFewBrokersError.

    Args:
        racks: The racks of the live brokers, "" for none.
        everything: All replicas of the cluster, for balancing.
    """
    placement = ReplicaPlacement(racks, everything, hosts)
    moves = {}
    for partition in partitions:
        replicas = [broker for broker in partition.replicas if broker in registered]
        while len(replicas) > factor:
            replicas.remove(placement.give_up(replicas))
        while len(replicas) < factor:
            added = placement.take(replicas)
            if added is None and hosts.surplus(registered):
                raise TooFewBrokersError(
                    f"{partition.topic}-{partition.partition} cannot have {factor} replicas: every host with a live "
                    f"broker already has one, and replicas never share a host; add hosts first, or use fewer replicas"
                )
            if added is None:
                raise TooFewBrokersError(
                    f"{partition.topic}-{partition.partition} cannot have {factor} replicas: "
                    f"{counted(len(racks), 'broker is', 'brokers are')} alive; start more nodes first, or use fewer "
                    "replicas"
                )
            replicas.append(added)
        if replicas != list(partition.replicas):
            moves[partition.topic, partition.partition] = replicas
    return moves
