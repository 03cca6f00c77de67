"""Places the replicas of new partitions: leaders evenly over brokers, replicas over racks, unhealthy brokers last.

The effect is that of Kafka's StripedReplicaPlacer. Each replica goes to the best broker by (alive, rack not yet used
by this partition, not degraded, low load, rarely a follower of this leader), with a random choice between equals. So if
a broker fails, all others take over about the same number of its partitions.

A host gets at most one replica of a partition. Among brokers with equally many leaders, the hosts take turns.
"""

import random
from collections import Counter
from collections.abc import Iterable, Sequence

from msgspec import Struct

from ottla.common.hosts import NO_HOSTS, Host, Hosts


class UsableBroker(Struct, frozen=True):
    """A broker that may get replicas. An empty rack means that it has no rack; all such brokers count as one rack."""

    node_id: int
    rack: str = ""
    alive: bool = True
    is_degraded: bool = False


class _Load:
    """The load of the partitions placed so far."""

    def __init__(self, rng: random.Random, hosts: Hosts) -> None:
        self.rng = rng
        self.hosts = hosts
        self.host_leaders: Counter[Host] = Counter()
        self.leaders: Counter[int] = Counter()
        self.replicas: Counter[int] = Counter()
        self.first_followers: Counter[tuple[int, int]] = Counter()

    def add(self, replicas: Sequence[int]) -> None:
        self.leaders[replicas[0]] += 1
        self.host_leaders[self.hosts.of(replicas[0])] += 1
        self.replicas.update(replicas)
        if len(replicas) > 1:
            self.first_followers[replicas[0], replicas[1]] += 1

    def best_leader(self, brokers: Iterable[UsableBroker]) -> UsableBroker:
        return min(
            brokers,
            key=lambda broker: (
                not broker.alive,
                broker.is_degraded,
                self.leaders[broker.node_id],
                self.host_leaders[self.hosts.of(broker.node_id)],
                self.replicas[broker.node_id],
                self.rng.random(),
            ),
        )

    def best_follower(self, brokers: Iterable[UsableBroker], leader: int, racks: Counter[str]) -> UsableBroker:
        return min(
            brokers,
            key=lambda broker: (
                not broker.alive,
                racks[broker.rack],
                broker.is_degraded,
                self.replicas[broker.node_id],
                self.first_followers[leader, broker.node_id],
                self.rng.random(),
            ),
        )


def place(
    brokers: Sequence[UsableBroker],
    partitions: int,
    replication_factor: int,
    rng: random.Random,
    existing: Iterable[Sequence[int]] = (),
    hosts: Hosts = NO_HOSTS,
) -> list[tuple[int, ...]]:
    """Return the replicas of new partitions, preferred leader first; `existing` ones of the same topic count
    as load.
    """
    assert 1 <= replication_factor <= hosts.count(broker.node_id for broker in brokers), (replication_factor, brokers)
    load = _Load(rng, hosts)
    for replicas in existing:
        load.add(replicas)
    placed = []
    for _ in range(partitions):
        replicas = _place_one(brokers, replication_factor, load)
        load.add(replicas)
        placed.append(replicas)
    return placed


def _place_one(brokers: Sequence[UsableBroker], replication_factor: int, load: _Load) -> tuple[int, ...]:
    leader = load.best_leader(brokers)
    chosen = [leader.node_id]
    racks = Counter([leader.rack])
    left = brokers
    while len(chosen) < replication_factor:
        used = load.hosts.of(chosen[-1])
        left = [broker for broker in left if load.hosts.of(broker.node_id) != used]
        follower = load.best_follower(left, leader.node_id, racks)
        chosen.append(follower.node_id)
        racks[follower.rack] += 1
    return tuple(chosen)
