"""Plans the moves that spread replicas and preferred leaders evenly over the brokers. Pure.

Each topic is spread by itself before the totals are, because topics differ in size and traffic. Every step makes a
topic more even, or makes the totals more even and no topic less so. So planning ends, and a second plan is empty.
"""

from bisect import bisect_left, insort
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby, pairwise
from operator import itemgetter
from random import Random

from ottla.client.maintenance.replica_placement import PlacedPartition
from ottla.common.hosts import Hosts


class _Assignment:
    """The planned replicas of a partition. topic_load: the replicas per broker, shared by the topic's partitions."""

    def __init__(self, replicas: Iterable[int], topic_load: Counter[int]) -> None:
        self.replicas = list(replicas)
        self.topic_load = topic_load
        topic_load.update(self.replicas)


def moves_to_balance(
    partitions: Sequence[PlacedPartition], racks: Mapping[int, str], hosts: Hosts
) -> dict[tuple[str, int], list[int]]:
    """Return (topic, partition) -> new replicas.

    Replicas that share a host are separated if there are enough hosts. No other move leaves a partition in fewer racks.

    Args:
        racks: The racks of all brokers, "" for none; every replica is on one of them.
    """
    loads = defaultdict[str, Counter[int]](Counter)
    assignments = [_Assignment(partition.replicas, loads[partition.topic]) for partition in partitions]
    topics = defaultdict[str, list[_Assignment]](list)
    for partition, assignment in zip(partitions, assignments, strict=True):
        topics[partition.topic].append(assignment)

    replicas = _ReplicaBalance(assignments, racks, hosts)
    for assignment in assignments:
        replicas.separate(assignment)
    scopes = [*((topics[name], loads[name]) for name in topics), (assignments, replicas.total)]
    while sum(replicas.spread(scope, load) for scope, load in scopes):
        pass

    leaders = Counter(assignment.replicas[0] for assignment in assignments)
    balances = [_LeaderBalance(topic, leaders, hosts) for topic in topics.values()]
    # Once the totals are even, a topic can give a broker a leader only after another has taken one away. Consecutive
    # topics tend to need the same change, so in a fixed order each round would improve only a few of them.
    rng = Random(0)
    while sum(balance.spread() for balance in balances):
        rng.shuffle(balances)
    return {
        (partition.topic, partition.partition): assignment.replicas
        for partition, assignment in zip(partitions, assignments, strict=True)
        if assignment.replicas != list(partition.replicas)
    }


