"""The reserve on the disk (bugs.md S7)."""

import asyncio
import errno
from unittest.mock import patch

import pytest

from ottla.cluster.replication.disk_guard import POLL_S, DiskGuard
from ottla.errors import ErrorCode, OttlaError
from ottla.records.record import BatchBuilder
from ottla.retries.core.retry_log_records import TIMESTAMP
from ottla.retries.ports import refuses_record
from ottla.storage.errors import DiskFullError
from tests.cluster.replication.replicas import append, disk, lead, replica
from tests.storage.batches import NOW_MS


@pytest.mark.virtual_time
async def test_appends_pause_while_free_space_is_below_the_reserve() -> None:
    small = disk()
    guard = DiskGuard(small, reserve_bytes=1000)
    watching = asyncio.get_running_loop().create_task(guard.run_disk_checks())
    partition = replica(1, on=small, guard=guard)
    lead(partition, 1, isr=(1,), min_isr=1)
    append(partition, b"a")
    small.capacity = small.used_bytes() + 999
    await asyncio.sleep(2 * POLL_S)
    with pytest.raises(DiskFullError, match="t-0 accepts no records") as raised:
        append(partition, b"b")
    assert raised.value.code == ErrorCode.KAFKA_STORAGE_ERROR
    assert small.free_bytes() == 999
    small.capacity = None
    await asyncio.sleep(2 * POLL_S)
    assert append(partition, b"b") == 1
    watching.cancel()


def test_after_a_failed_append_the_next_ones_are_refused_with_its_reason() -> None:
    """A disk without inodes, or with an exceeded quota, has free bytes."""
    on = disk()
    guard = DiskGuard(on, reserve_bytes=1000)
    partition = replica(1, on=on, guard=guard)
    lead(partition, 1, isr=(1,), min_isr=1)
    on.fail_writes = errno.EDQUOT
    for expected in ("^could not", "^t-0 accepts no records: the disk is full on node 1: could not"):
        with pytest.raises(DiskFullError, match=expected):
            append(partition, b"a")
    on.capacity = on.used_bytes()
    guard.check_free_space()
    with pytest.raises(DiskFullError, match="KiB are free"):
        append(partition, b"a")


def test_a_disk_with_few_free_inodes_stays_full_until_files_are_deleted() -> None:
    on, changes = disk(), list[bool]()
    guard = DiskGuard(on, reserve_bytes=1000)
    guard.on_change.add(changes.append)
    partition = replica(1, on=on, guard=guard)
    lead(partition, 1, isr=(1,), min_isr=1)
    with patch.object(on, "free_inodes", create=True) as free_inodes:
        for free_inodes.return_value in (2, 0):
            assert guard.check_free_space() == POLL_S
            with pytest.raises(DiskFullError, match=f"t-0 accepts no records: .* {free_inodes()} free inodes"):
                append(partition, b"a")
        free_inodes.return_value = 1000
        guard.check_free_space()
    assert append(partition, b"a") == 0
    assert changes == [True, False]


def test_a_large_batch_waits_for_room_instead_of_taking_the_reserve() -> None:
    on = disk()
    guard = DiskGuard(on, reserve_bytes=1000)
    partition = replica(1, on=on, guard=guard)
    lead(partition, 1, isr=(1,), min_isr=1)
    on.capacity = on.used_bytes() + 1100
    with pytest.raises(DiskFullError):
        append(partition, bytes(900))
    guard.check_free_space()
    assert guard.full
    on.capacity += 900
    guard.check_free_space()
    assert append(partition, bytes(900)) == 0


@pytest.mark.parametrize(
    ("topic", "is_copy", "stops_at_mib"),
    [
        ("jobs", False, 16),
        ("workers.dead-letters", False, 14),
        ("workers.jobs.retry-log", True, 14),
        ("workers.jobs.retry-log", False, 10),
        ("__consumer_offsets", False, 8),
        ("__share_group_state", False, 8),
        ("__transaction_state", False, 8),
    ],
)
def test_each_kind_of_append_stops_at_its_mark(topic: str, is_copy: bool, stops_at_mib: int) -> None:
    on = disk()
    guard = DiskGuard(on)
    partition = replica(1, on=on, guard=guard, topic=topic)
    lead(partition, 1, isr=(1,), min_isr=1)
    builder = BatchBuilder()
    builder.append(NOW_MS, b"key", b"value", [(TIMESTAMP, b"1")] if is_copy else [])
    data = builder.build()

    def append_with(free_bytes: int) -> None:
        on.capacity = on.used_bytes() + free_bytes
        guard.check_free_space()
        partition.append_as_leader(data, acks_all=False, now_wall_ms=NOW_MS, now_ms=0)

    append_with((stops_at_mib << 20) + 200)
    with pytest.raises(OttlaError, match="the disk is full on node 1") as raised:
        append_with((stops_at_mib << 20) - 1)
    assert refuses_record(raised.value) is is_copy is not raised.value.retriable
