"""The time that a broker uses."""

import pytest

from ottla.cluster.clocks.corrected_time import ACCEPTED_MS, CorrectedTime
from ottla.kraft.metadata.soft_state.broker_clocks import SKEW_MAX_MS

NOON_MS = 1_700_000_000_000
DAY_MS = 24 * 3_600_000


def test_the_local_clock_is_used_only_while_the_majority_agrees() -> None:
    time = CorrectedTime()
    assert time.read(NOON_MS, 0) == NOON_MS
    assert not time.agrees, "nobody has been asked"
    time.compared(NOON_MS + 1000, NOON_MS, 0, alone=False)
    assert (time.read(NOON_MS + 5, 5), time.agrees) == (NOON_MS + 5, True)
    assert (time.read(NOON_MS + DAY_MS + 10, 10), time.agrees) == (NOON_MS + 1010, False)
    assert (time.read(NOON_MS - DAY_MS + 15, 15), time.agrees) == (NOON_MS + 1015, False)
    time.compared(NOON_MS + DAY_MS, NOON_MS + DAY_MS, 20, alone=False)
    assert (time.read(NOON_MS + DAY_MS, 20), time.agrees) == (NOON_MS + DAY_MS, True)


def test_time_continues_steadily_when_clocks_disagree() -> None:
    time = CorrectedTime()
    time.compared(NOON_MS, NOON_MS, 0, alone=False)
    time.compared(-1, NOON_MS + DAY_MS, 100, alone=False, off_ms=DAY_MS)
    assert (time.read(NOON_MS + DAY_MS, 100), time.agrees) == (NOON_MS + 100, False)
    time.compared(-1, NOON_MS + 200, 200, alone=False, off_ms=-DAY_MS)
    assert (time.read(NOON_MS + 200, 200), time.agrees) == (NOON_MS + 200, False)


def test_a_single_node_accepts_a_clock_jump_after_a_while() -> None:
    """Otherwise a machine whose clock was corrected just after its start would never delete anything."""
    time = CorrectedTime()
    time.compared(-1, NOON_MS, 0, alone=True)
    assert time.agrees
    for now_ms in (1, ACCEPTED_MS):
        assert time.read(NOON_MS + DAY_MS + now_ms, now_ms) == NOON_MS + DAY_MS + now_ms
        assert not time.agrees
    later_ms = ACCEPTED_MS + 1
    assert time.read(NOON_MS + DAY_MS + later_ms, later_ms) == NOON_MS + DAY_MS + later_ms
    assert time.agrees


def test_time_continues_on_a_single_node_whose_clock_is_set_back() -> None:
    """Only for a while. Timestamps taken from the earlier time would later look old."""
    time = CorrectedTime()
    time.compared(-1, NOON_MS, 0, alone=True)
    assert (time.read(NOON_MS - DAY_MS + 5, 5), time.agrees) == (NOON_MS + 5, False)
    assert (time.read(NOON_MS + 10, 10), time.agrees) == (NOON_MS + 10, True)


def test_a_clock_that_is_slewed_is_followed() -> None:
    time = CorrectedTime()
    time.compared(-1, NOON_MS, 0, alone=True)
    for minute in range(1, 100):
        now_ms, shown_ms = 60_000 * minute, NOON_MS + 60_000 * minute + minute * SKEW_MAX_MS // 2
        assert (time.read(shown_ms, now_ms), time.agrees) == (shown_ms, True)


@pytest.mark.parametrize("off_ms", [-DAY_MS, DAY_MS])
def test_without_a_majority_a_new_process_uses_the_later_clock(off_ms: int) -> None:
    time = CorrectedTime()
    time.compared(-1, NOON_MS, 0, alone=False, off_ms=off_ms)
    assert (time.read(NOON_MS, 0), time.uncertain_ms, time.agrees) == (max(NOON_MS, NOON_MS - off_ms), DAY_MS, False)
    time.compared(NOON_MS, NOON_MS, 0, alone=False)
    assert (time.read(NOON_MS, 0), time.uncertain_ms, time.agrees) == (NOON_MS, 0, True)


def test_the_last_live_broker_trusts_its_clock_only_if_others_have_confirmed_it() -> None:
    time = CorrectedTime()
    time.compared(-1, NOON_MS, 0, alone=False)
    assert not time.agrees
    time.compared(NOON_MS, NOON_MS, 0, alone=False)
    time.compared(-1, NOON_MS, 0, alone=False)
    assert time.agrees


def may_delete_after(time: CorrectedTime, now_ms: int, off_ms: int) -> bool:
    """All clocks are wrong by the same amount."""
    time.compared(NOON_MS + now_ms + off_ms, NOON_MS + now_ms + off_ms, now_ms, alone=False)
    assert time.agrees
    return time.may_delete(now_ms)


def test_expiry_waits_after_all_clocks_have_jumped_ahead() -> None:
    time = CorrectedTime()
    assert may_delete_after(time, 0, 0)
    assert not may_delete_after(time, 1, DAY_MS)
    assert may_delete_after(time, 2, 0), "the clocks are right again"
    assert not may_delete_after(time, 3, DAY_MS)
    time.compared(-1, NOON_MS + DAY_MS + 4, 4, alone=False)
    assert not time.may_delete(4), "a new controller does not know the median yet"
    assert not may_delete_after(time, 2 + ACCEPTED_MS, DAY_MS)
    assert may_delete_after(time, 3 + ACCEPTED_MS, DAY_MS)
    assert not may_delete_after(time, 4 + ACCEPTED_MS, 2 * DAY_MS)


def test_expiry_does_not_wait_for_clocks_that_drift_or_are_set_back() -> None:
    time = CorrectedTime()
    assert all(may_delete_after(time, 60_000 * minute, minute * SKEW_MAX_MS // 2) for minute in range(100))
    assert may_delete_after(time, 6_000_000, -DAY_MS)
