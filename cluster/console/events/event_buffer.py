"""The recent events that a node knows: its own, and those that it has fetched from other nodes. Pure."""

from bisect import insort
from collections import defaultdict
from collections.abc import Collection
from typing import NamedTuple

from msgspec.structs import replace

from ottla.cluster.console.events.cluster_event import ClusterEvent, EventKind

EVENTS_MAX = 500
"""How many events of one kind a buffer keeps."""
LISTED_MAX = 1000
"""How many partitions the events of one kind may list together."""


class _NumberedEvent(NamedTuple):
    sequence: int
    event: ClusterEvent


class _KindBuffer:
    """Keeps the newest events of one kind, by time."""

    def __init__(self) -> None:
        self.events: list[_NumberedEvent] = []
        self._known: dict[object, _NumberedEvent] = {}
        self._listed = 0
        self.dropped_ms = 0

    def add_event(self, new: _NumberedEvent) -> None:
        if same := self._known.get(new.event.identity):
            if same.event.time_ms <= new.event.time_ms:
                return
            self._drop_event(same)
        self._insert_event(new)
        if len(self.events) > EVENTS_MAX:
            self._forget_event(self.events[0])
        while self._listed > LISTED_MAX:
            oldest = next(numbered for numbered in self.events if numbered.event.partitions)
            if oldest.event.offset < 0:
                self._forget_event(oldest)
            else:
                # The counts of a change of the metadata are useful without its list.
                self._drop_event(oldest)
                self._insert_event(oldest._replace(event=replace(oldest.event, partitions=())))

    def _insert_event(self, new: _NumberedEvent) -> None:
        insort(self.events, new, key=lambda numbered: numbered.event.time_ms)
        self._known[new.event.identity] = new
        self._listed += len(new.event.partitions)

    def _forget_event(self, old: _NumberedEvent) -> None:
        self._drop_event(old)
        self.dropped_ms = max(self.dropped_ms, old.event.time_ms)

    def _drop_event(self, old: _NumberedEvent) -> None:
        self.events.remove(old)
        del self._known[old.event.identity]
        self._listed -= len(old.event.partitions)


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
        self._kinds[event.kind].add_event(_NumberedEvent(self.sequence, event))

    def complete_after_ms(self, kinds: Collection[EventKind]) -> int:
        """Return the time of the newest event of these kinds that was dropped; 0 if there is none."""
        return max((kind.dropped_ms for name, kind in self._kinds.items() if name in kinds), default=0)

    def events_after(self, sequence: int) -> list[ClusterEvent]:
        """Return the events that were added after `sequence` had this value."""
        if sequence >= self.sequence:
            return []
        return [
            numbered.event for kind in self._kinds.values() for numbered in kind.events if numbered.sequence > sequence
        ]

    def events_by_time(self, kinds: Collection[EventKind] = ()) -> list[ClusterEvent]:
        """Return the events of these kinds, or of all, oldest first."""
        events = [
            numbered.event
            for name, kind in self._kinds.items()
            if not kinds or name in kinds
            for numbered in kind.events
        ]
        return sorted(events, key=lambda event: event.time_ms)
