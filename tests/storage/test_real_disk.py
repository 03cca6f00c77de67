"""RealDisk and SimDisk behave in the same way."""

import asyncio
import errno
import gc
import os
import random
import re
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from ottla.simulator.disk import SimDisk
from ottla.storage import file_sync, real_disk, real_syncs
from ottla.storage.disk import Disk, shortage
from ottla.storage.errors import DataDirectoryError
from ottla.storage.real_disk import RealDisk
from ottla.storage.work_steps import Steps
from tests.storage.batches import run
from tests.support.timeouts import LIMIT_S


@pytest.fixture(params=["real", "simulated"])
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Disk]:
    """Provide a real and a simulated disk."""
    if request.param == "simulated":
        yield SimDisk(random.Random(0))
        return
    real = RealDisk(tmp_path)
    yield real
    real.close()


def test_files_can_be_appended_to_read_and_truncated(disk: Disk) -> None:
    disk.make_folder("a/b")
    file = disk.open("a/b/f", create=True)
    file.append(b"hello ")
    file.append(memoryview(b"world"))
    assert (file.size, file.path) == (11, "a/b/f")
    assert bytes(file.read(6, 100)) == b"world"
    assert bytes(file.read(0, 5)) == b"hello"
    assert bytes(file.read(11, 5)) == b""
    file.truncate(4)
    file.append(b"!")
    run(disk.sync([file]))
    assert disk.read_file("a/b/f") == b"hell!"
    assert disk.open("a/b/f").size == 5
    file.close()
    with pytest.raises(OSError, match="closed"):
        file.append(b"x")


def test_files_can_be_listed_renamed_and_removed(disk: Disk) -> None:
    assert list(disk.list("nowhere")) == []
    disk.make_folder("a")
    disk.make_folder("a")
    for name in ("z", "b"):
        disk.open(f"a/{name}", create=True).close()
    assert list(disk.list("a")) == ["b", "z"]
    disk.rename("a/z", "a/y")
    disk.rename("a", "c")
    run(disk.sync_folder(""))
    assert list(disk.list("c")) == ["b", "y"]
    assert disk.exists("c/y")
    assert not disk.exists("a")
    run(disk.remove("c/y"))
    run(disk.remove("c"))
    run(disk.remove("c"))
    assert not disk.exists("c")
    with pytest.raises(FileNotFoundError):
        disk.open("c/y")
    with pytest.raises(FileNotFoundError):
        disk.read_file("nothing")
    with pytest.raises(FileNotFoundError):
        disk.rename("nothing", "something")


def test_write_atomic_replaces_a_file(disk: Disk) -> None:
    run(disk.write_atomic("f", b"one"))
    run(disk.write_atomic("f", b"two"))
    assert disk.read_file("f") == b"two"
    assert list(disk.list("")) == ["f"]
    assert disk.free_bytes() > 0


def test_background_work_stops_when_it_is_no_longer_needed(disk: Disk) -> None:
    def count_to(end: int) -> Steps[int]:
        for number in range(end):
            counted.append(number)
            yield
        return end

    counted: list[int] = []
    assert run(disk.in_background(count_to(100), lambda: True)) == 100
    assert counted == list(range(100))
    assert run(disk.in_background(count_to(10**9), lambda: len(counted) < 1000)) is None
    assert len(counted) >= 1000


def test_background_work_runs_in_a_thread(tmp_path: Path) -> None:
    def where() -> Steps[int]:
        yield
        return threading.get_ident()

    real = RealDisk(tmp_path)
    assert run(real.in_background(where(), lambda: True)) != threading.get_ident()
    real.close()


def test_cancelled_background_work_has_stopped(disk: Disk) -> None:
    async def story() -> None:
        loop, begun = asyncio.get_running_loop(), asyncio.Event()

        def work() -> Steps[None]:
            loop.call_soon_threadsafe(begun.set)
            while True:
                busy.append(1)
                yield

        async with asyncio.TaskGroup() as group:
            task = group.create_task(disk.in_background(work(), lambda: True))
            await begun.wait()
            task.cancel()
        done = len(busy)
        await asyncio.sleep(0.01)
        assert len(busy) == done

    busy: list[int] = []
    run(story())


