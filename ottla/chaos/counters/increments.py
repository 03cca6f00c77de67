"""What the clients of the counters have seen, and whether PublishConditional has kept its promises. Pure."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

Place = tuple[int, int]
"""A partition and an offset."""


class Increment(NamedTuple):
    """A record that sets a counter to `value`."""

    key: str
    value: int
    request_id: str


@dataclass
class Increments:
    """The records that any client has read, and the answers to all requests. A request may be answered repeatedly."""

    read: set[tuple[Place, Increment]] = field(default_factory=set)
    acknowledged: set[tuple[Place, Increment]] = field(default_factory=set)
    aborted: set[Increment] = field(default_factory=set)

    def problems(self, final_log: set[tuple[Place, Increment]], *, is_compacted: bool) -> Iterator[str]:
        """Compare with the log at the end. A client has read each value before it sent the next, so none is unknown."""
        latest: dict[str, Increment] = {}
        for (partition, offset), increment in sorted(self.read | self.acknowledged | final_log):
            label = f"request {increment.request_id} at offset {offset} of partition {partition}"
            before = latest[increment.key].value if increment.key in latest else 0
            if increment in self.aborted:
                yield f"{label} is stored, although it was ABORTED"
            if increment.value != before + 1:
                yield f"{label} has set the counter {increment.key} from {before} to {increment.value}"
            latest[increment.key] = increment
        stored = {increment for _, increment in final_log}
        for _, increment in sorted((self.read | self.acknowledged) - final_log):
            if not is_compacted or (increment == latest[increment.key] and increment not in stored):
                yield f"request {increment.request_id} was acknowledged or read, but the log lacks it"
