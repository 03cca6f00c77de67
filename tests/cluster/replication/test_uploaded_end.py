"""Where a new leader's log differs from the uploaded records."""

from itertools import accumulate

from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.replication.uploaded_end import first_difference

STEPS = st.lists(st.integers(0, 2), min_size=1, max_size=12)


def starts(epochs: list[int], first_offset: int) -> list[tuple[int, int]]:
    """Return the history of a log that has one epoch for each offset, and has forgotten those before an offset."""
    return [(epoch, max(epochs.index(epoch), first_offset)) for epoch in sorted(set(epochs[first_offset:]))]


@given(STEPS, STEPS, st.integers(0, 12), st.integers(0, 12))
def test_only_known_epochs_that_differ_make_a_leader_give_up_records(
    our_steps: list[int], their_steps: list[int], our_start: int, their_start: int
) -> None:
    ours, theirs = list(accumulate(our_steps)), list(accumulate(their_steps))
    offsets = range(our_start, min(len(ours), len(theirs)))
    expected = next((offset for offset in offsets if offset >= their_start and ours[offset] != theirs[offset]), None)
    assert first_difference(starts(ours, our_start), starts(theirs, their_start), offsets) == expected
