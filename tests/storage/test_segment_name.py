"""The names of the segment files determine which of them belong to the log."""

from hypothesis import given
from hypothesis import strategies as st

from ottla.storage.segment_name import SegmentName, parse, resolve

NAMES = st.builds(
    SegmentName,
    st.integers(0, 10**15),
    st.integers(0, 10**9),
    st.integers(0, 10**6),
    st.booleans(),
    st.booleans(),
    st.booleans(),
    st.integers(0, 2**31),
)


@given(NAMES)
def test_parsing_a_name_restores_all_fields(name: SegmentName) -> None:
    assert parse(name.file_name) == name


def test_other_files_are_not_segments() -> None:
    name = SegmentName(5, 1)
    for other in ("log.checkpoint", f"{name.stem}.index", f"{name.file_name}.tmp", "5-1-0.log", ""):
        assert parse(other) is None


def test_new_segments_follow_the_earlier_ones() -> None:
    names = [SegmentName(0, 0, resets=True), SegmentName(100, 1), SegmentName(200, 2)]
    assert resolve(reversed(names)) == (names, [])


def test_a_truncation_replaces_later_segments() -> None:
    first, second, third = SegmentName(0, 0), SegmentName(100, 1), SegmentName(200, 2)
    cut = SegmentName(150, 3)
    assert resolve([first, second, third, cut]) == ([first, second, cut], [third])


def test_a_reset_replaces_all_segments() -> None:
    first, reset = SegmentName(0, 0), SegmentName(500, 1, resets=True)
    assert resolve([first, reset]) == ([reset], [first])


def test_the_highest_revision_of_a_segment_is_used() -> None:
    first, cleaned, second = SegmentName(0, 0), SegmentName(0, 0, 1), SegmentName(100, 1)
    assert resolve([first, cleaned, second]) == ([cleaned, second], [first])


@given(st.lists(st.tuples(st.booleans(), st.integers(0, 50)), max_size=20))
def test_any_sequence_of_new_segments_and_truncations_gives_the_last_state(history: list[tuple[bool, int]]) -> None:
    live, names, end = [SegmentName(0, 0, resets=True)], [SegmentName(0, 0, resets=True)], 0
    for sequence, (cuts, by) in enumerate(history, start=1):
        end = max(0, end - by) if cuts else end + by
        name = SegmentName(end, sequence)
        live = [other for other in live if other.base_offset < end] + [name]
        names.append(name)
    found, void = resolve(names)
    assert found == live
    assert sorted(found + void) == sorted(names)


def test_a_merged_segment_replaces_its_sources() -> None:
    """It also replaces segments that were truncated before, and those from before a reset."""
    old, cut_away = SegmentName(0, 0, resets=True), SegmentName(100, 1)
    first, second, third = SegmentName(50, 2, resets=True), SegmentName(80, 3), SegmentName(90, 5)
    merged = SegmentName(50, 3, 1, resets=True, gaps=True)
    live, void = resolve([old, cut_away, first, second, third, merged])
    assert live == [merged, third]
    assert set(void) == {old, cut_away, first, second}
