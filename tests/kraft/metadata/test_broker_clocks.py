"""The controller detects wrong clocks."""

import pytest

from ottla.common.hosts import NO_HOSTS, Hosts
from ottla.kraft.metadata.soft_state.broker_clocks import FRESH_MS, SKEW_MAX_MS, BrokerClocks

D, HALF = SKEW_MAX_MS, SKEW_MAX_MS // 2
NOON_MS = 1_700_000_000_000
UNKNOWN = -1


@pytest.mark.parametrize(
    ("clocks", "median", "off"),
    [
        ([0, 0, 0], 0, {}),
        ([0, HALF, -HALF], 0, {}),
        ([0, D, 0], 0, {2: D}),
        ([0, -9 * D, 10], 0, {2: -9 * D}),
        ([0, D, -2 * D], UNKNOWN, {1: 2 * D, 2: 3 * D, 3: -3 * D}),
        ([0, 0, D, -2 * D], UNKNOWN, {1: 2 * D, 2: 2 * D, 3: 3 * D, 4: -3 * D}),
        ([0, 0, 0, D, -D], 0, {4: D, 5: -D}),
        ([0, HALF], HALF // 2, {}),
        ([0, 9 * D], UNKNOWN, {1: -9 * D, 2: 9 * D}),
        ([0, 0, 0, 9 * D], 0, {4: 9 * D}),
        ([0, 0, 9 * D, 9 * D], UNKNOWN, {1: -9 * D, 2: -9 * D, 3: 9 * D, 4: 9 * D}),
    ],
)
def test_clocks_are_compared_with_the_median(clocks: list[int], median: int, off: dict[int, int]) -> None:
    """The heartbeats arrive at different times, and the comparison takes place later."""
    known = BrokerClocks()
    for number, clock in enumerate(clocks):
        known.record_clock(number + 1, NOON_MS + clock + 100 * number, 100 * number)
    found = known.compare(range(1, len(clocks) + 1), NO_HOSTS, 5000)
    assert found.median_ms == (UNKNOWN if median == UNKNOWN else NOON_MS + median + 5000)
    assert (found.off_ms, found.alone) == (off, False)


def test_fenced_and_unknown_brokers_are_ignored() -> None:
    known = BrokerClocks()
    assert known.compare([1], NO_HOSTS, 0) == (UNKNOWN, {}, True)
    known.record_clock(1, NOON_MS, 0)
    known.record_clock(2, NOON_MS + 9 * D, 0)
    known.record_clock(3, UNKNOWN, 0)
    assert known.compare([1, 3], NO_HOSTS, 0) == (UNKNOWN, {}, False)
    assert known.compare([1], NO_HOSTS, 0) == (UNKNOWN, {}, True)
    assert len(known.compare([1, 2], NO_HOSTS, 0).off_ms) == 2
    assert known.compare([1, 2], NO_HOSTS, FRESH_MS + 1) == (UNKNOWN, {}, False)


@pytest.mark.parametrize(
    ("hosts", "heard", "median", "off", "alone"),
    [
        ("abcaa", "abc", 0, {1: D, 4: D, 5: D}, False),
        ("abcaa", "ab", UNKNOWN, {1: D, 2: -D, 4: D, 5: D}, False),
        ("abcaa", "a", UNKNOWN, {}, False),
        ("aaa", "a", UNKNOWN, {}, True),
    ],
)
def test_each_host_has_one_vote(hosts: str, heard: str, median: int, off: dict[int, int], alone: bool) -> None:
    """The clock of host a is ahead."""
    names, known = dict(enumerate(hosts, 1)), BrokerClocks()
    for node_id, host in names.items():
        if host in heard:
            known.record_clock(node_id, NOON_MS + D * (host == "a"), 0)
    assert known.compare(names, Hosts(names), 0) == (UNKNOWN if median == UNKNOWN else NOON_MS, off, alone)
