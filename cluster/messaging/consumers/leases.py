"""The leases of a group's pulled records, and what lets them outlive the node that has granted them. Pure.

When a member gives up a partition, it writes its leases to the retry log, as attempts that are due at their deadlines.
The next member for Pull resumes them with their ack ids. Any other owner just waits until they are due.

An ack id must never finish another record with the same offset. So it contains the partition's *tag*, a random name
that Pull keeps in the metadata of the group's commits. A reset of the offsets removes the tag, and so does the deletion
of the group or the topic. The coordinator also finds the partition of an ack id that way, while nobody reads the group.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from heapq import heapify, heappop, heappush
from typing import NamedTuple

import msgspec

_TAG = re.compile(r";leases=([0-9a-f]{1,12})")


def tag_in(metadata: str) -> str:
    """Return the tag in a commit's metadata, or "" if it has none."""
    return match[1] if (match := _TAG.search(metadata)) else ""


def with_tag(metadata: str, tag: str) -> str:
    """Add a tag to a commit's metadata. It precedes the `RetrySummary`, which must be last."""
    ranges, separator, summary = metadata.partition(";")
    return f"{ranges};leases={tag}{separator}{summary}"


def without_tag(metadata: str) -> str:
    """Undo `with_tag`."""
    return _TAG.sub("", metadata)


class Lease(msgspec.Struct, frozen=True):
    """The terms on which a client has a record. The retry log stores them as JSON, so new fields need defaults."""

    ack_id: str
    pull_id: str
    duration_s: float
    max_deliveries: int
    alone: bool
    """Whether the pull got no other record."""
    principal: str = ""
    host: str = ""
    """Those of the client that has pulled the record."""

    def text(self) -> str:
        """Return the text for the retry log."""
        return msgspec.json.encode(self).decode()


def parse_lease(text: str) -> Lease | None:
    """Undo `Lease.text`. Returns None for other text, because a user may have written to the retry log by hand."""
    try:
        return msgspec.json.decode(text, type=Lease)
    except msgspec.DecodeError:
        return None


class _Granted(NamedTuple):
    lease: Lease
    deadline_s: float


class Leases:
    """Finds leases by their ack id, by their pull, and by their deadline."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._leases: dict[str, _Granted] = {}
        """By ack id."""
        self._by_pull: dict[str, dict[str, None]] = {}
        """The ack ids of each pull, in the order of their delivery."""
        self._deadlines: list[tuple[float, str]] = []
        """A heap of deadlines with their ack ids. It has each lease's, and may still have outdated ones."""

    def __len__(self) -> int:
        return len(self._leases)

    def __contains__(self, ack_id: str) -> bool:
        return ack_id in self._leases

    def grant(self, leases: Iterable[Lease], left_s: float) -> None:
        """Add or renew leases, which end in `left_s`."""
        deadline_s = self._now_s() + left_s
        for lease in leases:
            self._leases[lease.ack_id] = _Granted(lease, deadline_s)
            self._by_pull.setdefault(lease.pull_id, {})[lease.ack_id] = None
            heappush(self._deadlines, (deadline_s, lease.ack_id))
        if len(self._deadlines) > 2 * len(self._leases):
            # Most entries belong to settled or renewed leases, and their deadlines may be hours away.
            self._deadlines = [(ends_s, ack_id) for ack_id, (_, ends_s) in self._leases.items()]
            heapify(self._deadlines)

    def extend(self, ack_id: str) -> bool:
        """Restart the time of a lease. Returns False if it has ended."""
        if (entry := self._leases.get(ack_id)) is not None:
            self.grant([entry.lease], entry.lease.duration_s)
        return entry is not None

    def find(self, ack_id: str) -> Lease | None:
        """Return a record's lease, or None if it has none."""
        entry = self._leases.get(ack_id)
        return None if entry is None else entry.lease

    @property
    def last_deadline_s(self) -> float:
        """Return when all leases have ended, unless they are renewed; 0 without any."""
        return max((entry.deadline_s for entry in self._leases.values()), default=0.0)

    def left_s(self, ack_id: str) -> float:
        """Return the time until the deadline; 0 without a lease."""
        entry = self._leases.get(ack_id)
        return 0.0 if entry is None else max(0.0, entry.deadline_s - self._now_s())

    def end(self, ack_id: str) -> Lease | None:
        """Forget a record's lease, and return it if it had one."""
        if (entry := self._leases.pop(ack_id, None)) is None:
            return None
        lease = entry.lease
        ack_ids = self._by_pull[lease.pull_id]
        del ack_ids[ack_id]
        if not ack_ids:
            del self._by_pull[lease.pull_id]
        return lease

    def of_pull(self, pull_id: str) -> tuple[str, ...]:
        """Return the ack ids that a pull still has."""
        return tuple(self._by_pull.get(pull_id, ()))

    @property
    def next_deadline_s(self) -> float | None:
        """Return when `end_expired` may have a lease."""
        return self._deadlines[0][0] if self._deadlines else None

    def end_expired(self) -> Iterator[Lease]:
        """End the leases whose deadline has come, and yield them. Leases may change in between."""
        now_s = self._now_s()
        while (next_s := self.next_deadline_s) is not None and next_s <= now_s:
            deadline_s, ack_id = heappop(self._deadlines)
            if (entry := self._leases.get(ack_id)) is not None and entry.deadline_s == deadline_s:
                self.end(ack_id)
                yield entry.lease
