"""Plans the moves that change the number of replicas. Pure."""

from collections.abc import Collection, Iterable, Mapping

from ottla.client.maintenance.replica_placement import PlacedPartition, ReplicaPlacement, TooFewBrokersError
from ottla.common.hosts import NO_HOSTS, Hosts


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
    its broker may return, and is removed first. racks: of the live brokers, "" for none. everything: all replicas of
    the cluster, for balancing. Raises TooFewBrokersError.
    """
    room = ReplicaPlacement(racks, everything, hosts)
    moves = {}
    for held in partitions:
        replicas = [broker for broker in held.replicas if broker in registered]
        while len(replicas) > factor:
            replicas.remove(room.give_up(replicas))
        while len(replicas) < factor:
            added = room.take(replicas)
            if added is None and hosts.surplus(registered):
                raise TooFewBrokersError(
                    f"{held.topic}-{held.partition} cannot have {factor} replicas: every host with a live broker "
                    f"already has one, and replicas never share a host; add hosts first, or use fewer replicas"
                )
            if added is None:
                raise TooFewBrokersError(
                    f"{held.topic}-{held.partition} cannot have {factor} replicas: {len(racks)} brokers are alive; "
                    f"start more nodes first, or use fewer replicas"
                )
            replicas.append(added)
        if replicas != list(held.replicas):
            moves[held.topic, held.partition] = replicas
    return moves
