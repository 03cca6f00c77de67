"""Makes Python on Linux look like that of macOS or Windows: OTTLA_TEST_PLATFORM is "darwin" or "win32".

With this folder in PYTHONPATH, every Python process imports the module at its start. It removes what the other system
lacks. It cannot show how that system's kernel behaves.
"""

import ctypes
import errno
import fcntl
import os
import resource
import signal
import socket
import struct
import sys
from types import ModuleType
from typing import Any

PLATFORM, REAL_PLATFORM = os.environ["OTTLA_TEST_PLATFORM"], sys.platform
ONLY_LINUX = {
    os: "fdatasync posix_fadvise posix_fallocate sched_getaffinity sched_setaffinity pidfd_open memfd_create eventfd "
    "pipe2 splice copy_file_range waitid O_DIRECT O_PATH O_TMPFILE RWF_NOWAIT",
    signal: "sigtimedwait sigwaitinfo pidfd_send_signal",
    socket: "TCP_USER_TIMEOUT TCP_KEEPIDLE TCP_QUICKACK TCP_CORK SO_PEERCRED",
    fcntl: "F_SETLEASE F_SETPIPE_SZ",
    resource: "prlimit RUSAGE_THREAD",
}
ONLY_LINUX_LIBC = ("syncfs", "sync_file_range", "mallopt", "malloc_trim", "prctl", "fallocate")
F_PUNCHHOLE, APFS_BLOCK_BYTES = 99, 4096
ONLY_UNIX = {
    os: "register_at_fork fork getuid geteuid killpg setsid pread preadv chown getloadavg uname statvfs O_DIRECTORY",
    signal: "SIGKILL SIGHUP SIGSTOP SIGCONT SIGUSR1 SIGCHLD SIGPIPE",
}
F_NOCACHE, F_FULLFSYNC = 48, 51
OPEN_MAX, SOCKET_PATH_MAX = 10_240, 103


class System(ModuleType):
    """The module `sys`. Only Ottla and its tests see the other platform: libraries would load its binaries."""

    def __new__(cls, name: str) -> Any:
        # importlib creates every module with `type(sys)(name)`.
        return ModuleType(name)

    def __getattr__(self, name: str) -> Any:
        # Without this method, Python 3.14 soon reads the module's dictionary instead of the property.
        raise AttributeError(f"module 'sys' has no attribute {name!r}")

    @property
    def platform(self) -> str:
        caller = sys._getframe(1).f_globals
        is_ours = caller.get("__name__", "").partition(".")[0] in ("ottla", "tests", "benchmarks", "__main__")
        return PLATFORM if is_ours else REAL_PLATFORM


def remove(names_by_module: dict[ModuleType, str]) -> None:
    for module, names in names_by_module.items():
        for name in names.split():
            vars(module).pop(name, None)
        if hasattr(module, "__all__"):
            vars(module)["__all__"] = [name for name in module.__all__ if hasattr(module, name)]


def imitate_windows() -> None:
    # On Linux, these need what is removed below.
    import asyncio
    import random  # noqa: F401
    import subprocess  # noqa: F401

    remove(ONLY_UNIX)
    vars(signal)["SIGBREAK"] = signal.SIGQUIT
    sys.modules |= dict.fromkeys(("fcntl", "resource", "pwd", "grp", "termios", "uvloop"))
    del asyncio.SelectorEventLoop.add_signal_handler, asyncio.SelectorEventLoop.remove_signal_handler
    for stream in (sys.stdin, sys.stdout, sys.stderr):
        stream.reconfigure(encoding="cp1252", errors=stream.errors)


def imitate_macos() -> None:
    import psutil

    # like_macos.sh hides /proc. On macOS, psutil asks the kernel.
    psutil.PROCFS_PATH = os.environ.get("OTTLA_TEST_PROCFS", "/proc")
    vars(socket)["TCP_KEEPALIVE"] = socket.TCP_KEEPIDLE
    vars(fcntl).update(F_NOCACHE=F_NOCACHE, F_FULLFSYNC=F_FULLFSYNC)
    linux_fcntl, linux_fsync, linux_setrlimit = fcntl.fcntl, os.fsync, resource.setrlimit
    linux_bind, linux_function = socket.socket.bind, ctypes.CDLL.__getitem__

    def control_file(fd: int, command: int, *arguments: Any) -> Any:
        if command == F_FULLFSYNC:
            return linux_fsync(fd)
        if command == F_PUNCHHOLE:
            _, _, position, length = struct.unpack("IIqq", *arguments)
            if position % APFS_BLOCK_BYTES or length % APFS_BLOCK_BYTES:
                raise OSError(errno.EINVAL, "APFS frees only whole blocks")
            punch_hole_and_keep_size = 3
            fallocate = linux_function(ctypes.CDLL(None), "fallocate")
            return fallocate(fd, punch_hole_and_keep_size, ctypes.c_int64(position), ctypes.c_int64(length))
        return 0 if command == F_NOCACHE else linux_fcntl(fd, command, *arguments)

    def set_limit(kind: int, limits: tuple[int, int]) -> None:
        if kind == resource.RLIMIT_NOFILE and limits[0] > OPEN_MAX:
            raise ValueError("current limit exceeds maximum limit")
        linux_setrlimit(kind, limits)

    def bind(self: socket.socket, address: Any) -> None:
        if self.family == socket.AF_UNIX and (len(address) > SOCKET_PATH_MAX or os.fsencode(address)[:1] == b"\0"):
            raise OSError(errno.EINVAL, f"macOS cannot bind {address!r}")
        linux_bind(self, address)

    def c_function(self: ctypes.CDLL, name: str) -> Any:
        if name in ONLY_LINUX_LIBC:
            raise AttributeError(name)
        return linux_function(self, name)

    vars(fcntl)["fcntl"], vars(resource)["setrlimit"] = control_file, set_limit
    socket.socket.bind, ctypes.CDLL.__getitem__ = bind, c_function


{"darwin": imitate_macos, "win32": imitate_windows}[PLATFORM]()
remove(ONLY_LINUX)
# Python chooses the version that calls sched_getaffinity when it imports os.
vars(os)["process_cpu_count"] = os.cpu_count
sys.__class__ = System
