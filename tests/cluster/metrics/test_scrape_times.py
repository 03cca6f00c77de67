"""Only one of the scraped nodes reports cluster-wide metrics."""

import random

import pytest

from ottla.cluster.metrics.scrape_times import ScrapeTimes, is_first

INTERVAL_S = 15.0


class Scraped:
    """The live nodes of a cluster. Some are scraped, each at its own point in the interval, with jitter."""

    def __init__(self, seed: int, nodes: set[int], scraped: set[int]) -> None:
        self._rng = random.Random(seed)
        self._nodes = {node: ScrapeTimes() for node in nodes}
        self._offsets = {node: self._rng.uniform(0, INTERVAL_S) for node in nodes}
        self._number = 0
        self.scraped = scraped

    def stop(self, node: int) -> None:
        """Kill a node, so that it no longer answers the other nodes."""
        del self._nodes[node]

    def interval(self) -> list[int]:
        """Scrape each node in `scraped` once. Returns the nodes that report cluster-wide metrics."""
        self._number += 1
        times = {
            node: self._number * INTERVAL_S + self._offsets[node] + self._rng.uniform(0, 0.5)
            for node in self.scraped & self._nodes.keys()
        }
        return [node for node in sorted(times, key=times.__getitem__) if self._tells(node, times)]

    def _tells(self, node: int, times: dict[int, float]) -> bool:
        now_s = times[node]
        window_s = self._nodes[node].add(now_s)
        return is_first(window_s, [self._nodes[each].ago_s(now_s) for each in self._nodes if each < node])


@pytest.mark.parametrize("scraped", [{1, 2, 3}, {3, 4, 5}, {5}, {2, 4}])
def test_only_one_scraped_node_reports_the_cluster(scraped: set[int]) -> None:
    for seed in range(50):
        cluster = Scraped(seed, {1, 2, 3, 4, 5}, scraped)
        assert len(cluster.interval()) <= 1
        cluster.interval()
        for _ in range(20):
            assert cluster.interval() == [min(scraped)]


def test_the_next_node_takes_over_at_once_from_a_dead_one() -> None:
    for seed in range(50):
        cluster = Scraped(seed, {1, 2, 3}, {1, 2, 3})
        for _ in range(3):
            cluster.interval()
        cluster.stop(1)
        assert cluster.interval() == [2]


def test_the_next_node_takes_over_from_one_that_is_no_longer_scraped() -> None:
    for seed in range(50):
        cluster = Scraped(seed, {1, 2, 3}, {1, 2, 3})
        for _ in range(3):
            cluster.interval()
        cluster.scraped = {2, 3}
        for _ in range(2):
            assert cluster.interval() in ([], [2])
        assert cluster.interval() == [2]
