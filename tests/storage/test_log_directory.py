"""A node's data directory: its owner and its logs. test_storage_bugs covers the bugs S1 to S7."""

import asyncio
import errno
import os
import random

import pytest

from ottla.simulator.disk import SimDisk
from ottla.storage.errors import DataDirectoryError, LogOfflineError
from ottla.storage.log_directory import METADATA_FOLDER, LogDirectory, LogIdentity, LogKey
from ottla.storage.partition_log import PartitionLog
from tests.storage.batches import NOW_MS, batch, run, values_of
from tests.support.log_directories import CONFIG, NEW, OLD, create_log, loaded


@pytest.fixture
def disk() -> SimDisk:
    return SimDisk(random.Random(0))


def test_two_processes_cannot_use_the_same_directory(disk: SimDisk) -> None:
    directory = run(LogDirectory.open(disk, node_id=1))
    with pytest.raises(DataDirectoryError, match="in use"):
        run(LogDirectory.open(disk, node_id=1))
    run(directory.close())
    run(LogDirectory.open(disk, node_id=1))


def test_the_directory_of_another_node_is_rejected_and_unlocked(disk: SimDisk) -> None:
    run(run(LogDirectory.open(disk, node_id=1)).close())
    with pytest.raises(DataDirectoryError, match="belongs to node 1, this is node 2"):
        run(LogDirectory.open(disk, node_id=2))
    run(LogDirectory.open(disk, node_id=1))


def test_the_cluster_id_can_be_set_once(disk: SimDisk) -> None:
    directory = run(LogDirectory.open(disk, node_id=1))
    assert directory.meta.cluster_id is None
    run(directory.set_cluster_id("c"))
    with pytest.raises(DataDirectoryError, match="belongs to cluster c, this is cluster d"):
        run(directory.set_cluster_id("d"))
    run(directory.close())
    with pytest.raises(DataDirectoryError, match="cluster"):
        run(LogDirectory.open(disk, node_id=1, cluster_id="d"))
    assert run(LogDirectory.open(disk, node_id=1)).meta.cluster_id == "c"


def test_the_error_for_a_read_only_directory_says_so(disk: SimDisk) -> None:
    disk.fail_writes = errno.EACCES
    with pytest.raises(DataDirectoryError, match=f"not writable.* user id {os.getuid()}"):
        run(LogDirectory.open(disk, node_id=1))


@pytest.mark.parametrize("how", ["close", "kill", "crash"])
def test_logs_keep_their_identity_after_a_restart(disk: SimDisk, how: str) -> None:
    async def story() -> None:
        directory = await loaded(disk)
        for partition in range(3):
            log = await create_log(directory, LogIdentity("my.topic-1", OLD, partition), CONFIG)
            log.append_as_leader(batch(b"%d" % partition), 0, NOW_MS)
            await log.maintenance.checkpoint()
        if how == "close":
            await directory.close()
        elif how == "kill":
            disk.kill()
        else:
            disk.crash()
        directory = await loaded(disk)
        assert directory.was_clean == (how == "close")
        assert not directory.failed
        for partition in range(3):
            found = directory.get(OLD, partition)
            assert found is not None
            assert values_of(found) == [b"%d" % partition]
            assert found.flushed_offset == 1
            assert directory.identities[LogKey(OLD, partition)].topic_name == "my.topic-1"

    run(story())


def test_loading_syncs_all_records_that_it_finds(disk: SimDisk) -> None:
    async def story() -> None:
        directory = await loaded(disk)
        log = await create_log(directory, LogIdentity("t", OLD, 0), CONFIG)
        log.append_as_leader(batch(b"written, not synced"), 0, NOW_MS)
        disk.kill()
        directory = await loaded(disk)
        assert directory.logs[LogKey(OLD, 0)].flushed_offset == 1
        disk.crash()
        directory = await loaded(disk)
        assert directory.logs[LogKey(OLD, 0)].log_end_offset == 1

    run(story())


def test_a_recreated_topic_has_no_records_of_the_deleted_one(disk: SimDisk) -> None:
    """I8, KAFKA-12257: a topic is identified by its id, not by its name."""

    async def story() -> None:
        directory = await loaded(disk)
        log = await create_log(directory, LogIdentity("t", OLD, 0), CONFIG)
        log.append_as_leader(batch(b"old"), 0, NOW_MS)
        with pytest.raises(DataDirectoryError, match="cannot be opened, or one of another topic"):
            await create_log(directory, LogIdentity("t", NEW, 0), CONFIG)
        await directory.delete_log(OLD, 0)
        assert directory.get(OLD, 0) is None
        fresh = await create_log(directory, LogIdentity("t", NEW, 0), CONFIG)
        assert values_of(fresh) == []
        disk.crash()
        directory = await loaded(disk)
        assert list(directory.logs) == [LogKey(NEW, 0)]

    run(story())


def test_deleted_logs_are_removed_in_the_background_also_after_a_restart(disk: SimDisk) -> None:
    async def story() -> None:
        directory = await loaded(disk)
        await create_log(directory, LogIdentity("t", OLD, 0), CONFIG)
        await directory.delete_log(OLD, 0)
        assert any(name.endswith("-delete") for name in disk.list(""))
        disk.crash()
        directory = await loaded(disk)
        async with asyncio.TaskGroup() as group:
            removals = group.create_task(directory.run_removals())
            while any(name.endswith("-delete") for name in disk.list("")):  # noqa: ASYNC110
                await asyncio.sleep(0)
            removals.cancel()

    run(story())


