"""Records without a key are spread over all partitions, in shares (KIP-794)."""

import random
from collections import Counter

from ottla.client.cluster_view import Leader, TopicView
from ottla.client.partitioner import SHARE_BYTES, StickyPartitioner


class Waiting:
    """Reports a given number of waiting batches for each partition."""

    def __init__(self, *counts: int) -> None:
        self.counts = list(counts)

    def waiting(self, _topic: str, partition: int) -> int:
        return self.counts[partition]


def topic(*leaders: int) -> TopicView:
    return TopicView("id", leaders=[Leader(each, 0) for each in leaders])


def test_records_that_come_one_by_one_go_to_all_partitions() -> None:
    partitioner = StickyPartitioner(Waiting(0, 0, 0), random.Random(1))
    seen: Counter[int] = Counter()
    for _ in range(30_000):
        seen[partitioner.partition("t", topic(1, 2, 3))] += 1
        partitioner.took("t", 200, full=False)
    assert len(seen) == 3
    assert min(seen.values()) > 30_000 / 3 * 0.7


def test_a_batch_is_not_left_before_it_is_full_or_sent() -> None:
    waiting = Waiting(1, 1, 1)
    partitioner = StickyPartitioner(waiting, random.Random(1))
    first = partitioner.partition("t", topic(1, 2, 3))
    partitioner.took("t", 3 * SHARE_BYTES, full=False)
    assert partitioner.partition("t", topic(1, 2, 3)) == first
    found = set()
    for _ in range(50):
        partitioner.took("t", 1, full=True)
        found.add(partitioner.partition("t", topic(1, 2, 3)))
    assert found == {0, 1, 2}


def test_a_partition_that_is_behind_gets_less_and_one_without_a_leader_nothing() -> None:
    partitioner = StickyPartitioner(Waiting(0, 9, 0), random.Random(1))
    seen: Counter[int] = Counter()
    for _ in range(3000):
        seen[partitioner.partition("t", topic(1, 2, -1))] += 1
        partitioner.took("t", 1, full=True)
    assert seen[2] == 0
    assert 5 < seen[0] / seen[1] < 20
