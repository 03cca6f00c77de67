"""Reads the topic of a scheduled function, in which each run is a record."""

from datetime import datetime

import msgspec

from ottla.app.schedules.schedule import Schedule
from ottla.records.record import Record
from ottla.retries.ports import NewRecord

HEADER = "ottla-schedule"


class ScheduleEntry(msgspec.Struct):
    """The header of each record."""

    times: str
    """When the function runs."""
    due: datetime
    after: int
    """The offset of the previous entry, or -1."""


class ScheduleLog:
    """Determines from the records which runs count, so that every worker comes to the same result.

    Each entry names the previous one. If two workers append a run because one of them does not know that it has lost
    the partition, both name the same entry, and only the first one counts.
    """

    def __init__(self) -> None:
        self.last: ScheduleEntry | None = None
        self.last_offset = -1
        """The offset of the last run that counts. Earlier ones have finished."""
        self._end = 0
        self._ignored: set[int] = set()

    def add(self, record: Record) -> None:
        """Add the next record. Known ones have no effect."""
        if record.offset < self._end:
            return
        self._end = record.offset + 1
        entry = _entry(record)
        if entry is None or (self.last is not None and entry.after != self.last_offset):
            self._ignored.add(record.offset)
            return
        self.last, self.last_offset = entry, record.offset
        if record.value is None:
            self._ignored.add(record.offset)

    def is_run(self, offset: int) -> bool:
        """Return whether the function is called for a record."""
        return offset not in self._ignored

    def start(self, schedule: Schedule, now: datetime) -> NewRecord:
        """Return the entry that starts a new or changed schedule. It is not a run."""
        return self._next(schedule, now, None)

    def run(self, schedule: Schedule, due: datetime) -> NewRecord:
        """Return the entry for a run. Its value is the due time."""
        return self._next(schedule, due, msgspec.json.encode(due))

    def _next(self, schedule: Schedule, due: datetime, value: bytes | None) -> NewRecord:
        entry = ScheduleEntry(str(schedule.times), due, self.last_offset)
        return NewRecord(schedule.name.encode(), value, [(HEADER, msgspec.json.encode(entry))])


def _entry(record: Record) -> ScheduleEntry | None:
    """Return the entry of a record, or None if another program has written it."""
    try:
        return msgspec.json.decode(dict(record.headers).get(HEADER) or b"", type=ScheduleEntry)
    except msgspec.DecodeError:
        return None
