"""Tracks how far a log is durable and which segments may be synced next. Its only I/O is the renaming of segments.

`segment_name` defines *provisional* and *publish*.
"""

from ottla.storage.disk import DiskFile
from ottla.storage.segment import Segment
from ottla.storage.segment_files import SegmentFiles


class FlushTicket:
    """One sync of a log: the files to sync, and what is durable afterwards. `start_flush` creates it, and it must be
    passed exactly once to `complete` or `forget`.
    """

    __slots__ = ("end_offset", "files", "segments")

    def __init__(self, segments: list[Segment], end_offset: int) -> None:
        self.segments = segments
        self.files: list[DiskFile] = [segment.file for segment in segments]
        """The files to sync, with their names."""
        self.end_offset = end_offset
        """Everything before it is durable afterwards. A truncation lowers it."""


class FlushState:
    """The durable part of one log. `segments` is the log's own list, oldest first."""

    __slots__ = ("_files", "_in_flight", "_segments", "synced_offset")

    def __init__(self, files: SegmentFiles, segments: list[Segment], synced_offset: int) -> None:
        self._files = files
        self._segments = segments
        self._in_flight: list[FlushTicket] = []  # From `start_flush` until `complete` or `forget`.
        self.synced_offset = synced_offset
        """Everything before it is durable. It is at most the log end, and so is the end of every ticket in flight."""

    @property
    def dirty(self) -> bool:
        """Whether data or names wait for a sync."""
        last = self._segments[-1]
        return self.synced_offset < last.end_offset or not last.has_durable_name

    def start_flush(self) -> FlushTicket:
        """Return what may be synced now: everything up to the first segment whose predecessor is not durable yet."""
        segments, end = self._segments, self._segments[-1].end_offset
        for index, segment in enumerate(segments):
            if segment.name.provisional:
                segments, end = segments[:index], segment.base_offset
                break
        covered = [s for s in segments if s.end_offset > self.synced_offset or not s.has_durable_name]
        ticket = FlushTicket(covered, end)
        self._in_flight.append(ticket)
        return ticket

    def complete(self, ticket: FlushTicket) -> None:
        """Record that the sync succeeded. Raises OSError when the next segment can't be renamed."""
        self._in_flight.remove(ticket)
        for segment in ticket.segments:
            segment.has_durable_name = True
        self.synced_offset = max(self.synced_offset, ticket.end_offset)
        self.publish()

    def forget(self, ticket: FlushTicket) -> None:
        """Record that the sync failed or was abandoned: it has made nothing durable for certain."""
        self._in_flight.remove(ticket)

    def publish(self) -> None:
        """Give a segment its final name once everything before it is durable. Raises OSError."""
        for segment in self._segments:
            if segment.name.provisional:
                if self.synced_offset < segment.base_offset:
                    return
                self._files.publish(segment)

    def reset(self, offset: int) -> None:
        """Record that the log was emptied and continues at `offset`."""
        self.synced_offset = offset

    def truncate(self, offset: int) -> None:
        """Record that the log was truncated to `offset`. Syncs in flight do not cover what is written there later."""
        self.synced_offset = min(self.synced_offset, offset)
        for ticket in self._in_flight:
            ticket.end_offset = min(ticket.end_offset, offset)
