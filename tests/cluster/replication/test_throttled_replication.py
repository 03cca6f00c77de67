"""Throttled replicas catch up within their rate limit and delay no others (KIP-73)."""

import asyncio

import pytest

from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.replication_quota import ReplicationQuota, Throttle
from tests.cluster.replication.replicas import TOPIC_ID, append, lead, replica
from tests.support.replica_pair import Pair

pytestmark = pytest.mark.virtual_time

RATE = 100_000
RECORD = 10_000
SECONDS = 20
LISTED = {TOPIC_ID: "10:1,0:1,0:2,1:3"}


def _behind(count: int = 2) -> Pair:
    """Return a pair whose out-of-sync follower lacks SECONDS * RATE bytes in partition 0, and one record elsewhere."""
    pair = Pair([replica(1, each) for each in range(count)], [replica(2, each) for each in range(count)])
    for number, leader in enumerate(pair.leaders):
        lead(leader, 1, isr=(1,), min_isr=1)
        for _ in range(1 if number else SECONDS * RATE // RECORD):
            append(leader, b"x" * RECORD)
    return pair


def _quotas(pair: Pair, side: str) -> list[ReplicationQuota]:
    return {"leader": [pair.leading], "follower": [pair.following], "both": [pair.leading, pair.following]}[side]


def _held(partition: Partition) -> int:
    return partition.log.size_bytes


@pytest.mark.parametrize("side", ["leader", "follower", "both"])
async def test_a_listed_replica_catches_up_at_its_rate(side: str) -> None:
    pair = _behind()
    for each in _quotas(pair, side):
        each.change(Throttle(RATE, LISTED))

    async def work() -> None:
        await asyncio.sleep(SECONDS / 2)
        # The upper bound allows for the initial burst and for one whole batch.
        least = RATE * SECONDS / 2
        assert least * 0.9 <= _held(pair.followers[0]) <= least + RATE + 4 * RECORD
        assert pair.followers[1].log.log_end_offset == 1
        await asyncio.sleep(SECONDS / 2)
        await pair.equal()

    await pair.run(work)


@pytest.mark.parametrize("side", ["leader", "follower", "both"])
async def test_an_in_sync_replica_is_never_throttled(side: str) -> None:
    """The high watermark waits for this replica. If throttled, it would delay producers and leave the ISR."""

    pair = Pair([replica(1)], [replica(2)])
    lead(pair.leaders[0], 1)
    for each in _quotas(pair, side):
        each.change(Throttle(0, {TOPIC_ID: "*"}))

    async def work() -> None:
        began_s = asyncio.get_running_loop().time()
        for _ in range(50):
            append(pair.leaders[0], b"x" * RECORD)
            await pair.equal()
        assert asyncio.get_running_loop().time() - began_s < 5.0

    await pair.run(work)


@pytest.mark.parametrize("side", ["leader", "follower", "both"])
async def test_a_changed_limit_holds_at_once(side: str) -> None:
    pair = _behind()
    for each in _quotas(pair, side):
        each.change(Throttle(0, LISTED))

    async def work() -> None:
        await asyncio.sleep(SECONDS)
        assert _held(pair.followers[0]) == 0
        for each in _quotas(pair, side):
            each.change(Throttle(0, {}))
        # As the replica manager does.
        pair.leaders[0].on_append.run()
        pair.fetcher.throttle_changed(LISTED)
        await pair.equal()

    await pair.run(work)


@pytest.mark.parametrize("side", ["leader", "follower"])
async def test_raising_the_limit_wakes_a_throttled_replica(side: str) -> None:
    pair = _behind()
    for each in _quotas(pair, side):
        each.change(Throttle(10, LISTED))

    async def work() -> None:
        # The first batch has used up the quota of a few thousand seconds.
        await asyncio.sleep(SECONDS)
        for each in _quotas(pair, side):
            each.change(Throttle(RATE, LISTED))
        pair.leaders[0].on_append.run()
        pair.fetcher.throttle_changed(LISTED)
        await asyncio.sleep(SECONDS)
        await pair.equal()

    await pair.run(work)


@pytest.mark.parametrize("side", ["leader", "follower"])
async def test_many_replicas_share_one_limit(side: str) -> None:
    pair = _behind(1)
    others = [(replica(1, each), replica(2, each)) for each in range(1, 40)]
    for leader, follower in others:
        lead(leader, 1, isr=(1,), min_isr=1)
        for _ in range(10):
            append(leader, b"x" * RECORD)
        pair.leaders.append(leader)
        pair.followers.append(follower)
    for each in _quotas(pair, side):
        each.change(Throttle(RATE, {TOPIC_ID: "*"}))

    async def work() -> None:
        await asyncio.sleep(SECONDS)
        held = sum(map(_held, pair.followers))
        assert 0.9 * SECONDS * RATE <= held <= (SECONDS + 1) * RATE + 40 * RECORD

    await pair.run(work)
