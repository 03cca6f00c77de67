"""A disk in memory that loses what a real disk may lose.

Data that is not synced may be gone after `crash`. Of each file, a random prefix of the appends and truncations since
its last sync survives; the next append is torn (cut short, or its rest is zeros or garbage). One of the earlier sectors
may be missing, too, because a disk stores them in any order. Of each directory, a random prefix of the names created,
renamed and removed since its last sync survives. A failed sync loses its bytes for good although they can still be
read, as on Linux (Rebello et al., ATC'20). Freed bytes are gone at once, but a crash may take their space again.
"""

import asyncio
import errno
import random
from collections.abc import Callable, Sequence

from ottla.records.buffer import Buffer
from ottla.simulator.disk_nodes import FileNode, Folder
from ottla.storage.disk import DiskFile, DiskLock
from ottla.storage.errors import DataDirectoryError
from ottla.storage.work_steps import Steps, run_steps_in_turn


class SimFile:
    """A file handle. It is invalid after a crash."""

    def __init__(self, disk: SimDisk, path: str, node: FileNode) -> None:
        self._disk = disk
        self._path = path
        self.node = node
        self._life = disk.life
        self._open = True
        self._skipped = 0

    @property
    def path(self) -> str:
        """Return the path that the file was opened with."""
        return self._path

    @property
    def size(self) -> int:
        """Return the size of the file in bytes."""
        return max(0, len(self.node.content) - self._skipped)

    def append(self, data: Buffer) -> None:
        """Append all of the data or none of it. Raises OSError."""
        self._check()
        self._disk.check_write(self._path, len(data))
        self.node.append(bytes(data))

    def read(self, position: int, length: int) -> memoryview:
        """Return up to `length` bytes. Raises OSError."""
        self._check()
        self._disk.check_read(self._path)
        position += self._skipped
        return memoryview(bytes(self.node.content[position : position + length]))

    def read_cached(self, position: int, length: int) -> memoryview:
        """Return up to `length` bytes. Raises BlockingIOError for those that `SimDisk.evict` has evicted, OSError."""
        if self._skipped + position < self.node.evicted_bytes:
            raise BlockingIOError(errno.EAGAIN, "not in the page cache", self._path)
        return self.read(position, length)

    def read_uncached(self, position: int, length: int) -> memoryview:
        """Return up to `length` bytes. Raises OSError."""
        return self.read(position, length)

    def truncate(self, size: int) -> None:
        """Truncate the file. Raises OSError."""
        self._check()
        self._disk.check_write(self._path, 0)
        self.node.truncate(self._skipped + size)

    def skip(self, count: int) -> None:
        """Let the file begin after its first `count` bytes."""
        self._skipped = count

    def free_skipped(self, start: int, stop: int) -> None:
        """Free some of the skipped bytes. Raises OSError."""
        self._check()
        assert stop <= self._skipped, f"{self._path} still needs byte {self._skipped}"
        self._disk.check_write(self._path, 0)
        self.node.free(start, stop)

    def close(self) -> None:
        """Close this handle."""
        self._open = False

    def _check(self) -> None:
        if self._life != self._disk.life:
            raise OSError(errno.EIO, "the machine crashed since this file was opened", self._path)
        if not self._open:
            raise OSError(errno.EBADF, "the file is closed", self._path)


class SimLock:
    """A held lock."""

    def __init__(self, disk: SimDisk, path: str) -> None:
        self._disk = disk
        self._path = path

    def release_lock(self) -> None:
        """Release the lock."""
        self._disk.locked.discard(self._path)


