"""Counters count the right events only."""

from ottla.cluster.counters import IsrChanges, TrafficCounters
from ottla.common.histogram import Durations


def test_nonexistent_topics_create_no_counters() -> None:
    traffic = TrafficCounters()
    for number in range(1000):
        traffic.refused(f"made-up-{number}").failed_fetches += 1
    assert not traffic.topics
    assert traffic.total().failed_fetches == 1000


def test_the_sum_over_all_topics_never_goes_back() -> None:
    """Otherwise Prometheus treats the deletion of a topic as a counter reset, and the rate jumps."""
    traffic = TrafficCounters()
    traffic.served("old").bytes_in += 7
    traffic.served("new").bytes_in += 1
    traffic.retain_topics(["new"])
    assert list(traffic.topics) == ["new"]
    assert traffic.total().bytes_in == 8


def test_isr_changes_have_a_direction() -> None:
    changes = IsrChanges()
    changes.note(frozenset({1, 2, 3}), (1, 2))
    changes.note(frozenset({1, 2}), (1, 2))
    changes.note(frozenset({1, 2}), (1, 2, 3))
    changes.note(frozenset({1, 2}), (1, 3))
    assert (changes.shrinks, changes.expands) == (2, 2)


def test_quantiles_are_right_to_a_factor_of_two() -> None:
    durations = Durations()
    for number in range(1, 1001):
        durations.add(number * 1_000_000)
    for quantile in (0.5, 0.9, 0.99):
        assert quantile / 2 <= durations.quantile_s(quantile) <= quantile * 2
    assert durations.total_ns == 500_500_000_000


def test_quantiles_can_cover_an_interval() -> None:
    durations = Durations()
    durations.add(10**10)
    before = durations.copy()
    assert durations.since(before).quantile_s(0.99) == 0
    durations.add(10**6)
    assert durations.since(before).quantile_s(0.99) < 0.002
    assert durations.count == 2


def test_the_longest_duration_has_a_bucket() -> None:
    durations = Durations()
    durations.add(2**64 - 1)
    durations.add(0)
    assert sum(durations.buckets) == 2
