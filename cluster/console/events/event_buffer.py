"""The recent events that a node knows: its own, and those that it has fetched from other nodes. Pure."""

from bisect import insort
from collections import defaultdict
from collections.abc import Collection
from typing import NamedTuple

from msgspec.structs import replace

from ottla.cluster.console.events.cluster_event import ClusterEvent, EventKind

EVENTS_MAX = 500
LISTED_MAX = 1000
"""The limits for one kind: of events, and of the partitions that they list."""


class _NumberedEvent(NamedTuple):
    sequence: int
    event: ClusterEvent


class _KindBuffer:
    """Keeps the newest events of one kind, by time."""

    def __init__(self) -> None:
        self.kept: list[_NumberedEvent] = []
        self._known: dict[object, _NumberedEvent] = {}
        self._listed = 0
        self.dropped_ms = 0

    def keep_event(self, new: _NumberedEvent) -> None:
        if same := self._known.get(new.event.identity):
            if same.event.time_ms <= new.event.time_ms:
                return
            self._drop_event(same)
        self._insert_event(new)
        if len(self.kept) > EVENTS_MAX:
            self._forget_event(self.kept[0])
        while self._listed > LISTED_MAX:
            oldest = next(each for each in self.kept if each.event.partitions)
            if oldest.event.offset < 0:
                self._forget_event(oldest)
            else:
                # The counts of a change of the metadata are useful without its list.
                self._drop_event(oldest)
                self._insert_event(oldest._replace(event=replace(oldest.event, partitions=())))

    def _insert_event(self, new: _NumberedEvent) -> None:
        insort(self.kept, new, key=lambda each: each.event.time_ms)
        self._known[new.event.identity] = new
        self._listed += len(new.event.partitions)

    def _forget_event(self, old: _NumberedEvent) -> None:
        self._drop_event(old)
        self.dropped_ms = max(self.dropped_ms, old.event.time_ms)

    def _drop_event(self, old: _NumberedEvent) -> None:
        self.kept.remove(old)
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
        self._kinds[event.kind].keep_event(_NumberedEvent(self.sequence, event))

    def complete_after_ms(self, kinds: Collection[EventKind]) -> int:
        """Return the time of the newest event of these kinds that was dropped; 0 if there is none."""
        return max((kind.dropped_ms for name, kind in self._kinds.items() if name in kinds), default=0)

    def events_after(self, sequence: int) -> list[ClusterEvent]:
        """Return the events that were added after `sequence` had this value."""
        if sequence >= self.sequence:
            return []
        return [each.event for kind in self._kinds.values() for each in kind.kept if each.sequence > sequence]

    def events_by_time(self, kinds: Collection[EventKind] = ()) -> list[ClusterEvent]:
        """Return the events of these kinds, or of all, oldest first."""
        found = [each.event for name, kind in self._kinds.items() if not kinds or name in kinds for each in kind.kept]
        return sorted(found, key=lambda each: each.time_ms)
