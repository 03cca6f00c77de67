"""A summary of the records that wait for a retry. Commits contain it, so monitoring need not read the retry log."""

import re
from collections.abc import Iterable
from typing import NamedTuple

_PATTERN = re.compile(r";retries=(\d{1,18}),due_ms=(\d{1,19}),outage=([01])$")


class RetrySummary(NamedTuple):
    """A summary of the records in a partition's or a group's retry log."""

    waiting: int = 0
    due_ms: int = 0
    """When the next record is due, since the epoch; 0 if it is being handled or no time is set."""
    is_outage: bool = False
    """Whether the handler fails for many keys."""

    def text(self) -> str:
        """Return the end of a commit's metadata; empty if nothing waits."""
        return f";retries={self.waiting},due_ms={self.due_ms},outage={int(self.is_outage)}" if self.waiting else ""


def total(parts: Iterable[RetrySummary]) -> RetrySummary:
    """Return the summary of several partitions."""
    pending = [part for part in parts if part.waiting]
    due_ms = min((part.due_ms for part in pending if part.due_ms), default=0)
    return RetrySummary(sum(part.waiting for part in pending), due_ms, any(part.is_outage for part in pending))


def read(metadata: str) -> RetrySummary:
    """Return the summary in a commit's metadata. Metadata without one says that nothing waits."""
    match = _PATTERN.search(metadata)
    return RetrySummary(int(match[1]), int(match[2]), match[3] == "1") if match else RetrySummary()