class SimDisk:
    """Implements storage.disk.Disk. All randomness comes from `rng`. Tests inject faults by setting its fields."""

    def __init__(
        self, rng: random.Random, *, sync_seconds: tuple[float, float] = (0.0, 0.0), capacity: int | None = None
    ) -> None:
        self._rng = rng
        self.sync_seconds = sync_seconds
        """The range of a sync's duration."""
        self.capacity = capacity
        """The size of the disk in bytes. A write beyond it raises ENOSPC."""
        self.fail_sync_in = 0
        """A value n makes the n-th sync from now fail with EIO."""
        self.fail_every_sync = 0
        """A value k makes every k-th sync fail."""
        self.fail_writes = 0
        """The errno that writes raise."""
        self.fail_reads = 0
        """The errno that reads raise."""
        self.failing: str | None = None
        """Every sync of a path with this prefix fails, as on a dying disk. "" matches all."""
        self.on_step: Callable[[str], None] | None = None
        """Gets the name of each durable step before it, so that a test can crash between any two."""
        self.read_seconds = 0.0
        self.life = 0
        """Counts crashes and kills. Each invalidates the open files."""
        self.syncs = 0
        self.locked: set[str] = set()
        self.failed_syncs: set[str] = set()
        """The files whose sync an impairment has made fail for the running process."""
        self._reserved_bytes = 0
        self._root = Folder(None)

    # Faults.

    def fail_next_sync(self) -> None:
        """Make the next sync raise EIO and lose its data."""
        self.fail_sync_in = 1

    def evict(self, read_seconds: float) -> None:
        """Remove the present content of all files from the page cache for good. Each read of it takes this long."""
        self.read_seconds = read_seconds
        for node in self._root.files():
            node.evicted_bytes = len(node.content)

    def crash(self) -> None:
        """Simulate a power loss, as the module describes. Invalidates handles, frees locks, fails running syncs."""
        self.life += 1
        self.locked.clear()
        self.failed_syncs.clear()
        self._root.crash(self._rng)

    def kill(self) -> None:
        """Simulate the death of the process but not of the machine: handles become invalid, written data is kept."""
        self.life += 1
        self.locked.clear()
        self.failed_syncs.clear()

    def flip_bit(self, path: str, position: int, bit: int = 0) -> None:
        """Flip one bit of a file permanently."""
        node = self._file(path)
        for content in (node.content, node.durable):
            if position < len(content):
                content[position] ^= 1 << bit

    def patch(self, path: str, position: int, data: bytes) -> None:
        """Replace bytes of a file in place, on the disk and in the page cache. The file may be open."""
        node = self._file(path)
        for content in (node.content, node.durable):
            part = data[: max(0, len(content) - position)]
            content[position : position + len(part)] = part

    def overwrite(self, path: str, content: bytes) -> None:
        """Replace the content of a file durably, without the knowledge of the node."""
        node = self._file(path)
        node.replace(content)

    def durable_size(self, path: str) -> int:
        """Return how many bytes of a file are synced."""
        return len(self._file(path).durable)

    def used_bytes(self) -> int:
        """Return the total size of all files, and of the reserve."""
        return self._reserved_bytes + sum(max(0, len(node.content) - node.freed_bytes) for node in self._root.files())

    def files(self) -> dict[str, bytes]:
        """Return the current content of every file by path."""
        return {path: bytes(node.content) for path, node in sorted(self._root.walk(""))}

    def check_write(self, path: str, size: int) -> None:
        """Raise the error that a write of `size` bytes would raise."""
        if self.fail_writes:
            raise OSError(self.fail_writes, "simulated write error", path)
        if self.capacity is not None and size and self.used_bytes() + size > self.capacity:
            raise OSError(errno.ENOSPC, "No space left on device", path)

    def check_read(self, path: str) -> None:
        """Raise the error that a read would raise."""
        if self.fail_reads:
            raise OSError(self.fail_reads, "simulated read error", path)

    # Disk.

    def open(self, path: str, *, create: bool = False) -> SimFile:
        """Open a file. With `create`, create it when it does not exist."""
        folder, name = self._folder_of(path)
        node = folder.entries.get(name)
        if node is None and create:
            if self.fail_writes:
                raise OSError(self.fail_writes, "simulated write error", path)
            node = FileNode(folder)
            folder.link(name, node)
        if node is None:
            raise FileNotFoundError(errno.ENOENT, "No such file", path)
        if not isinstance(node, FileNode):
            raise IsADirectoryError(errno.EISDIR, "Is a directory", path)
        return SimFile(self, path, node)

    def list(self, path: str) -> Sequence[str]:
        """Return the sorted names in a directory, or nothing when there is no such directory."""
        node = self._root.find(path)
        return sorted(node.entries) if isinstance(node, Folder) else []

    def exists(self, path: str) -> bool:
        """Return whether a file or directory exists."""
        return self._root.find(path) is not None

    def make_folder(self, path: str) -> None:
        """Create a directory and its missing parents."""
        folder = self._root
        for name in path.split("/"):
            node = folder.entries.get(name)
            if node is None:
                if self.fail_writes:
                    raise OSError(self.fail_writes, "simulated write error", path)
                node = Folder(folder)
                folder.link(name, node)
            if not isinstance(node, Folder):
                raise NotADirectoryError(errno.ENOTDIR, "Not a directory", path)
            folder = node

    def read_file(self, path: str) -> bytes:
        """Return the whole content of a file."""
        self.check_read(path)
        return bytes(self._file(path).content)

    def rename(self, source: str, target: str) -> None:
        """Rename a file within its directory."""
        folder, old = self._folder_of(source)
        target_folder, new = self._folder_of(target)
        assert folder is target_folder, "the simulated disk renames within a folder"
        if self.fail_writes:
            raise OSError(self.fail_writes, "simulated write error", source)
        if old not in folder.entries:
            raise FileNotFoundError(errno.ENOENT, "No such file", source)
        folder.rename(old, new)

    async def sync(self, files: Sequence[DiskFile]) -> None:
        """Make the files durable, and the directories above them."""
        nodes = []
        for file in files:
            assert isinstance(file, SimFile)
            nodes.append((file.node, file.node.mark, file.node.folder.path_marks()))
        await self._durable_step(f"sync {[file.path for file in files]}", [node for node, _, _ in nodes])
        for node, mark, marks in nodes:
            node.saved(mark)
            for folder, names in marks:
                folder.saved(names)

    async def write_out(self, file: DiskFile) -> None:
        """Simulate writeback: it takes time and may fail, but makes nothing durable."""
        assert isinstance(file, SimFile)
        await self._durable_step(f"write_out {file.path}", [file.node])

    async def sync_folder(self, path: str) -> None:
        """Make the names in a directory durable, and those in the directories above it."""
        folder = self._root.find(path)
        if not isinstance(folder, Folder):
            return
        marks = folder.path_marks()
        await self._durable_step(f"sync_folder {path}", [])
        for ancestor, names in marks:
            ancestor.saved(names)

    async def write_atomic(self, path: str, data: Buffer) -> None:
        """Replace a file atomically and durably. A crash leaves either the old or the new content."""
        self.check_write(path, len(data))
        content, early = bytes(data), self._rng.random() < 0.5
        if not early:
            await self._durable_step(f"write_atomic {path}", [])
        folder, name = self._folder_of(path)
        node = FileNode(folder)
        node.replace(content)
        folder.link(name, node)
        for ancestor, names in folder.path_marks():
            ancestor.saved(names)
        if early:
            await self._durable_step(f"write_atomic {path}", [])

    async def remove(self, path: str) -> None:
        """Remove a file or directory durably, if it exists."""
        if self._root.find(path) is None:
            return
        await self._durable_step(f"remove {path}", [])
        folder, name = self._folder_of(path)
        if name in folder.entries:
            folder.unlink(name)
        for ancestor, names in folder.path_marks():
            ancestor.saved(names)

    async def work[T](self, job: Callable[[], T]) -> T:
        """Run a job on the event loop instead of a thread, so that equal seeds give equal runs."""
        return job()

    async def read_in_thread[T](self, file: DiskFile, job: Callable[[], T]) -> T:  # noqa: ARG002
        """Run a job on the event loop, in the middle of `read_seconds`."""
        await asyncio.sleep(self.read_seconds / 2)
        result = job()
        await asyncio.sleep(self.read_seconds / 2)
        return result

    async def in_background[T](
        self,
        steps: Steps[T],
        is_valid: Callable[[], bool],
        is_urgent: Callable[[], bool] = lambda: False,  # noqa: ARG002 - the steps take no virtual time
    ) -> T | None:
        """Run the steps on the event loop, and yield to it after each of them."""
        return await run_steps_in_turn(steps, is_valid)

    def lock(self, path: str) -> DiskLock:
        """Lock a path. Raises DataDirectoryError when another simulated process has locked it."""
        if path in self.locked:
            raise DataDirectoryError(f"{path} is in use by another simulated process")
        self.open(path, create=True)
        self.locked.add(path)
        return SimLock(self, path)

    def free_bytes(self) -> int:
        """Return the free space; 2**40 for a disk without a capacity."""
        return 2**40 if self.capacity is None else max(0, self.capacity - self.used_bytes())

    def free_inodes(self) -> int | None:
        """Return None: the number of files is not limited."""
        return None

    def reserved_bytes(self) -> int:
        """Return the size of the reserve."""
        return self._reserved_bytes

    def set_reserve(self, size: int) -> None:
        """Change the size of the reserve. It is only a number, so it takes no memory. Raises OSError."""
        if size > self._reserved_bytes:
            self.check_write("the reserve", size - self._reserved_bytes)
        self._reserved_bytes = size

    def total_bytes(self) -> int:
        """Return the capacity; 2**40 for a disk without one."""
        return 2**40 if self.capacity is None else self.capacity

    async def _durable_step(self, step: str, nodes: Sequence[FileNode]) -> None:
        """Simulate one durable step. It takes time, may fail, and raises if the process died meanwhile."""
        life = self.life
        if self.on_step is not None:
            self.on_step(step)
        await asyncio.sleep(self._rng.uniform(*self.sync_seconds))
        if life != self.life:
            raise OSError(errno.EIO, f"the machine crashed during {step}")
        self.syncs += 1
        if self._fails() or self._is_dying(step):
            for node in nodes:
                node.lose_pending()
            raise OSError(errno.EIO, f"simulated failure of {step}")

    def _is_dying(self, step: str) -> bool:
        if self.failing is None:
            return False
        paths = step.partition(" ")[2].strip("[]").split(", ")
        return any(path.strip("'").startswith(self.failing) for path in paths)

    def _fails(self) -> bool:
        if self.fail_every_sync and self.syncs % self.fail_every_sync == 0:
            return True
        if self.fail_sync_in:
            self.fail_sync_in -= 1
            return not self.fail_sync_in
        return False

    def _folder_of(self, path: str) -> tuple[Folder, str]:
        parent, _, name = path.rpartition("/")
        folder = self._root.find(parent)
        if not isinstance(folder, Folder):
            raise FileNotFoundError(errno.ENOENT, "No such folder", path)
        return folder, name

    def _file(self, path: str) -> FileNode:
        node = self._root.find(path)
        if not isinstance(node, FileNode):
            raise FileNotFoundError(errno.ENOENT, "No such file", path)
        return node
