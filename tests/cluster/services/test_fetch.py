"""Fetch: minimum bytes, waiting, and size limits that never block a large batch. Also ListOffsets."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from ottla.cluster.counters import TrafficCounters
from ottla.cluster.errors import (
    NotLeaderOrFollowerError,
    OffsetNotAvailableError,
    UnknownLeaderEpochError,
    UnknownTopicOrPartitionError,
)
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.read_replica import ReplicaBehindError
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.fetch import FROM_LEADER, FetchClient, Fetched, FetchPosition, FetchService
from ottla.cluster.services.offsets import OffsetFound, OffsetQuery, OffsetService
from ottla.common.interleaving import Interleaving
from ottla.kraft.metadata.errors import FencedLeaderEpochError
from ottla.simulator.loop import simulate
from ottla.storage.append_times import AppendTimes
from ottla.storage.errors import OffsetOutOfRangeError
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog
from ottla.storage.segment import READ_BATCHES_MAX, READ_BYTES_MAX
from tests.cluster.replication.replicas import append, flush, lead, replica
from tests.cluster.served import Served
from tests.storage.batches import NOW_MS, batch, run
from tests.support.callers import ANYBODY
from tests.support.fetch_service import at, handler, leading, lookup

pytestmark = pytest.mark.virtual_time


def fetch(
    to: FetchService, *requests: FetchPosition, wait_s: float = 0.0, least: int = 1, most: int = 1 << 20
) -> tuple[list[Fetched], float]:
    """The results, and how long they took in virtual seconds."""

    async def run() -> tuple[list[Fetched], float]:
        began_s = asyncio.get_running_loop().time()
        found = await to.fetch(ANYBODY, requests, max_wait_s=wait_s, min_bytes=least, max_bytes=most)
        return found, asyncio.get_running_loop().time() - began_s

    return simulate(run())


def test_available_records_are_returned_at_once() -> None:
    found, took_s = fetch(handler(leading(0, 10, 10)), at(0), wait_s=5.0)
    assert found[0].next_offset == 2
    assert took_s == 0


def test_an_empty_fetch_waits_for_its_max_wait() -> None:
    found, took_s = fetch(handler(leading(0, 10)), at(1), wait_s=0.5)
    assert found[0].next_offset == 1
    assert found[0].error is None
    assert took_s == pytest.approx(0.5)


async def test_the_wait_ends_when_there_is_enough() -> None:
    partition = leading()
    loop = asyncio.get_running_loop()
    for index in range(10):
        loop.call_later(0.1 * (index + 1), append, partition, b"x" * 100)
    began_s = loop.time()
    found = await handler(partition).fetch(ANYBODY, [at(0)], max_wait_s=5.0, min_bytes=350, max_bytes=1 << 20)
    assert len(found[0].batches) >= 350
    assert loop.time() - began_s == pytest.approx(0.3)
    assert not len(partition.on_commit)


@pytest.fixture
def every_pause_yields(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Interleaving, "maybe_yield", lambda _self: asyncio.sleep(0))


@pytest.mark.usefixtures("every_pause_yields")
def test_a_fetch_of_thousands_of_partitions_yields_and_misses_nothing() -> None:
    """Reading 2,000 partitions at once used to block the event loop for half a second."""
    count = 100

    async def run() -> None:
        partitions = [leading(index) for index in range(count)]
        turns = 0
        read_in: list[int] = []

        class Watched(FetchService):
            def read(self, caller: Caller, request: FetchPosition, max_bytes: int, **how: Any) -> Fetched:
                read_in.append(turns)
                return super().read(caller, request, max_bytes, **how)

        harness = Watched(Served(lambda _, index: partitions[index]), TrafficCounters())
        wanted = [at(0, index) for index in range(count)]

        async def other() -> None:
            nonlocal turns
            while True:
                await asyncio.sleep(0)
                turns += 1
                if turns == 10:
                    # Partition 0 has been read, and the fetch does not watch for appends yet.
                    append(partitions[0], b"x")

        waiting = asyncio.create_task(other())
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        found = await harness.fetch(ANYBODY, wanted, max_wait_s=5.0, min_bytes=1, max_bytes=1000)
        waiting.cancel()
        assert len(set(read_in[:count])) == count
        assert found[0].next_offset == 1
        assert loop.time() == began_s
        assert sum(len(each.on_commit) for each in partitions) == 0

    simulate(run())


@pytest.mark.usefixtures("every_pause_yields")
@pytest.mark.parametrize("iterations", range(8))
async def test_a_fetch_sees_a_commit_between_its_read_and_its_wait(iterations: int) -> None:
    partitions, loop = [leading(index) for index in range(3)], asyncio.get_running_loop()
    commit: Callable[[], object] = partial(append, partitions[0], b"x")
    for _ in range(iterations):
        commit = partial(loop.call_soon, commit)
    loop.call_soon(commit)
    began_s = loop.time()
    service = FetchService(Served(lambda _, index: partitions[index]), TrafficCounters())
    wanted = [at(0, index) for index in range(3)]
    results = await service.fetch(ANYBODY, wanted, max_wait_s=5.0, min_bytes=1, max_bytes=1000)
    assert (loop.time() - began_s, results[0].next_offset) == (0, 1)


async def test_a_waiting_fetch_rereads_only_changed_partitions() -> None:
    partitions = [leading(index) for index in range(50)]
    read: list[int] = []

    class Counting(FetchService):
        def read(self, caller: Caller, request: FetchPosition, max_bytes: int, **how: Any) -> Fetched:
            read.append(request.partition)
            return super().read(caller, request, max_bytes, **how)

    harness = Counting(Served(lookup(*partitions)), TrafficCounters())
    loop = asyncio.get_running_loop()
    for turn in (1, 2, 3):
        loop.call_later(0.1 * turn, append, partitions[7], b"x" * 100)
    loop.call_later(0.25, append, partitions[9], b"x" * 100)
    found = await harness.fetch(
        ANYBODY, [at(0, index) for index in range(50)], max_wait_s=5.0, min_bytes=600, max_bytes=1000
    )
    assert read == [*range(50), 7, 7, 9, 7]
    assert [each.next_offset for each in found if each.next_offset] == [3, 1]
    assert sum(len(each.on_commit) for each in partitions) == 0


def test_a_batch_larger_than_every_limit_still_comes() -> None:
    found, _ = fetch(handler(leading(0, 5000)), at(0, max_bytes=100), most=100)
    assert found[0].next_offset == 1


def test_only_the_first_partition_with_data_may_exceed_the_limit() -> None:
    """Every partition gets a result, and the response exceeds the limit by at most one batch."""
    harness = handler(leading(0, 5000), leading(1, 5000), leading(2, 10))
    found, _ = fetch(harness, at(0), at(0, 1), at(0, 2), most=100)
    assert [each.next_offset for each in found] == [1, 0, 0]
    assert [each.high_watermark for each in found] == [1, 1, 1]


def test_an_error_ends_the_wait_at_once() -> None:
    found, took_s = fetch(handler(leading()), at(0), at(0, 9), wait_s=5.0)
    assert isinstance(found[1].error, UnknownTopicOrPartitionError)
    assert took_s == 0


async def test_a_lost_leadership_ends_the_wait() -> None:
    partition = leading()
    loop = asyncio.get_running_loop()
    loop.call_later(0.2, partition.become_follower, 2, 2)
    began_s = loop.time()
    found = await handler(partition).fetch(ANYBODY, [at(0)], max_wait_s=5.0, min_bytes=1, max_bytes=100)
    assert isinstance(found[0].error, NotLeaderOrFollowerError)
    assert loop.time() - began_s == pytest.approx(0.2)


def test_an_old_epoch_is_fenced() -> None:
    """KIP-320, I7."""
    found, _ = fetch(handler(leading()), at(0, epoch=0))
    assert isinstance(found[0].error, FencedLeaderEpochError)


async def test_a_fetch_waits_for_an_unknown_epoch() -> None:
    """librdkafka backs off for half a second on this error. It may learn of a new leader before the leader does."""

    for reader in (FROM_LEADER, ANY_REPLICA):
        partition = following(10, committed=1)
        loop = asyncio.get_running_loop()
        loop.call_later(0.1, partition.follower_saw, 1)
        loop.call_later(0.2, lead, partition, 4)
        began_s = loop.time()
        found = await handler(partition).fetch(
            ANYBODY, [at(0, epoch=4)], max_wait_s=5.0, min_bytes=1, max_bytes=100, reader=reader
        )
        assert (found[0].error, found[0].next_offset) == (None, 1)
        assert loop.time() - began_s == pytest.approx(0.2)


def test_an_epoch_that_stays_unknown_is_an_error() -> None:
    found, took_s = fetch(handler(leading()), at(0, epoch=9), wait_s=0.5)
    assert isinstance(found[0].error, UnknownLeaderEpochError)
    assert took_s == pytest.approx(0.5)
    found, took_s = fetch(handler(leading()), at(0, epoch=9))
    assert isinstance(found[0].error, UnknownLeaderEpochError)


def test_beyond_the_log_end_is_out_of_range() -> None:
    found, _ = fetch(handler(leading(0, 10)), at(2))
    assert isinstance(found[0].error, OffsetOutOfRangeError)


def test_no_offset_beyond_the_high_watermark_is_returned() -> None:
    """I6: uncommitted records may be lost when the leader changes."""
    partition = replica(1)
    state = lead(partition, 1)
    append(partition, b"a")
    state.follower_acked(2, 1, log_end_offset=1, broker_epoch=1, now_ms=0)
    partition.append_as_leader(batch(b"b", timestamp_ms=NOW_MS + 5), acks_all=False, now_wall_ms=NOW_MS, now_ms=0)
    offsets = OffsetService(Served(lookup(partition)))
    assert run(offsets.find(ANYBODY, "t", 0, OffsetQuery.LATEST, -1)).offset == 1
    assert run(offsets.find(ANYBODY, "t", 0, OffsetQuery.TIMESTAMP, NOW_MS + 1)).offset == -1
    assert run(offsets.find(ANYBODY, "t", 0, OffsetQuery.MAX_TIMESTAMP, -1)).timestamp_ms == NOW_MS
    partition.become_follower(2, 2)
    for spec in OffsetQuery:
        assert isinstance(run(offsets.find(ANYBODY, "t", 0, spec, NOW_MS)).error, NotLeaderOrFollowerError)


def test_only_the_leader_serves_consumers_that_know_no_followers() -> None:
    """I7: a follower's high watermark may be behind what the consumer has seen."""
    partition = leading(0, 10)
    partition.become_follower(2, 2)
    found, _ = fetch(handler(partition), at(0))
    assert isinstance(found[0].error, NotLeaderOrFollowerError)


