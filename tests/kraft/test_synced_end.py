"""A metadata log that has lost synced entries is refused (S2)."""

import random
from collections import deque

import pytest

from ottla.kraft import synced_end
from ottla.kraft.raft.messages import Entry, EntryKind, HardState
from ottla.kraft.raft.ready import Persist
from ottla.kraft.store import FOLDER, RaftStore
from ottla.simulator.disk import SimDisk
from ottla.simulator.loop import simulate
from ottla.storage.errors import LogDamagedError

BOUND = f"{FOLDER}/{synced_end.FILE_NAME}"


async def store_with(disk: SimDisk, count: int) -> RaftStore:
    store = await RaftStore.open(disk)
    for index in range(1, count + 1):
        entry = Entry(index, 1, EntryKind.COMMAND, b"x")
        await store.persist(deque([Persist(index, HardState(1, 1), None, None, (entry,))]))
    return store


@pytest.mark.parametrize("count", [3, 400])
@pytest.mark.virtual_time
async def test_a_log_that_was_cut_anywhere_is_refused_until_the_bound_is_deleted(count: int) -> None:
    disk = SimDisk(random.Random(0))
    await store_with(disk, count)
    assert len(disk.read_file(BOUND)) <= synced_end.BYTES_MAX
    [(path, content)] = [each for each in disk.files().items() if each[0].endswith(".log")]
    for size in range(len(content) - 1, -1, -1 if count == 3 else -9999):
        disk.kill()
        disk.overwrite(path, content[:size])
        with pytest.raises(LogDamagedError, match=f"{path} ends at .* entry {count} had been synced"):
            await RaftStore.open(disk)
    await disk.remove(BOUND)
    assert len((await RaftStore.open(disk)).restored().entries) < count


def test_a_log_that_the_leader_has_truncated_opens_after_a_power_loss() -> None:
    async def run(seed: int) -> None:
        disk = SimDisk(random.Random(seed))
        store = await store_with(disk, 3)
        await store.persist(deque([Persist(4, None, None, 2, ())]))
        disk.crash()
        assert len((await RaftStore.open(disk)).restored().entries) == 1

    for seed in range(20):
        simulate(run(seed))


@pytest.mark.virtual_time
async def test_a_damaged_bound_does_not_refuse_an_intact_log() -> None:
    disk = SimDisk(random.Random(0))
    await store_with(disk, 3)
    disk.kill()
    disk.flip_bit(BOUND, 0)
    assert len((await RaftStore.open(disk)).restored().entries) == 3
