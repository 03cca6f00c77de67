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
    """An assignor's input for one member.

    topics: ids of existing topics. assigned: its previous target.
    """

    topics: frozenset[UUID]
    assigned: Assignment = NOTHING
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
    kept = {each: _still_valid(members[each], partitions) for each in order}
    if len({members[each].topics for each in order}) == 1:
        return _equal(order, members[order[0]].topics, partitions, kept)
    return _Unequal(order, members, partitions, kept).assign()


def _still_valid(member: MemberSubscription, partitions: Partitions) -> list[AssignedPartition]:
    return sorted(
        each
        for each in member.assigned
        if each.topic_id in member.topics and each.partition < partitions.get(each.topic_id, 0)
    )


def _all_partitions(topics: Iterable[UUID], partitions: Partitions) -> list[AssignedPartition]:
    return [AssignedPartition(topic, number) for topic in sorted(topics) for number in range(partitions.get(topic, 0))]


def _equal(
    order: list[str], topics: frozenset[UUID], partitions: Partitions, kept: dict[str, list[AssignedPartition]]
) -> dict[str, Assignment]:
    """Assign when all members want the same topics: each keeps up to its share, and free partitions fill the gaps."""
    everything = _all_partitions(topics, partitions)
    share, more = divmod(len(everything), len(order))
    # Members with the most partitions get the remainder, so that nothing moves because of it.
    by_load = sorted(order, key=lambda each: (-len(kept[each]), each))
    quota = {each: share + (index < more) for index, each in enumerate(by_load)}
    taken: set[AssignedPartition] = set()
    result: dict[str, list[AssignedPartition]] = {}
    for each in order:
        stays = [one for one in kept[each] if one not in taken][: quota[each]]
        taken.update(stays)
        result[each] = stays
    free = iter([each for each in everything if each not in taken])
    for each in order:
        missing = quota[each] - len(result[each])
        result[each] += [next(free) for _ in range(missing)]
    return {each: frozenset(found) for each, found in result.items()}


class _Unequal:
    """Assigns when members want different topics.

    It first fills the members with the fewest partitions, then moves partitions along paths from the fullest to the
    emptiest. As long as there is a path (a gives one to b, b one to c) whose end has at least two fewer than its
    start, the assignment is not balanced. Without such a path, it is as balanced as these subscriptions allow.
    """

    def __init__(
        self, order: list[str], members: Subscriptions, partitions: Partitions, kept: dict[str, list[AssignedPartition]]
    ) -> None:
        self._order = order
        # Topics are numbers here because ids are slow to compare.
        self._topics = sorted({topic for each in order for topic in members[each].topics})
        self._counts = [partitions.get(topic, 0) for topic in self._topics]
        number_of = {topic: number for number, topic in enumerate(self._topics)}
        self._wanted_by: list[list[str]] = [[] for _ in self._topics]
        for each in order:
            for topic in members[each].topics:
                self._wanted_by[number_of[topic]].append(each)
        # member -> topic -> partitions. Partitions of the same topic are interchangeable.
        self._has: dict[str, dict[int, list[int]]] = {each: {} for each in order}
        self._load = dict.fromkeys(order, 0)
        self._taken: set[tuple[int, int]] = set()
        for each in order:
            for topic_id, partition in kept[each]:
                if (number_of[topic_id], partition) not in self._taken:
                    self._assign_partition(each, number_of[topic_id], partition)

    def _assign_partition(self, member: str, topic: int, partition: int) -> None:
        self._taken.add((topic, partition))
        self._has[member].setdefault(topic, []).append(partition)
        self._load[member] += 1

    def assign(self) -> dict[str, Assignment]:
        """Return the assignment of all members."""
        self._fill()
        self._level()
        return {
            each: frozenset(
                AssignedPartition(self._topics[topic], number)
                for topic, numbers in self._has[each].items()
                for number in numbers
            )
            for each in self._order
        }

    def _fill(self) -> None:
        # Start with the topics that the fewest members want; the others can still balance the load.
        for topic in sorted(range(len(self._topics)), key=lambda each: len(self._wanted_by[each])):
            wanted_by = self._wanted_by[topic]
            for partition in range(self._counts[topic]):
                if (topic, partition) not in self._taken:
                    emptiest = min(wanted_by, key=lambda each: (self._load[each], each))
                    self._assign_partition(emptiest, topic, partition)

    def _level(self) -> None:
        moved, settled = True, set[str]()
        while moved:
            moved = False
            for each in sorted(self._order, key=lambda each: (-self._load[each], each)):
                while each not in settled:
                    reached = self._move_one_partition(each)
                    if reached is None:
                        moved = True
                        settled.clear()
                        continue
                    # Reachable members that do not have more partitions than this one have no such path either.
                    settled.add(each)
                    settled.update(other for other in reached if self._load[other] <= self._load[each])

    def _move_one_partition(self, start: str) -> Collection[str] | None:
        """Move one partition along the shortest path to a member with at least two fewer.

        Returns None if it did, otherwise all reachable members.
        """
        limit = self._load[start] - 2
        came: dict[str, tuple[str, int]] = {}
        seen_topics: set[int] = set()
        queue = deque([start])
        while queue:
            giver = queue.popleft()
            for topic in sorted(topic for topic, numbers in self._has[giver].items() if numbers):
                if topic in seen_topics:
                    continue
                seen_topics.add(topic)
                for taker in self._wanted_by[topic]:
                    if taker == start or taker in came:
                        continue
                    came[taker] = (giver, topic)
                    if self._load[taker] <= limit:
                        self._move_along(came, start, taker)
                        return None
                    queue.append(taker)
        return came

    def _move_along(self, came: dict[str, tuple[str, int]], start: str, end: str) -> None:
        taker = end
        while taker != start:
            giver, topic = came[taker]
            number = self._has[giver][topic].pop()
            self._has[taker].setdefault(topic, []).append(number)
            taker = giver
        self._load[start] -= 1
        self._load[end] += 1


def ranges(members: Subscriptions, partitions: Partitions) -> dict[str, Assignment]:
    """Assign contiguous ranges of each topic.

    Static members come first, ordered by instance id, so that a restart changes nothing.
    """
    order = sorted(
        members,
        key=lambda each: (0, members[each].instance_id or "") if members[each].instance_id is not None else (1, each),
    )
    result: dict[str, set[AssignedPartition]] = {each: set() for each in order}
    topics = {topic for each in members.values() for topic in each.topics}
    for topic in topics:
        wanted_by = [each for each in order if topic in members[each].topics]
        share, more = divmod(partitions.get(topic, 0), len(wanted_by))
        begin = 0
        for index, each in enumerate(wanted_by):
            end = begin + share + (index < more)
            result[each].update(AssignedPartition(topic, number) for number in range(begin, end))
            begin = end
    return {each: frozenset(found) for each, found in result.items()}


ASSIGNORS: Mapping[str, Assignor] = {"uniform": uniform, "range": ranges}
"""The assignors by Kafka's names."""
