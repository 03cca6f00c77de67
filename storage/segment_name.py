"""Segment file names. They contain enough to determine after a crash which files belong to the log. Pure.

    <base offset, 20 digits>-<sequence, 8>-<revision, 4>[-reset][-gaps][-from<skipped bytes>].log[.new]

- *sequence* counts all segments that the log ever had. A segment makes *void*, that is no part of the log, everything
  that segments of smaller sequence have at or after its base offset; a `reset` segment makes all of them void. A
  truncation only begins a new segment: it becomes durable with one file name, and nothing is destroyed before that.
- *revision* counts rewrites by compaction, a repair or a cut: the highest one of a (base, sequence) is valid.
- `gaps`: offsets may be missing between batches because of compaction. Otherwise a missing offset is damage (the base
  offset is outside a batch's CRC).
- `from`: the segment begins at this byte of its file. The bytes before it had deleted records (`segment_cut`).
- `.new`, or *provisional*: the segments before it are not known to be synced to their end. No record in it was
  acknowledged, so it may be dropped if the segment before it has lost its tail. Once it is *published*, that is renamed
  without `.new`, a missing tail is damage.
"""

import re
from collections.abc import Iterable
from typing import NamedTuple

_PATTERN = re.compile(r"(\d{20})-(\d{8,})-(\d{4,})(-reset)?(-gaps)?(?:-from([1-9]\d*))?\.log(\.new)?")

SegmentKey = tuple[int, int]


class SegmentName(NamedTuple):
    """The content of a segment's file name."""

    base_offset: int
    sequence: int
    revision: int = 0
    resets: bool = False
    gaps: bool = False
    provisional: bool = False
    skipped_bytes: int = 0

    @property
    def key(self) -> SegmentKey:
        """The sequence and the revision, which no other segment of the log ever has."""
        return self.sequence, self.revision

    @property
    def stem(self) -> str:
        """The name without its suffix, which the side files share."""
        flags = f"{'-reset' if self.resets else ''}{'-gaps' if self.gaps else ''}"
        flags += f"-from{self.skipped_bytes}" if self.skipped_bytes else ""
        return f"{self.base_offset:020d}-{self.sequence:08d}-{self.revision:04d}{flags}"

    @property
    def file_name(self) -> str:
        """The name of the data file."""
        return f"{self.stem}.log{'.new' if self.provisional else ''}"

    def rewritten(self) -> SegmentName:
        """Return the name for a new file that replaces this segment."""
        return self._replace(revision=self.revision + 1, skipped_bytes=0)

    def published(self) -> SegmentName:
        """Return the final name, for when everything before the segment is durable."""
        return self._replace(provisional=False)


def parse(file_name: str) -> SegmentName | None:
    """Parse the name of a segment's data file; returns None for any other file."""
    match = _PATTERN.fullmatch(file_name)
    if match is None:
        return None
    base, sequence, revision, resets, gaps, skipped, provisional = match.groups()
    return SegmentName(
        int(base), int(sequence), int(revision), bool(resets), bool(gaps), bool(provisional), int(skipped or 0)
    )


def parse_side_file(file_name: str) -> SegmentName | None:
    """Return the name of the segment with whose stem a file's name begins."""
    return parse(f"{file_name.partition('.')[0]}.log")


def resolve(names: Iterable[SegmentName]) -> tuple[list[SegmentName], list[SegmentName]]:
    """Return (the log's segments by base offset, the void ones). A segment ends at the next one's base offset."""
    newest: dict[int, SegmentName] = {}
    void: list[SegmentName] = []
    for name in sorted(names, key=lambda name: (name.sequence, name.revision)):
        older = newest.get(name.sequence)
        if older is not None:
            void.append(older)
        newest[name.sequence] = name
    live: list[SegmentName] = []
    for name in newest.values():
        while live and (name.resets or live[-1].base_offset >= name.base_offset):
            void.append(live.pop())
        live.append(name)
    return live, void
