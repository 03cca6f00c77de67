"""The reserve on the disk (bugs.md S7)."""

import asyncio
import errno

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