@pytest.mark.parametrize("kind", ["work", "in_background"])
def test_cancelled_work_that_fails_logs_no_error(tmp_path: Path, kind: str) -> None:
    """A client may disconnect while its request is processed."""
    complaints: list[object] = []
    may_fail = threading.Event()

    async def story() -> None:
        loop, begun = asyncio.get_running_loop(), asyncio.Event()
        loop.set_exception_handler(lambda _, context: complaints.append(context))

        def job() -> None:
            loop.call_soon_threadsafe(begun.set)
            may_fail.wait()
            raise OSError("too late")

        def steps() -> Steps[None]:
            yield
            job()

        work = real.work(job) if kind == "work" else real.in_background(steps(), lambda: True)
        task = asyncio.create_task(work)
        await begun.wait()
        try:
            for _ in range(3):
                task.cancel()
                await asyncio.sleep(0)
            assert not task.done(), "the thread still uses the files"
        finally:
            may_fail.set()
        await asyncio.wait([task])
        assert task.cancelled()

    real = RealDisk(tmp_path)
    run(story())
    gc.collect()
    real.close()
    assert complaints == []


def test_a_lock_has_one_owner(disk: Disk) -> None:
    lock = disk.lock(".lock")
    with pytest.raises(DataDirectoryError, match="in use"):
        disk.lock(".lock")
    lock.release_lock()
    disk.lock(".lock").release_lock()


