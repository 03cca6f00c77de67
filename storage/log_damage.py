"""Owns what a log knows about its damage. `docs/operations/runbook.md#damaged-files` has the table of the states.

Damage belongs to offsets, not to the replica: a log serves all its other records, and can lead.

A failed read makes a segment *suspect*. A check of the whole segment (`log_repair`) turns the suspicion into the
segment's *damaged* ranges, or ends it. If the producer states were rebuilt without damaged batches, the log is
*incomplete* from there on. *Contested* batches pass all local checks, but another replica has different ones
(`cluster/repair/replica_comparison`). No repair replaces them, because they may be the right ones.
"""

import sys
from collections.abc import Callable, Iterable
from enum import Enum, auto

from ottla.common.callbacks import Callbacks
from ottla.records.batch import iter_headers
from ottla.storage.errors import SegmentDamagedError
from ottla.storage.segment import Segment


class DamageState(Enum):
    """What is wrong at an offset. Several states can apply at once."""

    SUSPECT = auto()
    DAMAGED = auto()
    INCOMPLETE = auto()
    CONTESTED = auto()


class LogDamage:
    """The damage of one log."""

    __slots__ = (
        "_folder",
        "_segments",
        "_start_offset",
        "_suspects",
        "contested",
        "has_lost_checkpoint",
        "incomplete_from",
        "is_repairable",
        "on_change",
    )

    def __init__(self, folder: str, start_offset: Callable[[], int]) -> None:
        """`start_offset` returns the log's local start: damaged batches before it affect no reader."""
        self._folder = folder
        self._start_offset = start_offset
        self._segments: dict[Segment, None] = {}
        """The segments that are suspect or have damaged ranges."""
        self._suspects: set[Segment] = set()  # A subset of `_segments`. Only `note_check` and `forget` end a suspicion.
        self.incomplete_from: int | None = None
        """The producer states and leader epochs lack damaged batches from this offset on."""
        self.contested = range(0)
        """The offsets from the first contested batch to the last one."""
        self.has_lost_checkpoint = False
        """Whether the checkpoint was unreadable at the start. The log may then have records that were deleted."""
        self.is_repairable = True
        """False while no replica is known to have the damaged records. Clients then do not retry."""
        self.on_change: Callbacks[()] = Callbacks()
        """Runs when there is new damage to check or to repair."""

    # Questions.

    def states(self, start: int = 0, end: int = sys.maxsize) -> set[DamageState]:
        """Return the states of the offsets [start, end), by default of the whole log. Intact offsets have none."""
        ranges = [*self._unreadable(), (DamageState.CONTESTED, self.contested)]
        states = {state for state, offsets in ranges if start < offsets.stop and offsets.start < end}
        if self.incomplete_from is not None and self.incomplete_from < end:
            states.add(DamageState.INCOMPLETE)
        return states

    def ranges(self) -> list[range]:
        """Return the suspect and the damaged offsets, in order."""
        return [offsets for _, offsets in self._unreadable()]

    def _unreadable(self) -> list[tuple[DamageState, range]]:
        start, ranges = self._start_offset(), list[tuple[DamageState, range]]()
        for segment in self.segments():
            if segment in self._suspects:
                ranges.append((DamageState.SUSPECT, range(segment.base_offset, segment.end_offset)))
            else:
                ranges += ((DamageState.DAMAGED, damaged.offsets) for damaged in segment.unusable)
        return [
            (state, range(max(offsets.start, start), offsets.stop)) for state, offsets in ranges if offsets.stop > start
        ]

    def segments(self) -> list[Segment]:
        """Return the segments that need a check or a repair, oldest first."""
        needed = (segment for segment in self._segments if segment.end_offset > self._start_offset())
        return sorted(needed, key=lambda segment: segment.base_offset)

    def __contains__(self, segment: Segment) -> bool:
        """Return whether a segment is suspect or has damaged ranges."""
        return segment in self._segments

    def is_suspect(self, segment: Segment) -> bool:
        """Return whether a segment must be checked."""
        return segment in self._suspects

    @property
    def is_checked(self) -> bool:
        """Whether no segment is suspect, so that `ranges` is exact."""
        return not any(map(self.is_suspect, self.segments()))

    @property
    def is_complete(self) -> bool:
        """Whether the producer states and the leader epochs include all batches."""
        return self.incomplete_from is None

    @property
    def needs_repair(self) -> bool:
        """Whether the log is incomplete, or a segment is suspect or damaged, if only before the log's start."""
        return not self.is_complete or bool(self.segments())

    @property
    def blocks_compaction(self) -> bool:
        """Tombstones must stay for the records that a repair brings back, and foreign records must remove no others."""
        return self.needs_repair or bool(self.contested)

    def require_uncontested(self) -> None:
        """Raise SegmentDamagedError if a batch is contested."""
        if self.contested:
            raise SegmentDamagedError(
                f"the replicas of {self._folder} have different records at the offsets {self.contested.start} to "
                f"{self.contested.stop - 1}: see `ottla cluster check`"
            )

    def uncontested(self, batches: memoryview) -> memoryview:
        """Return the batches before the first contested one. Raises SegmentDamagedError if that is the first batch."""
        for position, header in iter_headers(batches):
            if header.last_offset in self.contested:
                if not position:
                    self.require_uncontested()
                return batches[:position]
        return batches

    # Changes.

    def suspect(self, segment: Segment) -> None:
        """Record that a segment must be checked."""
        if segment not in self._suspects:
            self._segments[segment] = None
            self._suspects.add(segment)
            self.is_repairable = True
            self.on_change.run()

    def note_check(self, segment: Segment) -> None:
        """Record that `segment.damage` is up to date."""
        self.forget(segment)
        if segment.damage:
            self._segments[segment] = None

    def forget(self, segment: Segment) -> None:
        """Record that a segment is no longer part of the log."""
        self._segments.pop(segment, None)
        self._suspects.discard(segment)

    def note_skipped(self, skipped: Iterable[range]) -> None:
        """Record that the producer states were rebuilt without the batches at these offsets."""
        offsets = [offsets.start for offsets in skipped if offsets.stop > self._start_offset()]
        if offsets:
            self.incomplete_from = min(offsets if self.incomplete_from is None else [self.incomplete_from, *offsets])
            self.on_change.run()

    def note_complete(self) -> None:
        """Record that the producer states were replaced."""
        self.incomplete_from = None

    def set_repairable(self, is_repairable: bool) -> None:
        """Note whether clients should wait for a repair."""
        self.is_repairable = is_repairable

    def contest(self, offsets: range) -> None:
        """Record that another replica has different batches at these offsets."""
        known = self.contested or offsets
        self.contested = range(min(known.start, offsets.start), max(known.stop, offsets.stop))

    def settle_before(self, offset: int) -> None:
        """Record that no batch before this offset is contested any more."""
        self.contested = range(offset, self.contested.stop) or range(0)
