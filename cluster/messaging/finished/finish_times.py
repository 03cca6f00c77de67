"""When the records of a partition were finished. Pure.

Commits do not say that, because each replaces the last one. So a node notes what it sees. It can only be late: it sees
a commit after it was made, and it keeps few notes.
"""

from collections.abc import Sequence
from typing import NamedTuple

NOTES_PER_RETENTION = 16
"""So a record may stay longer than the retention by this part of it."""


class FinishNote(NamedTuple):
    """All records before the offset were finished at this wall-clock time."""

    wall_ms: int
    offset: int


def with_note(notes: Sequence[FinishNote], new: FinishNote, retention_ms: int) -> list[FinishNote]:
    """Return the notes that still matter, oldest first, now that everything before an offset is finished."""
    kept = [note for note in notes if note.offset < new.offset]
    if len(kept) < len(notes):
        # Nothing has changed, or a reset or a new group has made later records unfinished again.
        kept.append(FinishNote(notes[len(kept)].wall_ms, new.offset))
    elif len(kept) > 1 and kept[-1].wall_ms - kept[-2].wall_ms < retention_ms / NOTES_PER_RETENTION:
        kept[-1] = new
    else:
        kept.append(new)
    while len(kept) > 1 and kept[1].wall_ms + retention_ms <= new.wall_ms:
        del kept[0]
    return kept


def expired_offset(notes: Sequence[FinishNote], wall_ms: int, retention_ms: int) -> int:
    """Return the offset before which all records have been finished for the retention, or 0."""
    return max((note.offset for note in notes if note.wall_ms + retention_ms <= wall_ms), default=0)
