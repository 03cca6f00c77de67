"""A subscriber gets the records, or is told that the subscription ended."""

import asyncio

from ottla.cluster.counters import TrafficCounters
from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.replication.partition import Partition
from ottla.cluster.services.fetch import FetchPosition, FetchService
from ottla.cluster.services.subscriptions import FetchSubscriptions
from tests.cluster.replication.replicas import append
from tests.cluster.served import Served
from tests.support.callers import ANYBODY
from tests.support.fetch_service import at, leading


class Harness:
    """A node with one partition, which a test can replace. Without a lease it rejects every lookup."""

    def __init__(self) -> None:
        self.partition = leading()
        self.holds = True
        self.woken = 0
        self.subscriptions = FetchSubscriptions(
            ANYBODY, FetchService(Served(self._lookup), TrafficCounters()), self._wake
        )

    def _lookup(self, topic: str, index: int) -> Partition:
        if not self.holds:
            raise NotLeaderOrFollowerError("no lease")
        return self.partition

    def _wake(self) -> None:
        self.woken += 1

    def take_all(self) -> list[int]:
        """Take all ready updates, and return the next offset of each."""
        offsets = []
        while self.subscriptions.ready:
            update = asyncio.run(self.subscriptions.take_update(1 << 20))
            if update is not None:
                assert update.result.error is None
                offsets.append(update.result.next_offset)
        return offsets


def test_a_later_commit_wakes_the_reader() -> None:
    harness = Harness()
    harness.subscriptions.add(at(0))
    assert harness.take_all() == [0]
    woken = harness.woken
    append(harness.partition, b"a")
    assert harness.woken > woken
    assert harness.take_all() == [1]


def test_a_subscription_made_before_the_lease_gets_later_records() -> None:
    harness = Harness()
    harness.holds = False
    harness.subscriptions.add(at(0))
    harness.holds = True
    assert harness.take_all() == [0]
    append(harness.partition, b"a")
    assert harness.take_all() == [1]


def test_a_subscription_follows_a_replaced_replica() -> None:
    harness = Harness()
    harness.subscriptions.add(at(0))
    harness.take_all()
    before, harness.partition = harness.partition, leading()
    before.close()
    harness.take_all()
    append(harness.partition, b"a")
    assert harness.take_all() == [1]
    assert not len(before.on_commit)


def test_an_error_ends_the_subscription() -> None:
    harness = Harness()
    harness.subscriptions.add(at(0))
    harness.take_all()
    harness.holds = False
    harness.partition.lease_ended()
    assert harness.subscriptions.ready
    update = asyncio.run(harness.subscriptions.take_update(1 << 20))
    assert isinstance(update.result.error, NotLeaderOrFollowerError)
    assert not harness.subscriptions.ready
    assert not len(harness.partition.on_commit)


def test_a_reader_that_left_is_not_notified() -> None:
    harness = Harness()
    harness.subscriptions.add(at(0))
    harness.subscriptions.add(FetchPosition("t", 1, 0, -1, 1 << 20))
    harness.subscriptions.end_subscriptions()
    assert not len(harness.partition.on_commit)
    assert not harness.subscriptions.ready