ANY_REPLICA = FetchClient(any_replica=True)
IN_RACK_OF_2 = FetchClient(any_replica=True, near=lambda node: node == 2)


def following(*sizes: int, committed: int) -> Partition:
    """Return a follower with one batch for each size, and with the high watermark `committed`."""
    partition = replica(1)
    partition.become_follower(2, 3)
    for index, size in enumerate(sizes):
        data = batch(b"x" * size, base_offset=index, leader_epoch=3)
        partition.append_as_follower(data, AppendTimes(NOW_MS, NOW_MS))
    partition.follower_saw(committed)
    return partition


def fetch_nearby(
    partition: Partition, request: FetchPosition, reader: FetchClient = ANY_REPLICA, *, wait_s: float = 0.0
) -> tuple[Fetched, float]:
    async def run() -> tuple[Fetched, float]:
        began_s = asyncio.get_running_loop().time()
        found = await handler(partition).fetch(
            ANYBODY, [request], max_wait_s=wait_s, min_bytes=1, max_bytes=1 << 20, reader=reader
        )
        return found[0], asyncio.get_running_loop().time() - began_s

    return simulate(run())


def test_a_follower_serves_up_to_the_high_watermark_from_its_leader() -> None:
    """KIP-392: records above the high watermark may still be lost, so they are not served."""
    partition = following(10, 10, 10, committed=2)
    found, _ = fetch_nearby(partition, at(0))
    assert (found.error, found.next_offset, found.high_watermark) == (None, 2, 2)
    found, _ = fetch_nearby(partition, at(2))
    assert (found.error, found.next_offset, len(found.batches)) == (None, 2, 0)
    partition.follower_saw(99)
    assert fetch_nearby(partition, at(2))[0].next_offset == 3


