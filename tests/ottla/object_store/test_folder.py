"""A folder as an object store."""

import asyncio
import os
import threading
from pathlib import Path
from random import Random
from typing import Any

import pytest

from ottla.common import fsync
from ottla.object_store import capacity, folder
from ottla.object_store.limited_store import LimitedStore
from ottla.object_store.opening import open_store
from ottla.object_store.store import ObjectStoreError
from tests.ottla.object_store.contract import CHECKS, sizes


@pytest.mark.parametrize("check", CHECKS)
def test_contract(check: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(folder, "PAGE_OBJECTS", 1)
    asyncio.run(check(open_store(f"file://{tmp_path}/store")))


def test_a_write_is_synced_and_private(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    synced: set[int] = set()
    for module in (folder, fsync):
        monkeypatch.setattr(module, "sync_file", lambda fd: synced.add(os.fstat(fd).st_ino))
    asyncio.run(open_store(f"file://{tmp_path}/new/store").put("a/b/c", b"1"))
    assert synced == {path.stat().st_ino for path in [tmp_path, *tmp_path.rglob("*")]}
    assert not any(path.stat().st_mode & 0o007 for path in tmp_path.rglob("*"))


def test_reads_and_deletions_leave_no_folders(tmp_path: Path) -> None:
    store = open_store(f"file://{tmp_path}/store")
    assert asyncio.run(sizes(store, "a")) == {}
    assert not list(tmp_path.iterdir())
    asyncio.run(store.put("a/b/c", b"1"))
    asyncio.run(store.delete("a/b/c"))
    assert list(tmp_path.rglob("*")) == [tmp_path / "store"]


def test_a_hanging_mount_takes_limited_threads(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    responds = threading.Event()
    monkeypatch.setattr(folder, "sync_file", lambda _: responds.wait())
    monkeypatch.setattr(capacity, "TIMEOUT_MIN_S", 0.01)
    store, earlier_threads = LimitedStore(open_store(f"file://{tmp_path}"), Random(1)), set(threading.enumerate())

    async def write() -> None:
        for _ in range(2 * folder.THREADS_MAX):
            with pytest.raises(ObjectStoreError, match="no response within"):
                await store.put("a/b", b"1")

    asyncio.run(write())
    threads = set(threading.enumerate()) - earlier_threads
    assert not (tmp_path / "a/b").exists()
    responds.set()
    for thread in threads:
        thread.join()
    assert [thread.daemon for thread in threads] == [True] * folder.THREADS_MAX


def test_a_thread_that_cannot_start_fails_only_its_request(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(_thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    async def run() -> None:
        store = open_store(f"file://{tmp_path}/store")
        with monkeypatch.context() as patch:
            patch.setattr(threading.Thread, "start", refuse)
            for _ in range(folder.THREADS_MAX):
                with pytest.raises(ObjectStoreError, match="can't start new thread"):
                    await store.put("a", b"1")
        await store.put("a", b"2")
        assert bytes(await store.get("a", 0, 1)) == b"2"

    asyncio.run(run())
