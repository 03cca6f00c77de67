"""An open file of a `RealDisk`: appends, and reads from the page cache or the device."""

import ctypes
import errno
import fcntl
import mmap
import os
import struct
import sys

from ottla.records.buffer import Buffer

RECENT_BYTES = 8 << 20
"""Where the file system cannot tell what is cached, this much at the end of a file counts as cached."""
HOLE_UNIT_BYTES = 64 << 10
"""A multiple of the usual block sizes. macOS frees only whole blocks, and Linux would rewrite a part of one."""
F_PUNCHHOLE = 99
"""The command of macOS for `fcntl`. Its argument has flags, a reserved field, the position and the length."""
FALLOC_FL_KEEP_SIZE, FALLOC_FL_PUNCH_HOLE = 1, 2
NO_WAIT = getattr(os, "RWF_NOWAIT", 0)
_new_bytearray = ctypes.PYFUNCTYPE(ctypes.py_object, ctypes.c_char_p, ctypes.c_ssize_t)(
    ("PyByteArray_FromStringAndSize", ctypes.pythonapi)
)
"""CPython's own constructor. With None, it leaves the bytes uninitialized. Filling them with zeros would take a tenth
of the time of a fetch.
"""


class RealFile:
    """An open file; its descriptor stays open while a thread uses it."""

    __slots__ = ("_closing", "_fd", "_no_wait", "_path", "_pins", "_size", "_skipped", "device")

    def __init__(self, path: str, fd: int) -> None:
        self._path = path
        self._fd = fd  # -1 exactly if `_closing` is set and there are no `_pins`.
        status = os.fstat(fd)
        self._size = status.st_size
        self._skipped = 0  # Where position 0 is in the file. `_size` counts from there, too.
        self.device = status.st_dev
        self._no_wait = NO_WAIT  # 0 once the system has refused the flag.
        self._pins = 0  # The jobs in threads that use the descriptor.
        self._closing = False  # Whether `close` was called. From then on, `_pins` only falls.

    @property
    def path(self) -> str:
        """The path when the file was opened, relative to the disk's root."""
        return self._path

    @property
    def size(self) -> int:
        """The size of the file in bytes."""
        return self._size

    def append(self, data: Buffer) -> None:
        """Append all bytes or none. Raises OSError."""
        length = len(data)
        written = os.write(self._open_fd(), data)
        if written != length:
            self._append_rest(memoryview(data)[written:])
        self._size += length

    def _append_rest(self, rest: memoryview) -> None:
        try:
            while rest:
                written = os.write(self._fd, rest)
                if not written:
                    raise OSError(errno.EIO, "the system wrote nothing", self._path)
                rest = rest[written:]
        except OSError as error:
            self._undo_partial_write(error)
            raise

    def _undo_partial_write(self, cause: OSError) -> None:
        try:
            os.ftruncate(self._fd, self._skipped + self._size)
        except OSError as error:
            raise OSError(errno.EIO, f"a partial write could not be undone: {error}", self._path) from cause

    def read(self, position: int, length: int) -> memoryview:
        """Read up to `length` bytes from `position`. Raises OSError."""
        data = os.pread(self._open_fd(), length, self._skipped + position)
        if len(data) == length or position + len(data) >= self._size:
            return memoryview(data)
        return self._read_rest(data, position, length)

    def read_cached(self, position: int, length: int) -> memoryview:
        """Read from the page cache. Raises BlockingIOError if a part is not there, and OSError."""
        if self._no_wait:
            data = _new_bytearray(None, max(0, min(length, self._size - position)))
            try:
                if os.preadv(self._open_fd(), (data,), self._skipped + position, self._no_wait) == len(data):
                    return memoryview(data)
            except OSError as error:
                if error.errno not in (errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL):
                    raise
                self._no_wait = 0
        if not self._no_wait and position >= self._size - RECENT_BYTES:
            return self.read(position, length)
        raise BlockingIOError(errno.EAGAIN, "not in the page cache", self._path)

    def read_uncached(self, position: int, length: int) -> memoryview:
        """Read from the device, or as `read` does if the file system cannot. Raises OSError."""
        fd, lead = self._open_fd(), (self._skipped + position) % mmap.PAGESIZE
        if sys.platform == "darwin":
            fcntl.fcntl(fd, fcntl.F_NOCACHE, 1)
            return self.read(position, length)
        flags = fcntl.fcntl(fd, fcntl.F_GETFL)
        try:
            fcntl.fcntl(fd, fcntl.F_SETFL, flags | os.O_DIRECT)
            # The position, the length and the memory must be aligned.
            pages = mmap.mmap(-1, max(_round_up(lead + length, mmap.PAGESIZE), mmap.PAGESIZE))
            count = os.preadv(fd, (pages,), self._skipped + position - lead)
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
            fcntl.fcntl(fd, fcntl.F_SETFL, flags & ~os.O_DIRECT)
            return self.read(position, length)
        return memoryview(pages)[lead : min(count, lead + length)]

    def _read_rest(self, data: bytes, position: int, length: int) -> memoryview:
        parts = [data]
        read_bytes = len(data)
        while read_bytes < length:
            parts.append(os.pread(self._fd, length - read_bytes, self._skipped + position + read_bytes))
            read_bytes += len(parts[-1])
            if not parts[-1]:
                break
        return memoryview(b"".join(parts))

    def truncate(self, size: int) -> None:
        """Truncate the file to `size` bytes. Raises OSError."""
        os.ftruncate(self._open_fd(), self._skipped + size)
        self._size = size

    def skip(self, count: int) -> None:
        """Let the file begin after its first `count` bytes."""
        self._skipped, self._size = count, max(0, self._size - count)

    def free_skipped(self, start: int, stop: int) -> None:
        """Punch a hole into the skipped bytes. Raises OSError."""
        assert stop <= self._skipped, f"{self._path} still needs byte {self._skipped}"
        start, stop = start - start % HOLE_UNIT_BYTES, stop - stop % HOLE_UNIT_BYTES
        if start < stop:
            _punch_hole(self._open_fd(), start, stop - start)

    def close(self) -> None:
        """Close the descriptor, after the threads that are using it."""
        self._closing = True
        self._close_if_free()

    def pin(self) -> int | None:
        """Keep the descriptor open for a thread; returns None if the file is closed."""
        if self._closing:
            return None
        self._pins += 1
        return self._fd

    def unpin(self) -> None:
        """Release the descriptor after `pin`."""
        self._pins -= 1
        self._close_if_free()

    def _close_if_free(self) -> None:
        if self._closing and not self._pins and self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def _open_fd(self) -> int:
        if self._closing:
            raise OSError(errno.EBADF, "the file is closed", self._path)
        return self._fd


def _punch_hole(fd: int, position: int, length: int) -> None:
    if sys.platform == "darwin":
        fcntl.fcntl(fd, F_PUNCHHOLE, struct.pack("IIqq", 0, 0, position, length))
    elif ctypes.CDLL(None, use_errno=True).fallocate(
        fd, FALLOC_FL_KEEP_SIZE | FALLOC_FL_PUNCH_HOLE, ctypes.c_int64(position), ctypes.c_int64(length)
    ):
        raise OSError(code := ctypes.get_errno(), os.strerror(code))


def _round_up(size: int, unit: int) -> int:
    return (size + unit - 1) // unit * unit
