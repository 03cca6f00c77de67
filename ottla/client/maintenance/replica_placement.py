"""Chooses brokers for replicas. Pure."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from ottla.common.hosts import Hosts
from ottla.errors import ErrorCode, OttlaError


class PlacedPartition(NamedTuple):
    """A partition with its replicas, the preferred leader first."""

    topic: str
    partition: int
    replicas: Sequence[int]


class TooFewBrokersError(OttlaError):
    """There are too few live brokers."""

    code = ErrorCode.INVALID_REPLICATION_FACTOR


class ReplicaPlacement:
    """Counts the replicas of each live broker while moves are planned.

    racks: of the live brokers, "" for none. everything: all replicas of the cluster.
    """

    def __init__(self, racks: Mapping[int, str], everything: Iterable[PlacedPartition], hosts: Hosts) -> None:
        self._hosts = hosts
        self._racks = racks
        self._load = dict.fromkeys(racks, 0)
        for partition in everything:
            for broker in partition.replicas:
                if broker in self._load:
                    self._load[broker] += 1

    def take(self, replicas: Collection[int]) -> int | None:
        """Return a live broker on a host without a replica, or None. Prefers a rack without a replica, then the
        broker with the fewest replicas.
        """
        free = [broker for broker in self._load if broker not in replicas and not self._hosts.shares(broker, replicas)]
        if not free:
            return None
        chosen = min(free, key=lambda broker: (self._shares_rack(broker, replicas), self._load[broker], broker))
        self._load[chosen] += 1
        return chosen

    def give_up(self, replicas: Sequence[int]) -> int:
        """Return the replica to remove: a dead one, otherwise one that shares its host or its rack, otherwise the one
        on the broker with the most replicas.

        The preferred leader stays while it is alive.
        """
        spare = [broker for broker in replicas if broker != replicas[0] or broker not in self._load]
        chosen = max(
            spare,
            key=lambda broker: (
                broker not in self._load,
                self._hosts.shares(broker, replicas),
                self._shares_rack(broker, replicas),
                self._load.get(broker, 0),
                replicas.index(broker),
            ),
        )
        if chosen in self._load:
            self._load[chosen] -= 1
        return chosen

    def _shares_rack(self, broker: int, replicas: Collection[int]) -> bool:
        rack = self._racks.get(broker, "")
        return rack != "" and any(self._racks.get(other, "") == rack for other in replicas if other != broker)
