"""The assignors of a broker for KIP-848 groups. Pure and deterministic.

`uniform` balances the number of partitions and moves as few as possible. `range` assigns a range of each topic to each
member. If topics have equal numbers of partitions, a member gets the same partitions of each, as joins of topics need.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import NamedTuple
from uuid import UUID

from ottla.cluster.groups.consumer.reconciliation import NOTHING, AssignedPartition, Assignment


class MemberSubscription(NamedTuple):
    """An assignor's input for one member."""

    topics: frozenset[UUID]
    """The ids of the subscribed topics that exist."""
    assigned: Assignment = NOTHING
    """Its previous target assignment."""
    instance_id: str | None = None


Subscriptions = Mapping[str, MemberSubscription]
Partitions = Mapping[UUID, int]
"""topic -> number of partitions."""
Assignor = Callable[[Subscriptions, Partitions], dict[str, Assignment]]


def uniform(members: Subscriptions, partitions: Partitions) -> dict[str, Assignment]:
    """Return a balanced and sticky assignment."""
    order = sorted(members)
    if not order:
        return {}
    retained = {member_id: _still_valid(members[member_id], partitions) for member_id in order}
    if len({members[member_id].topics for member_id in order}) == 1:
        return _assign_homogeneous(order, members[order[0]].topics, partitions, retained)
    return _HeterogeneousAssignor(order, members, partitions, retained).assign()


def _still_valid(member: MemberSubscription, partitions: Partitions) -> list[AssignedPartition]:
    return sorted(
        assigned
        for assigned in member.assigned
        if assigned.topic_id in member.topics and assigned.partition < partitions.get(assigned.topic_id, 0)
    )


def _all_partitions(topics: Iterable[UUID], partitions: Partitions) -> list[AssignedPartition]:
    return [AssignedPartition(topic, number) for topic in sorted(topics) for number in range(partitions.get(topic, 0))]


def _assign_homogeneous(
    order: list[str], topics: frozenset[UUID], partitions: Partitions, retained: dict[str, list[AssignedPartition]]
) -> dict[str, Assignment]:
    """Assign when all members want the same topics: each keeps up to its share, and free partitions fill the gaps."""
    everything = _all_partitions(topics, partitions)
    share, remainder = divmod(len(everything), len(order))
    # Members with the most partitions get the remainder, so that nothing moves because of it.
    by_load = sorted(order, key=lambda member_id: (-len(retained[member_id]), member_id))
    quota = {member_id: share + (index < remainder) for index, member_id in enumerate(by_load)}
    owned: set[AssignedPartition] = set()
    result: dict[str, list[AssignedPartition]] = {}
    for member_id in order:
        stays = [partition for partition in retained[member_id] if partition not in owned][: quota[member_id]]
        owned.update(stays)
        result[member_id] = stays
    free = iter([partition for partition in everything if partition not in owned])
    for member_id in order:
        missing = quota[member_id] - len(result[member_id])
        result[member_id] += [next(free) for _ in range(missing)]
    return {member_id: frozenset(assigned) for member_id, assigned in result.items()}