def test_no_file_of_a_deleted_log_is_removed_if_the_renames_cannot_be_synced(disk: SimDisk) -> None:
    def fail_folder_syncs(step: str) -> None:
        if step.startswith("sync_folder"):
            raise OSError(errno.EIO, "Input/output error")

    async def story() -> None:
        directory = await loaded(disk)
        await directory.create_logs([(LogIdentity("t", OLD, number), CONFIG) for number in range(3)], now_ms=0)
        keys, disk.on_step = list(directory.logs), fail_folder_syncs
        assert list(await directory.delete_logs(keys)) == keys
        assert len(directory.failed) == 3
        assert not directory._removals

    run(story())


@pytest.mark.parametrize("name", ["t", "t" * 249])
def test_deleted_logs_get_unique_directory_names(disk: SimDisk, name: str) -> None:
    """Deletes two partitions of a topic, then one of them again after recreating it. Names may have 255 characters."""

    async def story() -> None:
        directory = await loaded(disk)
        for partition in (0, 1, 0):
            await create_log(directory, LogIdentity(name, OLD, partition), CONFIG)
            await directory.delete_log(OLD, partition)
        gone = [each for each in disk.list("") if each.endswith("-delete")]
        assert len(gone) == 3
        assert all(len(each) <= 255 for each in gone)

    run(story())


def test_creating_a_log_can_be_repeated_after_a_power_failure() -> None:
    for seed in range(40):
        disk = SimDisk(random.Random(seed))

        async def story(disk: SimDisk = disk) -> None:
            directory = await loaded(disk)
            disk.on_step = lambda _: disk.crash()
            with pytest.raises(Exception, match="crashed"):
                await create_log(directory, LogIdentity("t", OLD, 0), CONFIG)
            disk.on_step = None
            directory = await loaded(disk)
            assert not directory.failed
            if directory.get(OLD, 0) is None:
                await create_log(directory, LogIdentity("t", OLD, 0), CONFIG)

        run(story())


def test_the_metadata_log_is_separate_from_the_partition_logs(disk: SimDisk) -> None:
    async def story() -> None:
        log = PartitionLog.create(disk, METADATA_FOLDER, CONFIG, 1, now_ms=NOW_MS)
        log.append_as_follower(batch(b"entry", base_offset=1, leader_epoch=1))
        await log.maintenance.checkpoint()
        disk.crash()
        directory = await loaded(disk)
        assert not directory.logs
        assert not directory.failed
        log = PartitionLog.open(disk, METADATA_FOLDER, CONFIG, clean=False, now_ms=NOW_MS)
        assert (log.local_start_offset, log.log_end_offset) == (1, 2)
        await directory.close()

    run(story())


def test_a_shutdown_with_a_failed_close_is_not_clean(disk: SimDisk) -> None:
    async def story() -> None:
        directory = await loaded(disk)
        log = await create_log(directory, LogIdentity("t", OLD, 0), CONFIG)
        log.append_as_leader(batch(b"v"), 0, NOW_MS)
        disk.fail_next_sync()
        await directory.close()
        assert list(directory.failed) == ["t-0"]
        assert not (await loaded(disk)).was_clean

    run(story())


def test_topics_that_differ_in_case_never_share_a_folder(disk: SimDisk, monkeypatch: pytest.MonkeyPatch) -> None:
    """The file system of macOS ignores case by default."""
    exists = disk.exists
    monkeypatch.setattr(disk, "exists", lambda path: exists(path) or exists(path.lower()))
    wanted = [(LogIdentity("orders", OLD, 0), CONFIG), (LogIdentity("Orders", NEW, 0), CONFIG)]
    first, second = run(run(loaded(disk)).create_logs(wanted, now_ms=NOW_MS))
    assert not isinstance(first, Exception)
    assert "this file system ignores case" in str(second)


async def test_a_failed_sync_while_loading_takes_the_logs_offline(disk: SimDisk) -> None:
    log = await create_log(await loaded(disk), LogIdentity("t", OLD, 0), CONFIG)
    log.append_as_leader(batch(b"written, not synced"), 0, NOW_MS)
    disk.kill()
    directory = await LogDirectory.open(disk, node_id=1)
    disk.fail_next_sync()
    with pytest.raises(LogOfflineError, match="could not be synced"):
        await directory.load(lambda _: CONFIG, now_ms=NOW_MS)
    log = directory.logs[LogKey(OLD, 0)]
    assert log.state.offline is not None
    assert (log.flushed_offset, log.log_end_offset) == (0, 1)


async def test_a_second_folder_of_a_partition_is_neither_used_nor_changed(disk: SimDisk) -> None:
    directory = await loaded(disk)
    log = await create_log(directory, LogIdentity("t", OLD, 0), CONFIG)
    log.append_as_leader(batch(b"v"), 0, NOW_MS)
    await directory.close()
    copies = {f"u{path[1:]}": data for path, data in disk.files().items() if path.startswith("t-0/")}
    disk.make_folder("u-0")
    for path, data in copies.items():
        await disk.write_atomic(path, data)
    directory = await loaded(disk)
    assert [log.folder for log in directory.logs.values()] == ["t-0"]
    assert "u-0 and t-0 both hold partition 0" in str(directory.failed["u-0"])
    await directory.close()
    assert copies.items() <= disk.files().items()