def test_a_follower_sends_a_reader_that_is_ahead_of_it_to_the_leader() -> None:
    """A follower cannot tell whether such an offset is valid, and an out-of-range error would reset the consumer."""
    partition = following(10, committed=1)
    found, took_s = fetch_nearby(partition, at(2), wait_s=5.0)
    assert isinstance(found.error, ReplicaBehindError)
    assert took_s == 0
    assert isinstance(fetch_nearby(partition, at(-1))[0].error, OffsetOutOfRangeError)


def test_a_follower_compares_epochs() -> None:
    partition = following(10, committed=1)
    assert fetch_nearby(partition, at(0, epoch=3))[0].error is None
    assert isinstance(fetch_nearby(partition, at(0, epoch=2))[0].error, FencedLeaderEpochError)
    assert isinstance(fetch_nearby(partition, at(0, epoch=4))[0].error, UnknownLeaderEpochError)


async def test_a_follower_wakes_its_readers_when_it_hears_of_the_high_watermark() -> None:
    partition = following(10, 10, committed=1)
    loop = asyncio.get_running_loop()
    loop.call_later(0.2, partition.follower_saw, 2)
    began_s = loop.time()
    found = await handler(partition).fetch(
        ANYBODY, [at(1)], max_wait_s=5.0, min_bytes=1, max_bytes=100, reader=ANY_REPLICA
    )
    assert found[0].next_offset == 2
    assert loop.time() - began_s == pytest.approx(0.2)


