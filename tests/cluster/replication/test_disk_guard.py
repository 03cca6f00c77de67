"""The reserve on the disk (bugs.md S7)."""

import asyncio
import errno
from unittest.mock import patch

import pytest

from ottla.cluster.replication.disk_guard import POLL_S, DiskGuard
from ottla.errors import ErrorCode
from ottla.storage.errors import DiskFullError
from tests.cluster.replication.replicas import append, disk, lead, replica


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
    for expected in ("^could not", "^t-0 accepts no records: could not"):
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
