"""Reads that never make the event loop wait for the disk.

A read first uses only the page cache. If a part of it is not there, a thread reads that part, and the whole read runs
again with the result. So all of its checks, such as the leader epoch and the high watermark, hold when it returns.
"""

from collections.abc import Callable, Generator, Hashable
from functools import partial
from typing import Any, Protocol, cast

from ottla.records.errors import CorruptBatchError
from ottla.storage.disk import Disk, DiskFile, ReadAt
from ottla.storage.errors import LogDamagedError, NotCachedError


class _Segment(Protocol):
    """Its first `size` bytes never change: after a truncation, the log continues in a new file."""

    disk: Disk
    file: DiskFile
    size: int


class DiskReads:
    """What threads have read for one read of a log. It does not depend on the page cache to keep anything."""

    __slots__ = ("_results",)

    def __init__(self) -> None:
        self._results: dict[tuple[_Segment, Hashable], tuple[int, Any]] = {}
        """The segment's size at the time, and the job's result or error."""

    def from_cache[T](self, segment: _Segment, key: Hashable, job: Callable[[ReadAt], T]) -> T:
        """Run a job on the cached bytes of a segment's file. If that is not enough, continue as `from_thread`."""
        if (segment, key) not in self._results:
            try:
                return job(segment.file.read_cached)
            except BlockingIOError:
                pass
        return self.from_thread(segment, key, partial(job, segment.file.read))

    def from_thread[T](self, segment: _Segment, key: Hashable, job: Callable[[], T]) -> T:
        """Return the result of a job, which must use no state of the event loop. Raises its errors, NotCachedError."""
        size, result = self._results.get((segment, key), (None, None))
        if size is None or segment.size < size:
            raise NotCachedError(partial(self._load, segment, segment.size, key, job))
        if isinstance(result, Exception):
            raise result
        return cast("T", result)

    async def _load(self, segment: _Segment, size: int, key: Hashable, job: Callable[[], object]) -> None:
        try:
            result = await segment.disk.read_in_thread(segment.file, job)
        except (OSError, CorruptBatchError, LogDamagedError) as error:
            # It counts only if the repeated read still needs these bytes. They may have been deleted or truncated.
            result = error
        self._results[segment, key] = size, result


class _BlockingReads(DiskReads):
    def from_cache[T](self, segment: _Segment, key: Hashable, job: Callable[[ReadAt], T]) -> T:  # noqa: ARG002
        return job(segment.file.read)

    def from_thread[T](self, segment: _Segment, key: Hashable, job: Callable[[], T]) -> T:  # noqa: ARG002
        return job()


BLOCKING: DiskReads = _BlockingReads()
"""Waits for the disk instead of raising NotCachedError."""


class NonBlockingRead[T](Protocol):
    """A read that changes nothing if it raises NotCachedError."""

    def __call__(self, *, reads: DiskReads) -> T:
        """Read with what threads have loaded so far."""
        ...


async def read_without_blocking[T](read: NonBlockingRead[T]) -> T:
    """Return the result of a read, and raise its errors. It yields to the event loop only if it needs the disk."""
    reads = DiskReads()
    while True:
        try:
            return read(reads=reads)
        except NotCachedError as error:
            load = error.load
        await load()


def read_in_steps[T](read: NonBlockingRead[T]) -> Generator[NotCachedError, None, T]:
    """Do the same as `read_without_blocking` in a generator, whose caller awaits each `load`."""
    reads = DiskReads()
    while True:
        try:
            return read(reads=reads)
        except NotCachedError as error:
            yield error
