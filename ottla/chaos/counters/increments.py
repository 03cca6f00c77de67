"""What the clients of the counters have seen, and whether PublishConditional has kept its promises. Pure."""

from collections import defaultdict, deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import chain
from typing import NamedTuple

Place = tuple[int, int]
"""A partition and an offset."""


class Increment(NamedTuple):
    """A record that sets a counter to `value`."""

    key: str
    value: int
    request_id: str

    @classmethod
    def parse(cls, key: str, text: str) -> Increment:
        """Return the increment of a record whose value is `text`."""
        value, request_id = text.split()
        return cls(key, int(value), request_id)

    @property
    def text(self) -> str:
        """The record's value."""
        return f"{self.value} {self.request_id}"


@dataclass
class Increments:
    """The records that any client has read, and the answers to all requests. A request may be answered repeatedly."""

    read: set[tuple[Place, Increment]] = field(default_factory=set)
    acknowledged: set[tuple[Place, Increment]] = field(default_factory=set)
    aborted: set[Increment] = field(default_factory=set)
    """Refused with ABORTED, or dropped by a table, which must then be certain that they are not stored."""
    shown: set[Increment] = field(default_factory=set)
    """What a table has shown or confirmed. It does not tell their offsets."""

    def problems(self, final_log: set[tuple[Place, Increment]], *, is_compacted: bool) -> Iterator[str]:
        """Compare with the log at the end. A client has read each value before it sent the next, so none is unknown."""
        latest: dict[str, Increment] = {}
        for label, increment in self._in_order(final_log):
            before = latest[increment.key].value if increment.key in latest else 0
            if increment in self.aborted:
                yield f"{label} is stored, although it was ABORTED"
            if increment.value != before + 1:
                yield f"{label} has set the counter {increment.key} from {before} to {increment.value}"
            latest[increment.key] = increment
        stored = {increment for _, increment in final_log}
        missing = {increment for _, increment in (self.read | self.acknowledged) - final_log} | (self.shown - stored)
        for increment in sorted(missing):
            if not is_compacted or (increment == latest[increment.key] and increment not in stored):
                yield f"request {increment.request_id} was acknowledged or read, but the log lacks it"

    def _in_order(self, final_log: set[tuple[Place, Increment]]) -> Iterator[tuple[str, Increment]]:
        """Yield the stored increments of each counter by offset. Those that only a table has seen go by their value."""
        placed = sorted(self.read | self.acknowledged | final_log)
        unplaced: defaultdict[str, deque[Increment]] = defaultdict(deque)
        for increment in sorted(self.shown - {increment for _, increment in placed}):
            unplaced[increment.key].append(increment)
        for (partition, offset), increment in placed:
            earlier = unplaced[increment.key]
            while earlier and earlier[0].value <= increment.value:
                yield f"request {earlier[0].request_id}", earlier.popleft()
            yield f"request {increment.request_id} at offset {offset} of partition {partition}", increment
        for increment in chain(*unplaced.values()):
            yield f"request {increment.request_id}", increment
