"""What the owner of a partition knows about its unfinished records, and how a commit's metadata carries that.

A node reports it for the clients of Consume and Pull when it is asked, so a delivery needs no commit. Nobody can ask an
app, so its regular commits also say which calls are running. The last commit stands for a partition without an owner.

The fields lie between the finished ranges and the `RetrySummary`, where earlier releases ignore them. They have no
keys: whoever may describe a group can read its commits.
"""

import re
from collections.abc import Iterable
from enum import StrEnum
from typing import NamedTuple

from msgspec import Struct

from ottla.retries.core import finished_offsets, resets, retry_summary

CALLS_MAX = 20
"""The running calls that are listed for a group, and so for each of its partitions."""
LISTING_BYTES = 2500
"""A commit with longer ranges lists no calls, so that it stays below the default of `offset.metadata.max.bytes`."""

_NUMBER = r"(\d{1,18})"
_OLDEST = re.compile(f";oldest={_NUMBER}")
_LEASED = re.compile(f";leased_until={_NUMBER}")
_COUNTS = re.compile(f";work={_NUMBER},{_NUMBER},{_NUMBER}")
_LIMIT = re.compile(";limit=([a-z-]{1,20})")
_CALL = re.compile(f";call={_NUMBER},{_NUMBER},{_NUMBER}")


class QueueLimit(StrEnum):
    """A limit that can keep jobs from idle workers. docs/reference/limits.md has the values."""

    RANGES = "ranges"
    """Of records that are finished out of order."""
    READ_AHEAD = "read-ahead"
    """The memory of one partition on a node, or that of an app."""
    UNFINISHED = "unfinished"
    """The number of records in memory and in the retry log."""
    MEMORY = "memory"
    """The group's share of a node's memory."""
    LEASES = "leases"
    """The number and size of the records that the clients of Pull have."""
    IN_PROGRESS = "in-progress"
    """The group's setting max.in.progress."""
    RATE = "rate"
    """The group's setting max.deliveries.per.second."""


class RunningCall(NamedTuple):
    """A call of a handler, or a delivery to a client. The oldest sorts first."""

    began_ms: int
    offset: int
    attempt: int


class PartitionWork(Struct, frozen=True, array_like=True, gc=False):
    """The unfinished records of a partition, apart from those that only its end offset can tell. None is unknown."""

    offset: int
    """The first offset that is neither finished nor in the retry log."""
    passed: int = 0
    """How many later offsets are finished, are in the retry log, or have no record."""
    in_retry_log: int = 0
    oldest: int | None = None
    """The offset of the first unfinished record, also of one in the retry log. It is `offset` at most."""
    in_progress: int | None = None
    retrying: int | None = None
    """The records whose retry is not due yet."""
    leased_until_ms: int = 0
    """The last deadline of the leases that the owner has left to the next one."""
    has_owner: bool = True
    """False if nobody reads the partition or has a lease in it."""
    limit: str = ""
    """The `QueueLimit` that holds jobs back, if any. It is text, because a later release may know more of them."""


def work_fields(work: PartitionWork, calls: Iterable[RunningCall] = ()) -> str:
    """Return the fields for a commit's metadata that its offset, its ranges and its `RetrySummary` do not imply."""
    fields = [f";oldest={work.oldest}"] if work.in_retry_log else []
    if work.leased_until_ms:
        fields.append(f";leased_until={work.leased_until_ms}")
    if work.in_progress is not None:
        fields.append(f";work={work.passed},{work.in_progress},{work.retrying}")
    if work.limit:
        fields.append(f";limit={work.limit}")
    return "".join((*fields, *(f";call={began_ms},{offset},{attempt}" for began_ms, offset, attempt in calls)))


def finished_count(offset: int, metadata: str) -> int:
    """Return how many offsets beyond a committed one the commit lists as finished."""
    spans = finished_offsets.decode(offset, resets.continued(offset, metadata) or "")
    return sum(span.end - span.start for span in spans)


def work_in(offset: int, metadata: str) -> PartitionWork | None:
    """Return what a commit says. Returns None if it comes from a plain consumer, or from a reset."""
    if finished_offsets.is_reset(offset, metadata):
        return None
    in_retry_log = retry_summary.read(metadata).waiting
    oldest, leased, counts, limit = (pattern.search(metadata) for pattern in (_OLDEST, _LEASED, _COUNTS, _LIMIT))
    return PartitionWork(
        offset=offset,
        passed=int(counts[1]) if counts else finished_count(offset, metadata),
        in_retry_log=in_retry_log,
        oldest=int(oldest[1]) if oldest else None if in_retry_log else offset,
        in_progress=int(counts[2]) if counts else None,
        retrying=int(counts[3]) if counts else None,
        leased_until_ms=int(leased[1]) if leased else 0,
        limit=limit[1] if limit else "",
    )


def calls_in(metadata: str) -> list[RunningCall]:
    """Return the calls that a commit lists."""
    return [RunningCall(*map(int, numbers)) for numbers in _CALL.findall(metadata)[:CALLS_MAX]]
