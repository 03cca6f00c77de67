"""Retention, compaction, and replicas that are removed meanwhile."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import pytest

from ottla.cluster.replication import housekeeping
from ottla.cluster.replication.checkpoint_choice import CHECKPOINTS_PER_ROUND_MAX, logs_to_checkpoint
from ottla.cluster.replication.disk_guard import DiskGuard
from ottla.cluster.replication.housekeeping import CHECKPOINT_ROUND_S, Housekeeping
from ottla.cluster.replication.partition import Partition
from ottla.cluster.settings.dynamic_config import DynamicConfig
from ottla.kraft.metadata.effective_config import REQUIRED_SETTINGS
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC, OFFSETS_TOPIC
from ottla.kraft.metadata_cache import MetadataCache
from ottla.records.stream import decode_batches
from ottla.simulator.loop import simulate
from ottla.storage.compaction.compactor import NOTHING, CompactionResult
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.log_config import LogConfig
from ottla.storage.producers import request_ids
from tests.cluster.replication.replicas import disk, flush, lead, replica
from tests.storage.batches import NOW_MS, batch
from tests.support.clocks import SetClock

HOUR_MS = 3_600_000


def settings(threads: int = 1) -> DynamicConfig:
    return DynamicConfig(1, MetadataCache(), {"log.cleaner.threads": str(threads)})


def keeper(*partitions: Partition, now_ms: int = NOW_MS) -> tuple[Housekeeping, Any]:
    manager: Any = SimpleNamespace(
        partitions={each.identity: each for each in partitions}, disk_guard=DiskGuard(disk())
    )
    return Housekeeping(manager, SetClock(wall=now_ms), settings(), MetadataCache()), manager


async def look_after(harness: Housekeeping) -> None:
    """Run retention and compaction once."""
    await harness.apply_retention()
    await harness.compact()


def filled(index: int = 0, **config: Any) -> Partition:
    """Return a partition with ten committed batches, one in each segment, that cycle through three keys."""
    partition = replica(1, index)
    partition.log.reconfigure(LogConfig(segment_bytes=64, **config))
    lead(partition, 1, isr=(1,), min_isr=1)
    for number in range(10):
        data = batch(b"%d" % number, key=b"k%d" % (number % 3))
        partition.append_as_leader(data, acks_all=True, now_wall_ms=NOW_MS, now_ms=0)
        flush(partition)
    assert partition.high_watermark == 10
    return partition


def values(partition: Partition) -> list[bytes | None]:
    found = []
    offset = partition.log.local_start_offset
    while offset < partition.log.log_end_offset:
        data = partition.read_to_high_watermark(offset, 1 << 20, reads=BLOCKING)
        found += [record.value for record in decode_batches(data.batches)]
        offset = data.next_offset
    return found


def test_old_segments_are_deleted() -> None:
    partition = filled(retention_ms=HOUR_MS)
    harness, _ = keeper(partition, now_ms=NOW_MS + 2 * HOUR_MS)
    simulate(look_after(harness))
    assert partition.log.local_start_offset == 10


def test_with_a_wrong_clock_only_size_counts() -> None:
    """No record, tombstone or producer is removed because of its age."""
    old = filled(retention_ms=HOUR_MS)
    large = filled(1, retention_bytes=200)
    compacted = filled(2, cleanup_policy="compact", min_cleanable_dirty_ratio=0.0)
    manager: Any = SimpleNamespace(
        partitions={each.identity: each for each in (old, large, compacted)}, disk_guard=DiskGuard(disk())
    )
    wrong = SetClock(wall=NOW_MS + 999 * HOUR_MS, may_delete=False)
    simulate(look_after(Housekeeping(manager, wrong, settings(), MetadataCache())))
    assert old.log.local_start_offset == 0
    assert large.log.local_start_offset > 0
    assert len(values(compacted)) == 10


def test_a_compacted_topic_keeps_the_newest_of_each_key() -> None:
    partition = filled(cleanup_policy="compact", min_cleanable_dirty_ratio=0.0)
    harness, _ = keeper(partition)
    simulate(look_after(harness))
    assert values(partition) == [b"6", b"7", b"8", b"9"], "the active segment is never compacted"


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_uncommitted_records_are_left_alone(policy: str) -> None:
    """I6: a follower may still need such a record, and a record that supersedes an older one may yet be truncated."""
    partition = filled(cleanup_policy=policy, min_cleanable_dirty_ratio=0.0, retention_ms=HOUR_MS)
    partition.role.high_watermark = 3
    harness, _ = keeper(partition, now_ms=NOW_MS + 2 * HOUR_MS)
    simulate(look_after(harness))
    partition.role.high_watermark = 10
    assert values(partition)[-7:] == [b"%d" % number for number in range(3, 10)]


def test_closed_segments_are_settled_so_that_a_start_need_not_read_them() -> None:
    partition = filled()
    harness, _ = keeper(partition)
    simulate(look_after(harness))
    assert not partition.log.maintenance.checkpoint_is_due(NOW_MS)


@pytest.mark.parametrize(("threads", "together"), [(1, 1), (2, 2), (9, 3)])
def test_the_number_of_logs_cleaned_at_once_is_bounded(threads: int, together: int) -> None:
    """`log.cleaner.threads`."""
    busy = most = 0

    async def compact(**_: object) -> CompactionResult:
        nonlocal busy, most
        busy += 1
        most = max(most, busy)
        await asyncio.sleep(1)
        busy -= 1
        return NOTHING

    partitions = [filled(index, cleanup_policy="compact") for index in range(3)]
    for each in partitions:
        each.log.compact = compact
    manager: Any = SimpleNamespace(
        partitions={each.identity: each for each in partitions}, disk_guard=DiskGuard(disk())
    )
    clock = SetClock()
    simulate(Housekeeping(manager, clock, settings(threads), MetadataCache()).compact())
    assert (most, busy) == (together, 0)


def test_retention_does_not_wait_for_a_long_compaction() -> None:
    """A compaction may take minutes."""
    large, old = filled(0, cleanup_policy="compact"), filled(1, retention_ms=HOUR_MS)

    async def compact(**_: object) -> CompactionResult:
        await asyncio.sleep(3600)
        return NOTHING

    async def story() -> None:
        large.log.compact = compact
        harness, _ = keeper(large, old, now_ms=NOW_MS + 2 * HOUR_MS)
        task = asyncio.get_running_loop().create_task(harness.run_housekeeping())
        await asyncio.sleep(70)
        task.cancel()

    simulate(story())
    assert old.log.local_start_offset == 10


def slow_to_compact(index: int, topic: str, seconds: float) -> tuple[Partition, list[dict[str, Any]]]:
    """Return a partition whose compaction takes this long and changes nothing, and the arguments of each run."""
    partition, runs = filled(index, cleanup_policy="compact"), list[dict[str, Any]]()

    async def compact(**arguments: Any) -> CompactionResult:
        runs.append(arguments)
        await asyncio.sleep(seconds)
        return NOTHING

    partition.topic = topic
    partition.log.compact = compact
    return partition, runs


@asynccontextmanager
async def running(*partitions: Partition) -> AsyncIterator[None]:
    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(keeper(*partitions)[0].run_housekeeping())
        yield
        task.cancel()


def commit(partition: Partition, count: int) -> None:
    """Overwrite one key `count` times."""
    for _ in range(count):
        partition.append_as_leader(batch(b"new", key=b"k0"), acks_all=True, now_wall_ms=NOW_MS, now_ms=0)
        flush(partition)


@pytest.mark.parametrize("topic", ["t", DELAYS_TOPIC])
@pytest.mark.virtual_time
async def test_an_internal_topic_stays_short_while_a_large_log_is_compacted(topic: str) -> None:
    """A new coordinator reads all of it. The default interval of 30 s would let 300 records accumulate."""
    (large, runs), offsets = slow_to_compact(0, topic, 3600), filled(1, cleanup_policy="compact")
    offsets.topic = OFFSETS_TOPIC
    offsets.log.reconfigure(LogConfig(cleanup_policy="compact", segment_bytes=750))
    most = 0
    async with running(large, offsets):
        for _ in range(70):
            commit(offsets, 10)
            most = max(most, len(values(offsets)))
            await asyncio.sleep(1)
    assert len(runs) == 1
    assert most <= 80


@pytest.mark.virtual_time
async def test_internal_topics_together_need_half_the_memory_of_another_log() -> None:
    (other, other_runs), (internal, runs) = slow_to_compact(0, "t", 0), slow_to_compact(1, OFFSETS_TOPIC, 0)
    async with running(other, internal):
        await asyncio.sleep(31)
    compacted_topics = sum(settings["cleanup.policy"] == "compact" for settings in REQUIRED_SETTINGS.values())
    assert compacted_topics * runs[0]["limits"].keys_max <= other_runs[0]["limits"].keys_max / 2


@pytest.mark.virtual_time
async def test_compaction_is_urgent_while_its_backlog_grows() -> None:
    (large, runs), waiting = slow_to_compact(0, "t", 3600), filled(1, cleanup_policy="compact")
    async with running(large, waiting):
        await asyncio.sleep(61)
        is_urgent = runs[0]["limits"].is_urgent
        assert not is_urgent()
        commit(waiting, 2)
        await asyncio.sleep(10)
        assert is_urgent()
        await waiting.log.compact(high_watermark=waiting.high_watermark, now_ms=NOW_MS)
        await asyncio.sleep(10)
        assert not is_urgent()


@pytest.mark.virtual_time
async def test_the_compaction_of_an_internal_topic_is_always_urgent() -> None:
    offsets, runs = slow_to_compact(0, OFFSETS_TOPIC, 3600)
    async with running(offsets):
        await asyncio.sleep(31)
    assert [run["limits"].is_urgent() for run in runs] == [True]


@pytest.mark.parametrize(("seconds", "rounds"), [(1, 10), (50, 6)])
@pytest.mark.virtual_time
async def test_no_pause_follows_a_round_that_took_longer_than_the_interval(seconds: int, rounds: int) -> None:
    partition, runs = slow_to_compact(0, "t", seconds)
    async with running(partition):
        await asyncio.sleep(305)
    assert len(runs) == rounds


@pytest.mark.parametrize("steps", range(0, 60, 3))
@pytest.mark.virtual_time
async def test_a_replica_that_goes_away_meanwhile_disturbs_nothing(steps: int) -> None:
    going = filled(0, cleanup_policy="compact", min_cleanable_dirty_ratio=0.0)
    staying = filled(1, cleanup_policy="compact", min_cleanable_dirty_ratio=0.0)
    harness, manager = keeper(going, staying)
    tidying = asyncio.get_running_loop().create_task(look_after(harness))
    for _ in range(steps):
        await asyncio.sleep(0)
    manager.partitions.pop(going.identity)
    going.close()
    await going.log.close(clean=False)
    await tidying
    assert values(staying) == [b"6", b"7", b"8", b"9"]


@pytest.mark.parametrize("busy_logs", [1, 30])
@pytest.mark.virtual_time
async def test_the_work_of_a_start_is_bounded_across_all_partitions(busy_logs: int) -> None:
    partitions, is_clock_compared = [replica(1, index) for index in range(busy_logs)], False
    harness, _ = keeper(*partitions)
    running = asyncio.get_running_loop().create_task(harness.run_checkpoints(100, lambda: is_clock_compared))
    await asyncio.sleep(CHECKPOINT_ROUND_S / 2)
    costs = []
    for round_number in range(10):
        for number in range(60):
            partitions[number % busy_logs].log.append_as_leader(batch(b"x"), 0, NOW_MS)
        is_clock_compared = round_number >= 3
        await asyncio.sleep(CHECKPOINT_ROUND_S)
        costs.append(sum(partition.log.state.recovery_cost for partition in partitions))
    running.cancel()
    assert costs[:3] == [60, 120, 180]
    assert 0 < max(costs[3:]) <= 100


def test_checkpoints_are_as_few_as_possible() -> None:
    assert logs_to_checkpoint({"a": 10, "b": 60, "c": 30}, 100) == []
    assert logs_to_checkpoint({"a": 10, "b": 60, "c": 50}, 20) == ["b", "c"]
    assert len(logs_to_checkpoint(dict.fromkeys(range(1000), 1), 0)) == CHECKPOINTS_PER_ROUND_MAX


def test_request_ids_are_bounded_across_all_partitions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(housekeeping, "REQUESTS_MAX", 20)
    monkeypatch.setattr(request_ids, "BLOCK_REQUESTS_MAX", 5)
    partitions = [replica(1, index) for index in range(3)]
    for partition in partitions:
        lead(partition, 1, isr=(1,), min_isr=1)
        for number in range(20):
            data = batch(b"x", producer_id=request_ids.id_of(f"{number}"), producer_epoch=0, base_sequence=0)
            partition.append_as_leader(data, acks_all=True, now_wall_ms=NOW_MS, now_ms=0)
    harness, _ = keeper(*partitions)
    simulate(harness.apply_retention())
    assert [len(each.log.state.producers.requests) for each in partitions] == [10, 10, 10]