class _HeterogeneousAssignor:
    """Assigns when members want different topics.

    It first fills the members with the fewest partitions, then moves partitions along paths from the fullest to the
    emptiest. As long as there is a path (a gives one to b, b one to c) whose end has at least two fewer than its
    start, the assignment is not balanced. Without such a path, it is as balanced as these subscriptions allow.
    """

    def __init__(
        self,
        order: list[str],
        members: Subscriptions,
        partitions: Partitions,
        retained: dict[str, list[AssignedPartition]],
    ) -> None:
        self._order = order
        # Topics are numbers here because ids are slow to compare.
        self._topics = sorted({topic for member_id in order for topic in members[member_id].topics})
        self._counts = [partitions.get(topic, 0) for topic in self._topics]
        number_of = {topic: number for number, topic in enumerate(self._topics)}
        self._subscribers: list[list[str]] = [[] for _ in self._topics]
        for member_id in order:
            for topic in members[member_id].topics:
                self._subscribers[number_of[topic]].append(member_id)
        # member -> topic -> partitions. Partitions of the same topic are interchangeable.
        self._assigned: dict[str, dict[int, list[int]]] = {member_id: {} for member_id in order}
        self._load = dict.fromkeys(order, 0)
        self._owned: set[tuple[int, int]] = set()
        for member_id in order:
            for topic_id, partition in retained[member_id]:
                if (number_of[topic_id], partition) not in self._owned:
                    self._assign_partition(member_id, number_of[topic_id], partition)

    def _assign_partition(self, member: str, topic: int, partition: int) -> None:
        self._owned.add((topic, partition))
        self._assigned[member].setdefault(topic, []).append(partition)
        self._load[member] += 1

    def assign(self) -> dict[str, Assignment]:
        """Return the assignment of all members."""
        self._fill()
        self._balance()
        return {
            member_id: frozenset(
                AssignedPartition(self._topics[topic], number)
                for topic, numbers in self._assigned[member_id].items()
                for number in numbers
            )
            for member_id in self._order
        }

    def _fill(self) -> None:
        # Start with the topics that the fewest members want; the others can still balance the load.
        for topic in sorted(range(len(self._topics)), key=lambda number: len(self._subscribers[number])):
            subscribers = self._subscribers[topic]
            for partition in range(self._counts[topic]):
                if (topic, partition) not in self._owned:
                    emptiest = min(subscribers, key=lambda member_id: (self._load[member_id], member_id))
                    self._assign_partition(emptiest, topic, partition)

    def _balance(self) -> None:
        moved, settled = True, set[str]()
        while moved:
            moved = False
            for member_id in sorted(self._order, key=lambda member_id: (-self._load[member_id], member_id)):
                while member_id not in settled:
                    reached = self._move_one_partition(member_id)
                    if reached is None:
                        moved = True
                        settled.clear()
                        continue
                    # Reachable members that do not have more partitions than this one have no such path either.
                    settled.add(member_id)
                    settled.update(other for other in reached if self._load[other] <= self._load[member_id])

    def _move_one_partition(self, start: str) -> Collection[str] | None:
        """Move one partition along the shortest path to a member with at least two fewer.

        Returns None if it did, otherwise all reachable members.
        """
        limit = self._load[start] - 2
        predecessors: dict[str, tuple[str, int]] = {}
        seen_topics: set[int] = set()
        queue = deque([start])
        while queue:
            giver = queue.popleft()
            for topic in sorted(topic for topic, numbers in self._assigned[giver].items() if numbers):
                if topic in seen_topics:
                    continue
                seen_topics.add(topic)
                for taker in self._subscribers[topic]:
                    if taker == start or taker in predecessors:
                        continue
                    predecessors[taker] = (giver, topic)
                    if self._load[taker] <= limit:
                        self._move_along(predecessors, start, taker)
                        return None
                    queue.append(taker)
        return predecessors

    def _move_along(self, predecessors: dict[str, tuple[str, int]], start: str, end: str) -> None:
        taker = end
        while taker != start:
            giver, topic = predecessors[taker]
            number = self._assigned[giver][topic].pop()
            self._assigned[taker].setdefault(topic, []).append(number)
            taker = giver
        self._load[start] -= 1
        self._load[end] += 1


def ranges(members: Subscriptions, partitions: Partitions) -> dict[str, Assignment]:
    """Assign contiguous ranges of each topic.

    Static members come first, ordered by instance id, so that a restart changes nothing.
    """
    order = sorted(
        members,
        key=lambda member_id: (
            (0, members[member_id].instance_id or "") if members[member_id].instance_id is not None else (1, member_id)
        ),
    )
    result: dict[str, set[AssignedPartition]] = {member_id: set() for member_id in order}
    topics = {topic for member in members.values() for topic in member.topics}
    for topic in topics:
        subscribers = [member_id for member_id in order if topic in members[member_id].topics]
        share, remainder = divmod(partitions.get(topic, 0), len(subscribers))
        begin = 0
        for index, member_id in enumerate(subscribers):
            end = begin + share + (index < remainder)
            result[member_id].update(AssignedPartition(topic, number) for number in range(begin, end))
            begin = end
    return {member_id: frozenset(assigned) for member_id, assigned in result.items()}


ASSIGNORS: Mapping[str, Assignor] = {"uniform": uniform, "range": ranges}
"""The assignors by Kafka's names."""
