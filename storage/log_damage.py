"""What a log knows about its own damage.

A failed read makes a segment *suspect*. A check of the whole segment (`log_repair`) turns the suspicion into the
segment's damaged ranges, or ends it.
"""

from collections.abc import Iterable

from ottla.common.callbacks import Callbacks
from ottla.storage.segment import Segment


class LogDamage:
    """The damage of one log. `start_offset` is always the log's local start: damage before it affects nobody."""

    __slots__ = ("_segments", "_suspects", "has_lost_checkpoint", "incomplete_from", "is_repairable", "on_change")

    def __init__(self) -> None:
        self._segments: dict[Segment, None] = {}
        """The segments that are suspect or have damaged ranges."""
        self._suspects: set[Segment] = set()
        self.incomplete_from: int | None = None
        """The producer states and leader epochs lack damaged batches from this offset on."""
        self.has_lost_checkpoint = False
        """Whether the checkpoint was unreadable at the start. The log may then have records that were deleted."""
        self.is_repairable = True
        """False while no replica is known to have the damaged records. Clients then do not retry."""
        self.on_change: Callbacks[()] = Callbacks()
        """Runs when there is new damage."""

    def __contains__(self, segment: Segment) -> bool:
        """Return whether a segment is suspect or has damaged ranges."""
        return segment in self._segments

    def suspect(self, segment: Segment) -> None:
        """Note that a segment must be checked."""
        if segment not in self._suspects:
            self._segments[segment] = None
            self._suspects.add(segment)
            self.is_repairable = True
            self.on_change.run()

    def is_suspect(self, segment: Segment) -> bool:
        """Return whether a segment must be checked."""
        return segment in self._suspects

    def note_check(self, segment: Segment) -> None:
        """Note that `segment.damage` is up to date."""
        self.forget(segment)
        if segment.damage:
            self._segments[segment] = None

    def forget(self, segment: Segment) -> None:
        """Note that a segment is no longer part of the log."""
        self._segments.pop(segment, None)
        self._suspects.discard(segment)

    def note_skipped(self, skipped: Iterable[range], start_offset: int) -> None:
        """Note that the producer states were rebuilt without the batches at these offsets."""
        offsets = [offsets.start for offsets in skipped if offsets.stop > start_offset]
        if offsets:
            self.incomplete_from = min(offsets if self.incomplete_from is None else [self.incomplete_from, *offsets])
            self.on_change.run()

    def segments(self, start_offset: int) -> list[Segment]:
        """Return the segments that need a check or a repair, oldest first."""
        needed = (segment for segment in self._segments if segment.end_offset > start_offset)
        return sorted(needed, key=lambda segment: segment.base_offset)

    def ranges(self, start_offset: int) -> list[range]:
        """Return the offsets that may be unreadable, in order. For a suspect segment these are all of its offsets."""
        ranges: list[range] = []
        for segment in self.segments(start_offset):
            if segment in self._suspects:
                ranges.append(range(segment.base_offset, segment.end_offset))
            else:
                ranges += (damaged.offsets for damaged in segment.unusable)
        return [
            range(max(offsets.start, start_offset), offsets.stop) for offsets in ranges if offsets.stop > start_offset
        ]