def test_a_leader_sends_a_reader_to_its_rack_at_once() -> None:
    partition = replica(1)
    state = lead(partition, 1)
    append(partition, b"a", b"b")
    state.follower_acked(2, 1, log_end_offset=2, broker_epoch=1, now_ms=0)
    found, took_s = fetch_nearby(partition, at(1), IN_RACK_OF_2, wait_s=5.0)
    assert (found.read_from, len(found.batches), found.high_watermark, took_s) == (2, 0, 1, 0)
    assert fetch_nearby(partition, at(2), IN_RACK_OF_2)[0].read_from == -1
    assert fetch_nearby(partition, at(0), ANY_REPLICA)[0].read_from == -1
    found, _ = fetch_nearby(partition, at(0, epoch=0), IN_RACK_OF_2)
    assert isinstance(found.error, FencedLeaderEpochError)


def test_offsets_by_name_and_by_time() -> None:
    partition = leading(0, 10, 10)
    offsets = OffsetService(Served(lookup(partition)))
    assert run(offsets.find(ANYBODY, "t", 0, OffsetQuery.EARLIEST, -1)).offset == 0
    assert run(offsets.find(ANYBODY, "t", 0, OffsetQuery.LATEST, -1)).offset == 2
    assert run(offsets.find(ANYBODY, "t", 0, OffsetQuery.TIMESTAMP, NOW_MS)).offset == 0
    assert run(offsets.find(ANYBODY, "t", 0, OffsetQuery.TIMESTAMP, NOW_MS + 1)).offset == -1
    assert run(offsets.find(ANYBODY, "t", 0, OffsetQuery.MAX_TIMESTAMP, -1)).timestamp_ms == NOW_MS
    assert isinstance(run(offsets.find(ANYBODY, "t", 5, OffsetQuery.LATEST, -1)).error, UnknownTopicOrPartitionError)


