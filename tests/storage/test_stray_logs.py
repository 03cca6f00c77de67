"""Stray logs: logs that are kept although the metadata does not name them."""

import random

import pytest

from ottla.records.stream import decode_batches
from ottla.simulator.disk import SimDisk
from ottla.storage.errors import LogOfflineError
from ottla.storage.log_directory import LogIdentity
from ottla.storage.replaced_logs import ReplacedLogs
from ottla.storage.stray_logs import NoStrayLogError, StrayLogs
from tests.storage.batches import NOW_MS, batch, run, values_of
from tests.support.log_directories import CONFIG, NEW, OLD, create_log, loaded


@pytest.fixture
def disk() -> SimDisk:
    return SimDisk(random.Random(0))


async def _with_strays(disk: SimDisk) -> StrayLogs:
    """Create stray logs of two topics with the same name, and two of the same partition."""
    directory = await loaded(disk)
    strays = StrayLogs(directory)
    for topic_id, value in ((OLD, b"1"), (NEW, b"2"), (OLD, b"3")):
        log = await create_log(directory, LogIdentity("t", topic_id, 0), CONFIG)
        log.append_as_leader(batch(value, b"more"), 4, NOW_MS)
        assert await strays.add(topic_id, 0) is not None
    assert directory.logs == {}
    return strays


async def _values(strays: StrayLogs, folder: str, offset: int = 0) -> list[bytes | None]:
    return [each.value for each in decode_batches(await strays.read(folder, offset))]


def test_each_stray_log_has_its_own_name_and_records(disk: SimDisk) -> None:
    async def story() -> None:
        strays = await _with_strays(disk)
        found = await strays.all()
        assert [each.identity.topic_id for each in found] == [OLD, NEW, OLD]
        assert all(each.folder.endswith("-stray") for each in found)
        assert [await _values(strays, each.folder) for each in found] == [
            [b"1", b"more"],
            [b"2", b"more"],
            [b"3", b"more"],
        ]
        assert await _values(strays, found[0].folder, 2) == []

    run(story())


def test_stray_logs_survive_a_power_failure_and_are_not_used(disk: SimDisk) -> None:
    async def story() -> None:
        before = await (await _with_strays(disk)).all()
        disk.crash()
        directory = await loaded(disk)
        assert (directory.logs, directory.failed) == ({}, {})
        after = await StrayLogs(directory).all()
        assert sorted(after) == sorted(before)
        assert {(each.start_offset, each.end_offset, each.latest_epoch) for each in after} == {(0, 2, 4)}

    run(story())


def test_deleting_a_stray_log_keeps_the_others(disk: SimDisk) -> None:
    async def story() -> None:
        strays = await _with_strays(disk)
        first, *others = await strays.all()
        await strays.delete(first.folder)
        assert await strays.all() == others
        for folder in (first.folder, "../elsewhere", "__cluster_metadata-0"):
            with pytest.raises(NoStrayLogError, match="stray-logs list"):
                await strays.read(folder, 0)
            with pytest.raises(NoStrayLogError):
                await strays.delete(folder)
        assert not disk.exists(first.folder)

    run(story())


def test_an_unreadable_stray_log_is_listed_with_the_reason(disk: SimDisk) -> None:
    async def story() -> None:
        first, *_ = await (await _with_strays(disk)).all()
        disk.overwrite(f"{first.folder}/partition.meta", b"damaged")
        found = {each.folder: each for each in await StrayLogs(await _reopened(disk)).all()}
        assert "partition.meta is damaged" in found[first.folder].error
        assert len(found) == 3

    run(story())


async def _reopened(disk: SimDisk):
    disk.kill()
    return await loaded(disk)


async def test_a_replaced_log_that_becomes_a_stray_log_keeps_its_records_for_good(disk: SimDisk) -> None:
    directory, identity = await loaded(disk), LogIdentity("t", OLD, 0)
    log = await create_log(directory, identity, CONFIG)
    log.append_as_leader(batch(b"only here"), 4, NOW_MS)
    strays = StrayLogs(directory)
    replaced = ReplacedLogs(directory, strays)
    await replaced.replace_log(identity, 4, may_be_finished=False)
    (old,) = replaced.logs
    folder = await replaced.keep_as_stray(old)
    assert (replaced.logs, await _values(strays, folder)) == ([], [b"only here"])
    disk.crash()
    directory = await loaded(disk)
    strays = StrayLogs(directory)
    assert (ReplacedLogs(directory, strays).logs, await _values(strays, folder)) == ([], [b"only here"])


async def test_a_copy_that_fails_at_its_last_write_is_no_stray_log(disk: SimDisk) -> None:
    directory = await loaded(disk)
    log = await create_log(directory, LogIdentity("t", OLD, 0), CONFIG)
    log.append_as_leader(batch(b"v"), 4, NOW_MS)

    def fail_identity_file(step: str) -> None:
        disk.fail_sync_in = int(step.endswith("/partition.meta"))

    disk.on_step = fail_identity_file
    with pytest.raises(LogOfflineError, match="copy"):
        await StrayLogs(directory).copy_tail(OLD, 0, 0, 0)
    assert await StrayLogs(directory).all() == []
    assert (log.state.offline, values_of(log)) == (None, [b"v"])
