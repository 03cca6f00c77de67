"""A summary of the records that wait for a retry. Commits contain it, so monitoring need not read the retry log."""

import re
from collections.abc import Iterable
from typing import NamedTuple

_PATTERN = re.compile(r";retries=(\d+),due_ms=(\d+),outage=([01])$")


class RetrySummary(NamedTuple):
    """A summary of the records in a partition's or a group's retry log.

    due_ms: when the next record is due, since the epoch; 0 if it is being handled or no time is set. is_outage: the
    handler fails for many keys.
    """

    waiting: int = 0
    due_ms: int = 0
    is_outage: bool = False

    def text(self) -> str:
        """Return the end of a commit's metadata; empty if nothing waits."""
        return f";retries={self.waiting},due_ms={self.due_ms},outage={int(self.is_outage)}" if self.waiting else ""


def total(parts: Iterable[RetrySummary]) -> RetrySummary:
    """Return the summary of several partitions."""
    found = [each for each in parts if each.waiting]
    due_ms = min((each.due_ms for each in found if each.due_ms), default=0)
    return RetrySummary(sum(each.waiting for each in found), due_ms, any(each.is_outage for each in found))


def read(metadata: str) -> RetrySummary:
    """Return the summary in a commit's metadata. Metadata without one says that nothing waits."""
    found = _PATTERN.search(metadata)
    return RetrySummary(int(found[1]), int(found[2]), found[3] == "1") if found else RetrySummary()