def test_an_offset_found_in_an_epoch_that_has_ended_is_not_returned(monkeypatch: pytest.MonkeyPatch) -> None:
    """The next leader may have other records there."""
    partition = leading(0, 10, 10)
    find = PartitionLog.offset_for_timestamp

    async def long(self: PartitionLog, *args: int, **kwargs: int) -> object:
        await asyncio.sleep(0.1)
        return await find(self, *args, **kwargs)

    monkeypatch.setattr(PartitionLog, "offset_for_timestamp", long)

    async def asked(epoch: int) -> OffsetFound:
        if epoch > 1:
            asyncio.get_running_loop().call_later(0.05, partition.become_follower, 2, epoch)
        return await OffsetService(Served(lookup(partition))).find(ANYBODY, "t", 0, OffsetQuery.TIMESTAMP, NOW_MS)

    assert simulate(asked(1)).offset == 0
    assert isinstance(simulate(asked(2)).error, NotLeaderOrFollowerError)


def test_a_new_leader_does_not_guess_what_is_the_latest_offset() -> None:
    """KIP-207: its stale high watermark could be lower than an offset that the previous leader returned."""
    partition = leading()
    state = lead(partition, 2)
    append(partition, b"a", b"b")
    lead(partition, 3)
    offsets = OffsetService(Served(lookup(partition)))
    error = run(offsets.find(ANYBODY, "t", 0, OffsetQuery.LATEST, -1)).error
    assert isinstance(error, OffsetNotAvailableError)
    assert error.retriable
    assert run(offsets.find(ANYBODY, "t", 0, OffsetQuery.EARLIEST, -1)).offset == 0
    state = partition.leader()
    state.follower_acked(2, 2, log_end_offset=2, broker_epoch=1, now_ms=0)
    assert run(offsets.find(ANYBODY, "t", 0, OffsetQuery.LATEST, -1)).offset == 2


@pytest.mark.parametrize(("size", "count", "expected"), [(1, 1500, READ_BATCHES_MAX), (READ_BYTES_MAX // 3, 2, 2)])
def test_a_read_is_bounded_and_then_does_not_wait_for_min_bytes(size: int, count: int, expected: int) -> None:
    partition, max_bytes = leading(), 50 << 20
    for _ in range(2):
        partition.append_as_leader(batch(bytes(size)) * count, acks_all=False, now_wall_ms=NOW_MS, now_ms=0)
    flush(partition)
    [result], took_s = fetch(handler(partition), at(0, max_bytes=max_bytes), wait_s=5, least=max_bytes, most=max_bytes)
    assert (result.next_offset, took_s) == (expected, 0)


def test_a_batch_above_the_size_of_a_read_is_returned_if_the_client_allows_it() -> None:
    partition, max_bytes = leading(1), 2 * READ_BYTES_MAX
    partition.log.reconfigure(LogConfig(max_message_bytes=max_bytes))
    append(partition, bytes(READ_BYTES_MAX))
    results, _ = fetch(handler(leading(0, 10), partition), at(0), at(0, 1, max_bytes=max_bytes), most=max_bytes)
    assert [result.next_offset for result in results] == [1, 1]


def test_a_full_response_does_not_wait_for_min_bytes() -> None:
    results, took_s = fetch(handler(leading(0, 600), leading(1, 600)), at(0), at(0, 1), wait_s=5, least=1000, most=1000)
    assert ([result.next_offset for result in results], took_s) == ([1, 0], 0)
