"""The recent events that a node knows: its own, and those that it has fetched from other nodes. Pure."""

from bisect import insort
from collections import defaultdict
from collections.abc import Collection
from typing import NamedTuple

from ottla.cluster.console.events.cluster_event import ClusterEvent, EventKind

WEIGHT_MAX = 1000
"""The limit for one kind of events. An event weighs 1, and each partition that it lists adds 1."""


class _NumberedEvent(NamedTuple):
    sequence: int
    event: ClusterEvent


class _KindBuffer:
    """Keeps the newest events of one kind, by time."""

    def __init__(self) -> None:
        self.kept: list[_NumberedEvent] = []
        self._known: dict[object, _NumberedEvent] = {}
        self._weight = 0

    def keep_event(self, new: _NumberedEvent) -> None:
        if same := self._known.get(new.event.identity):
            if same.event.time_ms <= new.event.time_ms:
                return
            self._drop_event(same)
        insort(self.kept, new, key=lambda each: each.event.time_ms)
        self._known[new.event.identity] = new
        self._weight += 1 + len(new.event.partitions)
        while self._weight > WEIGHT_MAX:
            self._drop_event(self.kept[0])

    def _drop_event(self, old: _NumberedEvent) -> None:
        self.kept.remove(old)
        del self._known[old.event.identity]
        self._weight -= 1 + len(old.event.partitions)


class EventBuffer:
    """Keeps the newest events of each kind, so that a flood of ISR changes does not displace the elections.

    Of several reports of one event it keeps the earliest.
    """

    def __init__(self) -> None:
        self._kinds: defaultdict[EventKind, _KindBuffer] = defaultdict(_KindBuffer)
        self.sequence = 0
        """The number of events that were added so far."""

    def add_event(self, event: ClusterEvent) -> None:
        """Add an event, and drop the oldest ones of its kind if there are too many."""
        self.sequence += 1
        self._kinds[event.kind].keep_event(_NumberedEvent(self.sequence, event))

    def events_after(self, sequence: int) -> list[ClusterEvent]:
        """Return the events that were added after `sequence` had this value."""
        if sequence >= self.sequence:
            return []
        return [each.event for kind in self._kinds.values() for each in kind.kept if each.sequence > sequence]

    def events_by_time(self, kinds: Collection[EventKind] = ()) -> list[ClusterEvent]:
        """Return the events of these kinds, or of all, oldest first."""
        found = [each.event for name, kind in self._kinds.items() if not kinds or name in kinds for each in kind.kept]
        return sorted(found, key=lambda each: each.time_ms)
