"""How far groups have finished a partition, and since when."""

from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.messaging.finished.finish_times import NOTES_PER_RETENTION, FinishNote, expired_offset, with_note
from ottla.cluster.messaging.finished.positions import GroupPosition, finished
from ottla.cluster.services.delete_records import Hold

OFFSETS, RETENTION_MS = range(10, 100), 1000
TEN = tuple(range(40, 50))


def at(offset, leader_epoch=-1, given_up=()):
    return GroupPosition("g", UUID(int=1), 0, offset, leader_epoch, given_up)


@pytest.mark.parametrize(
    ("positions", "offset", "hold"),
    [
        ([], 10, Hold.NO_GROUP),
        ([at(70), at(30), at(100)], 30, Hold.UNFINISHED),
        ([at(70), at(-1)], 10, Hold.NO_POSITION),
        ([at(70), at(101)], 10, Hold.BEYOND_END),
        ([at(5)], 10, Hold.UNFINISHED),
        # An unclean election has replaced the records of epoch 1 from offset 60 on.
        ([at(70, 1)], 60, Hold.UNFINISHED),
        ([at(70, 2)], 70, Hold.UNFINISHED),
        ([at(70, 2, (50, 40))], 40, Hold.GIVEN_UP),
        ([at(30, 2, (40,))], 30, Hold.UNFINISHED),
        ([at(70, 2, (5, 9))], 70, Hold.UNFINISHED),
        ([at(70, 2, TEN)], 10, Hold.GIVEN_UP),
        ([at(70, 2, (9, *TEN[1:]))], 41, Hold.GIVEN_UP),
    ],
)
def test_the_last_group_holds_the_partition(positions, offset, hold):
    assert finished(positions, OFFSETS, {1: 60, 2: 1000}.__getitem__)[:2] == (offset, hold)


@given(st.lists(st.tuples(st.integers(1, 200), st.integers(-20, 50)), max_size=150))
def test_records_expire_a_retention_after_they_were_last_unfinished(steps):
    notes, seen, wall_ms, offset = [], [], 0, 0
    for pause_ms, progress in steps:
        wall_ms, offset = wall_ms + pause_ms, max(0, offset + progress)
        seen.append(FinishNote(wall_ms, offset))
        notes = with_note(notes, seen[-1], RETENTION_MS)
        assert len(notes) <= NOTES_PER_RETENTION + 3
        slack_ms = RETENTION_MS // NOTES_PER_RETENTION + 200
        assert finished_for(seen, RETENTION_MS + slack_ms) <= expired_offset(notes, wall_ms, RETENTION_MS)
        assert expired_offset(notes, wall_ms, RETENTION_MS) <= finished_for(seen, RETENTION_MS)


def finished_for(seen, duration_ms):
    """Return the offset before which everything has been finished all the time."""
    old = [note for note in seen if note.wall_ms + duration_ms <= seen[-1].wall_ms]
    return min(note.offset for note in seen[len(old) - 1 :]) if old else 0