class _ReplicaBalance:
    """Moves replicas from the fullest broker to the emptiest one that may take them, so that few are copied."""

    def __init__(self, assignments: Iterable[_Assignment], racks: Mapping[int, str], hosts: Hosts) -> None:
        self.total = Counter(broker for assignment in assignments for broker in assignment.replicas)
        self._racks = racks
        self._hosts = hosts
        self._on_host = {broker: hosts.nodes_on_host_of(broker) for broker in racks}

    def separate(self, assignment: _Assignment) -> None:
        """Move replicas that share a host to hosts without a replica."""
        for source in assignment.replicas[::-1]:
            if not self._hosts.shares(source, assignment.replicas):
                continue
            racks = {self._racks[broker] for broker in assignment.replicas if broker != source}
            targets = [
                (rack in racks, assignment.topic_load[broker], self.total[broker], broker)
                for broker, rack in self._racks.items()
                if broker not in assignment.replicas and not self._hosts.shares(broker, assignment.replicas)
            ]
            if targets:
                self._move(assignment, source, min(targets)[-1])

    def spread(self, assignments: Iterable[_Assignment], load: Counter[int]) -> int:
        """Make the load of these partitions more even. Returns the number of moves, which may allow further ones."""
        on_broker = defaultdict[int, list[_Assignment]](list)
        for assignment in assignments:
            for broker in assignment.replicas:
                on_broker[broker].append(assignment)
        # Each pair of brokers looks at a partition only once; otherwise large topics would take quadratic time.
        unseen: dict[tuple[int, int], Iterator[_Assignment]] = {}

        def rank(broker: int) -> tuple[int, int, int]:
            return load.get(broker, 0), self.total[broker], broker

        ranking = sorted(map(rank, self._racks))

        def move_one() -> bool:
            for source, target in self._uneven_pairs(ranking):
                for assignment in unseen.setdefault((source, target), iter(on_broker[source])):
                    if self._may_move(assignment, source, target):
                        for broker in (source, target):
                            del ranking[bisect_left(ranking, rank(broker))]
                        self._move(assignment, source, target)
                        for broker in (source, target):
                            insort(ranking, rank(broker))
                        return True
            return False

        moves = 0
        while move_one():
            moves += 1
        return moves

    def _uneven_pairs(self, ranking: Sequence[tuple[int, int, int]]) -> Iterator[tuple[int, int]]:
        """Yield (source, target), the best first.

        Args:
            ranking: (load, total, broker) in ascending order.
        """
        for most, _, source in reversed(ranking):
            emptier = ranking[: bisect_left(ranking, (most - 1,))]
            if not emptier:
                return
            # Among equals, a replica stays on its host: moves between hosts can rule out the last ones that are needed.
            neighbours = self._on_host[source]
            for _, equals in groupby(emptier, itemgetter(0, 1)):
                targets = [broker for _, _, broker in equals]
                yield from ((source, target) for target in targets if target in neighbours)
                yield from ((source, target) for target in targets if target not in neighbours)

    def _may_move(self, assignment: _Assignment, source: int, target: int) -> bool:
        replicas, load = assignment.replicas, assignment.topic_load
        if source not in replicas or target in replicas or load[source] <= load[target]:
            return False
        staying = [broker for broker in replicas if broker != source]
        racks = {self._racks[broker] for broker in staying}
        keeps_racks = self._racks[target] not in racks or self._racks[source] in racks
        return keeps_racks and not self._hosts.shares(target, staying)

    def _move(self, assignment: _Assignment, source: int, target: int) -> None:
        assignment.replicas[assignment.replicas.index(source)] = target
        for load in (assignment.topic_load, self.total):
            load[source] -= 1
            load[target] += 1


class _LeaderBalance:
    """Reorders the replicas of one topic, which copies no data. total: the leaders per broker, of all topics.

    A broker with too many leaders may have no partition in common with one that has too few. So leaderships move along
    a path of brokers, on which all but the first and the last keep their number.
    """

    def __init__(self, assignments: Iterable[_Assignment], total: Counter[int], hosts: Hosts) -> None:
        self._total = total
        self._hosts = hosts
        self._load = Counter[int]()
        self._followed = defaultdict[int, dict[int, dict[_Assignment, None]]](dict)
        """leader -> follower -> their partitions."""
        for assignment in assignments:
            self._add(assignment)
        self._host_load = Counter(map(hosts.of, self._load.elements()))

    def spread(self) -> int:
        """Make the topic's leaders as even as its replicas allow. Returns the number of improvements."""
        improvements = 0
        while path := self._next_path():
            for leader, follower in pairwise(path):
                self._prefer(next(iter(self._followed[leader][follower])), follower)
            for broker, change in ((path[0], -1), (path[-1], 1)):
                self._total[broker] += change
                self._host_load[self._hosts.of(broker)] += change
            improvements += 1
        return improvements

    def _loads(self, broker: int) -> tuple[int, int, int]:
        return self._load[broker], self._total[broker], self._host_load[self._hosts.of(broker)]

    def _next_path(self) -> list[int]:
        for source in sorted(self._load, key=self._loads, reverse=True):
            paths, queue = {source: [source]}, [source]
            for leader in queue:
                for follower, assignments in self._followed[leader].items():
                    if assignments and follower not in paths:
                        paths[follower] = [*paths[leader], follower]
                        queue.append(follower)
            target = min(paths, key=self._loads)
            if tuple(load + 1 for load in self._loads(target)) < self._loads(source):
                return paths[target]
        return []

    def _add(self, assignment: _Assignment) -> None:
        leader, *followers = assignment.replicas
        self._load[leader] += 1
        for follower in followers:
            self._followed[leader].setdefault(follower, {})[assignment] = None

    def _prefer(self, assignment: _Assignment, broker: int) -> None:
        leader, *followers = assignment.replicas
        self._load[leader] -= 1
        for follower in followers:
            del self._followed[leader][follower][assignment]
        assignment.replicas = [broker, *(leader if follower == broker else follower for follower in followers)]
        self._add(assignment)
