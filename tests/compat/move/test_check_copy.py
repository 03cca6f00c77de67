"""The comparisons of deploy/mirror_maker/check_copy.py find every loss, and accept what a correct copy may have."""

import pytest

from deploy.mirror_maker.check_copy import Record, compare_by_key, compare_in_order


def log(text: str) -> list[Record]:
    """Each word has one offset. `a1` is key a with value 1, `a` is a tombstone, and `.` is a gap."""
    words = enumerate(text.split())
    return [Record(offset, word[0].encode(), len(word) == 1, word.encode()) for offset, word in words if word != "."]


@pytest.mark.parametrize(
    ("copy", "offset"), [("", 1), ("a1 b1", 4), ("a1 c1", 2), ("a1 b2 c1", 2), ("b1 a1 c1", 2), ("b1 c1", 1)]
)
def test_a_missing_changed_or_reordered_record_is_found(copy: str, offset: int) -> None:
    comparison = compare_in_order(log(". a1 b1 . c1"), log(copy), (), range(len(copy.split())))
    assert comparison.problem == f"the record at offset {offset} is missing or differs"


def test_equal_records_each_need_a_copy() -> None:
    assert compare_in_order(log("a1 a1"), log("a1"), (), range(1)).problem


def test_a_group_continues_at_the_first_copy_of_its_next_record() -> None:
    """The original has lost x1 to retention, and MirrorMaker has repeated two records."""
    comparison = compare_in_order(log(". a1 b1 . c1 ."), log("x1 a1 b1 a1 b1 c1"), range(7), range(6))
    translations = {0: (0, 1), 1: (0, 1), 2: (2, 2), 3: (3, 5), 4: (3, 5), 5: (6, None), 6: (6, None)}
    assert comparison == ("", 3, translations)


def test_a_group_that_has_read_everything_stays_before_the_records_of_new_producers() -> None:
    assert compare_in_order(log("a1 b1"), log("a1 b1 n1 n2"), [2], range(4)).translations == {2: (2, None)}


@pytest.mark.parametrize("copy", ["a1 b1 a2 b", "a2 b", "a2", "c1 c a2"])
def test_the_clusters_may_compact_at_different_times(copy: str) -> None:
    assert not compare_by_key(log("a1 b1 a2 b"), log(copy), (), range(4), expires=False).problem


@pytest.mark.parametrize("copy", ["a1 b1 b", "a1 b1 a2", "b", "a2 a1 b"])
def test_a_missing_value_or_tombstone_is_found(copy: str) -> None:
    assert "is missing or differs" in compare_by_key(log("a1 b1 a2 b"), log(copy), (), range(4), expires=True).problem


def test_a_key_whose_tombstone_was_never_copied_is_found() -> None:
    original, copy = log(". a1 ."), log("b1 a1")
    assert (
        compare_by_key(original, copy, (), range(2), expires=False).problem == "only the new cluster has the key b'b'"
    )
    assert compare_by_key(original, copy, (), range(2), expires=True) == ("", 1, {})


def test_a_group_also_gets_the_values_that_are_overwritten_later() -> None:
    comparison = compare_by_key(log(". a1 b1 b2"), log("a1 b1 b2"), range(5), range(3), expires=False)
    assert comparison.translations == {0: (0, 0), 1: (0, 0), 2: (1, 1), 3: (1, 1), 4: (3, 3)}
