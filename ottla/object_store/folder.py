"""A folder as an object store. obstore has one, too, but it does not fsync."""

import asyncio
import os
import re
import secrets
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Future
from contextlib import suppress
from itertools import islice, takewhile
from pathlib import Path
from threading import Thread

from ottla.common.fsync import sync_file, sync_folder
from ottla.object_store.limits import PAGE_OBJECTS, checked_key
from ottla.object_store.store import MissingObjectError, ObjectStore, ObjectStoreError, StoredObject

THREADS_MAX = 8
_CREATE_RETRIES = 10


class FolderStore(ObjectStore):
    """Keeps each object in a file. It belongs to one event loop.

    An unfinished write is listed as `KEY.RANDOM.tmp`, so whoever deletes unreferenced objects also deletes what a crash
    has left. Requests run in daemon threads: a mount that hangs blocks neither the executor nor the process's exit.
    """

    def __init__(self, url: str) -> None:
        self.url = url
        # On Windows, file:///C:/data is the folder C:/data.
        has_drive = sys.platform == "win32" and re.match("file:///[A-Za-z]:", url)
        self._root = Path(url.removeprefix("file:///" if has_drive else "file://"))
        self._thread_slots = asyncio.Semaphore(THREADS_MAX)

    async def put(self, key: str, data: bytes) -> None:
        await self._run("write", key, lambda path: self._write(path, data))

    async def get(self, key: str, start: int, size: int) -> memoryview:
        return memoryview(await self._run("read", key, lambda path: _read(path, start, size)))

    async def check_folder(self, key: str) -> None:
        """Raise ObjectStoreError if the store's folder is missing, as when it is not mounted. The error names `key`."""
        await self._run("read", key, lambda _: self._root.stat())

    async def list_objects(self, folder: str) -> AsyncIterator[list[StoredObject]]:
        objects = self._walk(folder)
        while page := await self._run("list", folder, lambda _: list(islice(objects, PAGE_OBJECTS))):
            yield page

    async def delete(self, key: str) -> None:
        await self._run("delete", key, self._delete)

    async def _run[T](self, action: str, key: str, work: Callable[[Path], T]) -> T:
        path, loop = self._root / checked_key(key), asyncio.get_running_loop()
        result: Future[T] = Future()
        result.set_running_or_notify_cancel()

        def run() -> None:
            try:
                result.set_result(work(path))
            except Exception as error:  # noqa: BLE001 - the caller raises it
                result.set_exception(error)
            with suppress(RuntimeError):  # The loop has been closed.
                loop.call_soon_threadsafe(self._thread_slots.release)

        await self._thread_slots.acquire()
        try:
            Thread(target=run, name="object store", daemon=True).start()
        except RuntimeError as error:
            self._thread_slots.release()
            raise ObjectStoreError(
                f"cannot {action} {self.url}/{key}: {error}; check the process's limits for threads and memory"
            ) from None
        try:
            return await asyncio.wrap_future(result)
        except OSError as error:
            raise ObjectStoreError(
                f"cannot {action} {self.url}/{key}: {error.strerror or type(error).__name__}; "
                "check the folder's mount, permissions and free space"
            ) from None

    def _write(self, path: Path, data: bytes) -> None:
        temporary = path.with_name(f"{path.name}.{secrets.token_hex(8)}.tmp")
        above_new_folders = [folder.parent for folder in _missing_folders(self._root)]
        try:
            with os.fdopen(_create(temporary, _CREATE_RETRIES), "wb") as file:
                file.write(data)
                file.flush()
                sync_file(file.fileno())
            temporary.replace(path)
        except OSError:
            temporary.unlink(missing_ok=True)
            raise
        # Existing folders, too: another write may have created them and not synced them yet.
        for folder in [*self._folders_of(path), self._root, *above_new_folders]:
            sync_folder(folder)

    def _delete(self, path: Path) -> None:
        path.unlink(missing_ok=True)
        with suppress(OSError):  # The first folder that is not empty.
            for folder in self._folders_of(path):
                folder.rmdir()

    def _folders_of(self, path: Path) -> Iterator[Path]:
        return takewhile(lambda folder: folder != self._root, path.parents)

    def _walk(self, folder: str) -> Iterator[StoredObject]:
        try:
            entries = list(os.scandir(self._root / folder))
        except FileNotFoundError, NotADirectoryError:
            return
        for entry in entries:
            key = f"{folder}/{entry.name}"
            if entry.is_dir(follow_symlinks=False):
                yield from self._walk(key)
                continue
            with suppress(FileNotFoundError):  # Deleted or renamed meanwhile.
                status = entry.stat()
                yield StoredObject(key, status.st_size, status.st_mtime_ns // 1_000_000)


def _missing_folders(folder: Path) -> list[Path]:
    return list(takewhile(lambda path: not path.exists(), [folder, *folder.parents]))


def _create(path: Path, retries: int) -> int:
    try:
        for folder in reversed(_missing_folders(path.parent)):
            with suppress(FileExistsError):
                folder.mkdir(0o770)
        return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o660)
    except FileNotFoundError:
        # A deletion has removed the folder while it was still empty.
        if not retries:
            raise
        return _create(path, retries - 1)


def _read(path: Path, start: int, size: int) -> bytes:
    try:
        with path.open("rb") as file:
            file.seek(start)
            return file.read(max(0, min(size, os.fstat(file.fileno()).st_size - start)))
    except FileNotFoundError, IsADirectoryError, NotADirectoryError:
        raise MissingObjectError(f"file://{path} does not exist") from None