def test_a_lock_names_the_process_that_holds_it(tmp_path: Path) -> None:
    code = (
        "import sys; from ottla.storage.real_disk import RealDisk; lock = RealDisk(sys.argv[1]).lock('.lock');"
        "print('held', flush=True); sys.stdin.read()"
    )
    command = [sys.executable, "-c", code, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        assert holder.stdin is not None
        holder.stdout.readline()
        disk = RealDisk(tmp_path)
        with pytest.raises(DataDirectoryError, match=f"pid {holder.pid}"):
            disk.lock(".lock")
        holder.stdin.close()
        holder.wait(10)
        disk.lock(".lock").release_lock()
        disk.close()


@pytest.mark.parametrize(("code", "lasts"), [(errno.EIO, True), (errno.ENOSPC, False)])
def test_a_write_error_of_the_file_system_fails_all_later_syncs(
    tmp_path: Path, code: int, lasts: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Linux reports it to only one caller, who may not be the owner of the file."""
    monkeypatch.setattr(real_syncs, "sync_file_system", Mock(side_effect=[OSError(code, "failed"), None]))
    disk = RealDisk(tmp_path)
    disk._syncs._syncfs = True
    files = [disk.open(f"f{number}", create=True) for number in range(20)]
    with pytest.raises(OSError, match="failed"):
        run(disk.sync(files))
    with pytest.raises(OSError, match="an earlier syncfs") if lasts else nullcontext():
        run(disk.sync(files))
    disk.close()


@pytest.mark.parametrize("syncfs", [True, False])
def test_many_files_are_synced_with_one_call(tmp_path: Path, syncfs: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    calls: list[str] = []
    for name in ("sync_file_system", "sync_data", "sync_path"):
        real = getattr(file_sync, name)

        def call(what: object, name: str = name, real: object = real) -> None:
            calls.append(name)
            real(what)

        monkeypatch.setattr(real_syncs, name, call)
    disk = RealDisk(tmp_path)
    disk._syncs._syncfs = disk._syncs._syncfs and syncfs
    files = [disk.open(f"f{number}", create=True) for number in range(20)]
    for file in files:
        file.append(b"x")
    run(disk.sync(files))
    if disk._syncs._syncfs:
        assert calls == ["sync_file_system"]
    else:
        assert calls.count("sync_data") == 20
    calls.clear()
    run(disk.sync(files[:2]))
    assert calls == ["sync_data"] * 2
    disk.close()


@pytest.fixture
def syncs(monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Record the system calls that sync, on a version of Linux whose syncfs reports errors."""
    calls = Mock()
    for name in ("sync_file_system", "sync_data", "sync_path"):
        monkeypatch.setattr(real_syncs, name, getattr(calls, name))
    monkeypatch.setattr(file_sync, "_SYNCFS_REPORTS_ERRORS_SINCE", (0, 0))
    return calls


@pytest.mark.needs("linux")
def test_syncfs_is_not_used_on_an_unknown_file_system(syncs: Mock) -> None:
    """FUSE, for example, reports success without passing the call on."""
    disk = RealDisk("/proc/self/fdinfo")
    run(disk.sync_folder("/".join("a" * real_syncs.SYNCFS_FROM_FILES)))
    assert {call[0] for call in syncs.mock_calls} == {"sync_path"}
    disk.close()


def test_without_syncfs_many_files_are_synced_at_the_same_time(tmp_path: Path, syncs: Mock) -> None:
    with patch.object(real_syncs, "is_syncfs_reliable", return_value=False):
        disk = RealDisk(tmp_path)
    files = [disk.open(f"f{number}", create=True) for number in range(32)]
    run(disk.sync(files[:1]))
    assert len(disk._syncs.threads._threads) == 1
    all_syncing = threading.Barrier(len(files), timeout=LIMIT_S)
    syncs.sync_data.side_effect = lambda _: all_syncing.wait()
    run(disk.sync(files))
    disk.close()


@pytest.mark.needs("linux")
def test_syncfs_is_not_used_for_a_file_on_another_file_system(tmp_path: Path, syncs: Mock) -> None:
    (tmp_path / "link").symlink_to("/proc/self/comm")
    disk = RealDisk(tmp_path)
    disk._syncs._syncfs = True
    files = [disk.open(f"f{number}", create=True) for number in range(20)]
    run(disk.sync([*files, disk.open("link")]))
    assert [call[0] for call in syncs.mock_calls] == ["sync_data"] * 21 + ["sync_path"]
    disk.close()


@pytest.mark.needs("linux")
@pytest.mark.parametrize("code", [errno.EOPNOTSUPP, errno.EBADF])
def test_the_reserve_file_is_written_on_a_file_system_without_fallocate(
    tmp_path: Path, code: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "posix_fallocate", Mock(side_effect=OSError(code, os.strerror(code))))
    disk = RealDisk(tmp_path)
    for size in (1000, 5000):
        disk.set_reserve(size)
        assert disk.reserved_bytes() == size
    disk.close()


@pytest.mark.parametrize("operation", ["open", "make_folder", "write_atomic", "lock", "set_reserve"])
@pytest.mark.parametrize(
    ("inodes", "free_inodes", "free_blocks", "expected"),
    [
        (400, 0, 9, "all 400 inodes of the file system are in use .*; delete files"),
        (400, 1, 9, "free some space"),
        pytest.param(0, 0, 9, "free some space", id="Btrfs does not count inodes"),
        pytest.param(400, 0, 0, "free some space", id="XFS takes inodes from the free space"),
    ],
)
def test_a_lack_of_inodes_is_not_reported_as_a_lack_of_space(
    tmp_path: Path, operation: str, inodes: int, free_inodes: int, free_blocks: int, expected: str
) -> None:
    disk, no_space = RealDisk(tmp_path), OSError(errno.ENOSPC, "No space left on device")
    operations: dict[str, Callable[[], object]] = {
        "open": lambda: disk.open("f", create=True),
        "make_folder": lambda: disk.make_folder("f"),
        "write_atomic": lambda: run(disk.write_atomic("f", b"x")),
        "lock": lambda: disk.lock("f"),
        "set_reserve": lambda: disk.set_reserve(1),
    }
    with (
        patch("os.statvfs", return_value=Mock(f_files=inodes, f_favail=free_inodes, f_bavail=free_blocks)),
        patch("os.open", side_effect=[FileNotFoundError(), no_space] if operation == "open" else no_space),
        patch("os.mkdir", side_effect=no_space),
        patch.object(real_disk, "_write_synced", side_effect=no_space),
        pytest.raises(OSError, match=f"Errno {errno.ENOSPC}") as raised,
    ):
        operations[operation]()
    assert re.search(expected, str(shortage("create f", raised.value)))
    disk.close()


@pytest.mark.parametrize(
    ("inodes", "reported", "expected"),
    [
        (400, [7, 0], [7, 0]),
        pytest.param(0, [0], [None], id="Btrfs does not count inodes"),
        pytest.param(400, [0, 0], [None, None], id="ceph-fuse counts only those in use"),
        pytest.param(400, [-1], [None], id="CephFS has no limit"),
    ],
)
def test_free_inodes_are_known_only_if_the_file_system_counts_them(
    tmp_path: Path, inodes: int, reported: list[int], expected: list[int | None]
) -> None:
    disk = RealDisk(tmp_path)
    with patch("os.statvfs", side_effect=[Mock(f_files=inodes, f_favail=free) for free in reported]):
        assert [disk.free_inodes() for _ in reported] == expected
    disk.close()


def test_a_node_that_starts_without_free_inodes_learns_it_from_the_first_error(tmp_path: Path) -> None:
    disk = RealDisk(tmp_path)
    with patch("os.statvfs", return_value=Mock(f_files=400, f_favail=0, f_bavail=9)):
        with patch("os.mkdir", side_effect=OSError(errno.ENOSPC, "full")), pytest.raises(OSError, match="inodes"):
            disk.make_folder("f")
        assert disk.free_inodes() == 0
    disk.close()


@pytest.mark.needs("linux")
def test_write_out_reports_errors(tmp_path: Path) -> None:
    disk = RealDisk(tmp_path)
    file = disk.open("f", create=True)
    file.append(b"x")
    run(disk.write_out(file))
    file.close()
    run(disk.write_out(file))
    disk.close()
    reads, writes = os.pipe()
    with pytest.raises(OSError, match="Illegal seek"):
        file_sync.write_data(writes)
    os.close(reads)
    os.close(writes)


def test_the_directory_of_a_new_file_is_synced_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folders: list[str] = []
    monkeypatch.setattr(real_syncs, "sync_path", lambda path: folders.append(Path(path).name))
    disk = RealDisk(tmp_path)
    disk.make_folder("a/b")
    file = disk.open("a/b/f", create=True)
    run(disk.sync([file]))
    assert sorted(folders) == sorted([tmp_path.name, "a", "b"])
    run(disk.sync([file]))
    assert len(folders) == 3
    disk.rename("a/b/f", "a/b/g")
    run(disk.sync([file]))
    assert folders[3:] == ["b"]
    disk.close()


def test_a_failed_sync_of_a_directory_is_repeated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    disk = RealDisk(tmp_path)
    file = disk.open("f", create=True)

    def fail(path: str) -> None:
        raise OSError(errno.EIO, "no", path)

    monkeypatch.setattr(real_syncs, "sync_path", fail)
    for _ in range(2):
        with pytest.raises(OSError, match="no"):
            run(disk.sync([file]))
    disk.close()


def test_a_partial_write_is_reverted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """S7: the disk fills up in the middle of a batch."""
    disk = RealDisk(tmp_path)
    file = disk.open("f", create=True)
    file.append(b"whole")
    write, calls = os.write, [0]

    def short(fd: int, data: bytes) -> int:
        calls[0] += 1
        if calls[0] > 1:
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(fd, bytes(data)[:3])

    monkeypatch.setattr(os, "write", short)
    with pytest.raises(OSError, match="No space"):
        file.append(b"partial")
    monkeypatch.undo()
    assert file.size == 5
    file.append(b"!")
    assert disk.read_file("f") == b"whole!"
    disk.close()


def test_a_file_that_is_closed_during_a_sync_keeps_its_descriptor_until_the_end(tmp_path: Path) -> None:
    disk = RealDisk(tmp_path)
    file = disk.open("f", create=True)

    async def story() -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(disk.sync([file]))
            await asyncio.sleep(0)
            file.close()
            assert file._fd >= 0
        assert file._fd == -1
        await disk.sync([file])

    run(story())
    disk.close()


def test_a_cancelled_sync_waits_for_its_threads(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    disk = RealDisk(tmp_path)
    file = disk.open("f", create=True)
    entered, released = threading.Event(), threading.Event()

    def blocked_sync(_fd: int) -> None:
        entered.set()
        released.wait()

    monkeypatch.setattr(real_syncs, "sync_data", blocked_sync)

    async def story() -> None:
        async with asyncio.TaskGroup() as group:
            task = group.create_task(disk.sync([file]))
            try:
                assert await asyncio.to_thread(entered.wait, LIMIT_S)
                task.cancel()
                await asyncio.sleep(0.05)
                while_blocked = (task.done(), file._pins)
            finally:
                released.set()
        assert while_blocked == (False, 1)
        assert task.cancelled()
        assert file._pins == 0

    run(story())
    disk.close()


def test_the_error_for_an_impossible_data_directory_says_so(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(DataDirectoryError, match="can't be used"):
        RealDisk(tmp_path / "file" / "data")


def test_the_reserve_occupies_space_until_it_is_released(disk: Disk, tmp_path: Path) -> None:
    for size in (1 << 20, 1 << 16, 1 << 20, 0):
        disk.set_reserve(size)
        assert disk.reserved_bytes() == size
        if isinstance(disk, RealDisk):
            assert (tmp_path / ".reserve").stat().st_blocks * 512 in range(size, size + (1 << 16))


async def test_a_disk_forgets_removed_folders_and_syncs_new_ones_with_their_names(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk, synced, may_sync = RealDisk(tmp_path), list[str](), threading.Event()

    def sync_path(path: str) -> None:
        assert may_sync.wait(LIMIT_S)
        synced.append(Path(path).name)

    monkeypatch.setattr(real_syncs, "sync_path", sync_path)
    disk.make_folder("log")
    old = disk.open("log/0.log", create=True)
    syncing = asyncio.get_running_loop().create_task(disk.sync([old]))
    await asyncio.sleep(0)
    disk.rename("log", "deleted")
    disk.make_folder("log")
    new = disk.open("log/0.log", create=True)
    may_sync.set()
    await syncing
    synced.clear()
    await disk.sync([new])
    assert "log" in synced, "the sync of the earlier folder does not count"
    for file, folder in ((old, "deleted"), (new, "log")):
        file.close()
        await disk.remove(folder)
    assert {*disk._syncs._name_changes, *disk._syncs._names_synced} == {""}
    disk.close()
