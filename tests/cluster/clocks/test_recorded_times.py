"""Correcting times that were recorded by a lagging clock."""

from ottla.cluster.clocks.recorded_times import ClockLag, RecordedTimes

HOUR_MS = 3_600_000


def test_a_forward_jump_marks_all_earlier_times_as_behind() -> None:
    noted = RecordedTimes(100, 1_000)
    assert noted.behind(5_100, 6_000) is None
    assert noted.behind(10_100, 11_000 + HOUR_MS) == ClockLag(1_000, 11_000, HOUR_MS)
    assert noted.behind(20_100, 21_000 + HOUR_MS) is None, "once is enough"
    assert noted.behind(30_100, 31_000 + 3 * HOUR_MS) == ClockLag(11_000 + HOUR_MS, 31_000 + HOUR_MS, 2 * HOUR_MS)


def test_times_from_a_clock_that_was_ahead_are_not_corrected() -> None:
    noted = RecordedTimes(0, HOUR_MS)
    assert noted.behind(1_000, 1_000) is None
    assert noted.behind(2_000, 2_000) is None


def test_only_times_within_the_lag_period_are_corrected() -> None:
    behind = ClockLag(1_000, 2_000, HOUR_MS)
    assert [behind.corrected(each) for each in (-1, 999, 1_500, 2_001)] == [-1, 999, 1_500 + HOUR_MS, 2_001]
