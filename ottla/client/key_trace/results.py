"""The result of a trace. Pure."""

from enum import StrEnum
from typing import NamedTuple

from ottla.client.records import ConsumerRecord
from ottla.common.wording import counted, listed
from ottla.v1.messaging_pb2 import ScheduledRecord

NAMES_SHOWN = 5


class JobState(StrEnum):
    """The state of a record in a group."""

    READY = "ready"
    """It waits for a worker."""
    BEHIND = "behind"
    """It waits for an earlier record of its key."""
    IN_PROGRESS = "in-progress"
    RETRY = "retry"
    """It has failed, and its next delivery is not due yet."""
    DEAD = "dead"
    FINISHED = "finished"
    """The group does not deliver it again. That includes records that it has skipped, that were purged or have
    expired, or whose dead letter was deleted long ago.
    """
    UNKNOWN = "unknown"


class JobStatus(NamedTuple):
    """What is known about a record in one group. None and "" are unknown, or do not apply to the state."""

    state: JobState
    detail: str = ""
    """For people. It never quotes a failure, whose text the console may have to mask."""
    behind_offset: int | None = None
    """The first unfinished record of the key. The other fields then describe that record."""
    deliveries: int | None = None
    principal: str = ""
    host: str = ""
    due_ms: int | None = None
    """When the next delivery is due, since the epoch."""
    failure_name: str = ""
    failure_message: str = ""
    dead_letter: int | None = None
    """The number of its latest dead letter."""


class TracedRecord(NamedTuple):
    """A record of the key, with its status in each group."""

    record: ConsumerRecord
    groups: dict[str, JobStatus]


class Unsearched(NamedTuple):
    """Offsets of a partition that may have more records of the key. The offsets are None if they are unknown."""

    partition: int
    first_offset: int | None
    last_offset: int | None
    reason: str

    def place(self) -> str:
        """Return the partition and the offsets in words."""
        offsets = "" if self.first_offset is None else f" (offsets {self.first_offset} to {self.last_offset})"
        return f"partition {self.partition}{offsets}"


class UnknownGroups(NamedTuple):
    """Groups that may read the topic, and could not be asked. `names` is empty if even these are unknown."""

    names: tuple[str, ...]
    reason: str


class KeyTrace(NamedTuple):
    """The latest records of a key, their state in the groups that read the topic, and its scheduled records."""

    topic: str
    key: bytes
    records: tuple[TracedRecord, ...]
    """The oldest first."""
    older_records: int
    """How many more were found."""
    unsearched: tuple[Unsearched, ...]
    unknown_groups: tuple[UnknownGroups, ...]
    scheduled: tuple[ScheduledRecord, ...] | None = ()
    """The key's records that wait for their time, in any partition, the earliest first. None is unknown."""
    more_scheduled: bool = False
    """These are only the first ones, and more may wait."""
    scheduled_unknown_because: str = ""

    def notes(self) -> list[str]:
        """Return sentences about everything that the records and their groups leave out."""
        places: dict[str, list[str]] = {}
        for part in self.unsearched:
            places.setdefault(part.reason, []).append(part.place())
        notes = [f"Not searched: {_some(names)}: {reason}." for reason, names in places.items()]
        for names, reason in self.unknown_groups:
            subject = f"{'group' if len(names) == 1 else 'groups'} {_some(list(names))}" if names else "some groups"
            notes.append(f"Unknown: {subject}: {reason}.")
        if self.older_records:
            notes.append(f"{counted(self.older_records, 'older record is', 'older records are')} not shown.")
        if self.records and not self.unknown_groups and not self.records[0].groups:
            notes.append("None of the groups that were asked reads this topic. Those you may not see are left out.")
        if self.scheduled is None:
            notes.append(f"Unknown: the key's scheduled records: {self.scheduled_unknown_because}.")
        elif self.more_scheduled:
            notes.append(f"More scheduled records of the key may wait than the {len(self.scheduled)} shown.")
        return notes


def _some(names: list[str]) -> str:
    more = len(names) - NAMES_SHOWN
    return listed([*names[:NAMES_SHOWN], f"{more:,} more"] if more > 0 else names)
