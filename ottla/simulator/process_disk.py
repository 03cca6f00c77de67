"""The disk of a simulated node, as seen by one run of its process."""

import errno
from collections.abc import Callable, Sequence

from ottla.records.buffer import Buffer
from ottla.simulator.disk import SimDisk
from ottla.storage.disk import Disk, DiskFile, DiskLock
from ottla.storage.work_steps import Steps


class ProcessDisk:
    """The disk as seen by one run of a process. After `kill` every call fails: a dead process writes nothing."""

    def __init__(self, disk: SimDisk) -> None:
        self._disk = disk
        self._dead = False

    def kill(self) -> None:
        """Fail all calls from now on: the process is dead."""
        self._dead = True

    def open(self, path: str, *, create: bool = False) -> DiskFile:
        return self._alive().open(path, create=create)

    def list(self, path: str) -> Sequence[str]:
        return self._alive().list(path)

    def exists(self, path: str) -> bool:
        return self._alive().exists(path)

    def make_folder(self, path: str) -> None:
        self._alive().make_folder(path)

    def read_file(self, path: str) -> bytes:
        return self._alive().read_file(path)

    def rename(self, source: str, target: str) -> None:
        self._alive().rename(source, target)

    async def sync(self, files: Sequence[DiskFile]) -> None:
        await self._alive().sync(files)

    async def write_out(self, file: DiskFile) -> None:
        await self._alive().write_out(file)

    async def sync_folder(self, path: str) -> None:
        await self._alive().sync_folder(path)

    async def write_atomic(self, path: str, data: Buffer) -> None:
        await self._alive().write_atomic(path, data)

    async def remove(self, path: str) -> None:
        await self._alive().remove(path)

    async def work[T](self, job: Callable[[], T]) -> T:
        return await self._alive().work(job)

    async def read_in_thread[T](self, file: DiskFile, job: Callable[[], T]) -> T:
        return await self._alive().read_in_thread(file, job)

    async def in_background[T](
        self, steps: Steps[T], is_valid: Callable[[], bool], is_urgent: Callable[[], bool] = lambda: False
    ) -> T | None:
        return await self._alive().in_background(steps, is_valid, is_urgent)

    def lock(self, path: str) -> DiskLock:
        return _MortalLock(self, self._alive().lock(path))

    def free_bytes(self) -> int:
        return self._alive().free_bytes()

    def free_inodes(self) -> int | None:
        return self._alive().free_inodes()

    def reserved_bytes(self) -> int:
        return self._alive().reserved_bytes()

    def set_reserve(self, size: int) -> None:
        self._alive().set_reserve(size)

    def total_bytes(self) -> int:
        return self._alive().total_bytes()

    @property
    def dead(self) -> bool:
        """Return whether the process is dead."""
        return self._dead

    def _alive(self) -> Disk:
        if self._dead:
            raise OSError(errno.EIO, "this process is dead")
        return self._disk


class _MortalLock:
    def __init__(self, disk: ProcessDisk, lock: DiskLock) -> None:
        self._disk = disk
        self._lock = lock

    def release_lock(self) -> None:
        if not self._disk.dead:
            self._lock.release_lock()
