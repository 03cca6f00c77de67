"""The storage of samples, and the joins of several nodes' samples."""

import pytest

from ottla.cluster.console.history import series
from ottla.cluster.console.history.messages import POINTS_MAX
from ottla.cluster.console.history.sampler import FIRST_BUCKET, LAST_BUCKET, TopicColumn
from ottla.cluster.console.history.series import HOUR_S, UNKNOWN, SampleSeries, SeriesKey, SeriesStore
from ottla.cluster.console.views.sample_joins import LagJoin, LagPoint, choose_grid, node_point, topic_point

NOW_MS = 1_800_000_000_500


def test_a_sample_is_valid_until_the_next_one() -> None:
    samples = SampleSeries(keep_s=100)
    for at_s, value in ((10, 1), (20, 1), (30, 2), (40, 2)):
        samples.add_sample(at_s, [value])
    assert [samples.sample_at(each) for each in (9, 10, 29, 30, 40, 41)] == [[], [1], [1], [2], [2], []]


def test_old_samples_are_dropped_but_not_the_one_that_is_still_valid() -> None:
    samples = SampleSeries(keep_s=100)
    for at_s, value in ((10, 1), (20, 2), (200, 3)):
        samples.add_sample(at_s, [value, -value])
    assert [samples.sample_at(each) for each in (10, 100, 200)] == [[], [2, -2], [3, -3]]


def test_new_partitions_keep_the_history_and_a_clock_that_is_set_back_ends_it() -> None:
    samples = SampleSeries(keep_s=100)
    samples.add_sample(10, [1])
    samples.add_sample(20, [2, 5])
    assert [samples.sample_at(10), samples.sample_at(20)] == [[1, UNKNOWN], [2, 5]]
    samples.add_sample(15, [3, 6])
    assert [samples.sample_at(each) for each in (10, 15, 20)] == [[], [3, 6], []]


def sample_topics(store: SeriesStore, times_s: range, names: range, width: int) -> int:
    """Return how many values were offered."""
    offered = 0
    for now_s in filter(store.begin_round, times_s):
        for name in names:
            store.add_sample(SeriesKey("topic", str(name)), [now_s] * width)
        store.end_round()
        offered += len(names) * width
    return offered


@pytest.mark.parametrize(("topics", "width", "step_s"), [(3, 10, 5), (10, 105, 10), (1000, 6, 40)])
def test_more_partitions_get_a_longer_step_and_still_an_hour(topics: int, width: int, step_s: int) -> None:
    store = SeriesStore()
    offered = sample_topics(store, range(HOUR_S, 2 * HOUR_S + 1), range(topics), width)
    assert store.coarsest_step_s == step_s
    assert offered <= series.VALUES_PER_S * HOUR_S
    assert store.sample_at(SeriesKey("topic", "2"), HOUR_S) == [HOUR_S] * width


def test_series_are_limited_and_ended_ones_make_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(series, "SERIES_MAX", 10)
    store = SeriesStore()
    sample_topics(store, range(5, 10), range(20), 1)
    assert [each for each in range(40) if SeriesKey("topic", str(each)) in store] == list(range(10))
    sample_topics(store, range(10, 20), range(20, 25), 1)
    assert [each for each in range(40) if SeriesKey("topic", str(each)) in store] == list(range(20, 25))


@pytest.mark.parametrize(
    ("range_s", "least_s", "step_s"), [(0, 1, 1), (300, 1, 2), (900, 1, 5), (3600, 1, 20), (60, 40, 40)]
)
def test_a_grid_has_only_times_that_all_nodes_have_sampled(range_s: int, least_s: int, step_s: int) -> None:
    grid = choose_grid(NOW_MS, range_s, least_s)
    assert (grid.step_s, grid.last_s % step_s) == (step_s, 0)
    assert 2 <= grid.points <= POINTS_MAX
    assert grid.last_s * 1000 < NOW_MS - 1000


def node_sample(time_s: float, records: int, acks: dict[int, int]) -> list[float]:
    return [records, 0, 0, 0, time_s, 0, 3, 0.5, *(acks.get(each, 0) for each in range(FIRST_BUCKET, LAST_BUCKET + 1))]


def test_quantiles_come_from_the_sum_of_the_histograms() -> None:
    busy = [node_sample(0, 100, {20: 7}), node_sample(2, 1100, {20: 1007})]
    slow = [node_sample(0, 0, {}), node_sample(2, 2, {30: 2})]
    restarted = [[], node_sample(2, 50, {30: 50})]
    point = node_point([busy, slow, restarted], 1, 0)
    assert (point.records_in_per_s, point.connections) == (501, 6)
    # The mean of the two nodes' quantiles would be about half a second.
    assert point.ack_p99_ms is not None
    assert 2**19 / 1e6 < point.ack_p99_ms <= 2**20 / 1e6
    assert node_point([restarted], 1, 0).records_in_per_s is None


def test_a_recreated_topic_has_no_negative_rate() -> None:
    assert topic_point([[[900.0, 0, 0, 0, 70], [10.0, 50, 0, 0, 5]]], 1, 5) == [0, 10, 0, 0, 5]


def test_the_lag_survives_a_change_of_leader_and_coordinator() -> None:
    def ends(*offsets: float) -> list[float]:
        return [*[0.0] * TopicColumn.HIGH_WATERMARKS, *offsets]

    topic = [[ends(10, 100), [], []], [ends(9, 100), ends(30, 100), ends(35, 100)]]
    offsets: list[list[list[float]]] = [[[4, UNKNOWN], [], []], [[], [20, 90], []]]
    join = LagJoin(topic, offsets)
    assert [join.next_point(each) for each in range(3)] == [LagPoint(6, 0, 0), LagPoint(20, 16, 20), None]
