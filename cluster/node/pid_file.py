"""The file with the process id of a node of a local cluster. An id is verified by the start time of its process."""

import sys
from pathlib import Path

import psutil

TICKS_PER_S = 100


def write_pid_file(path: Path, pid: int) -> None:
    """Name a running process in the file. A reader sees the old process or the new one, never an empty file."""
    unfinished = path.with_suffix(".pid-new")
    unfinished.write_text(f"{pid} {start_stamp(pid)}\n", encoding="ascii")
    unfinished.replace(path)


def read_pid_file(path: Path) -> tuple[int, int] | None:
    """Return the process id and the start stamp in the file, if there are any."""
    try:
        pid, stamp = path.read_text(encoding="ascii").split()
        return int(pid), int(stamp)
    except FileNotFoundError, ValueError:
        return None


def start_stamp(pid: int) -> int:
    """Return a number that tells a process from others that had its id; -1 if there is no such process.

    It stays the same when the clock is set, unlike psutil's `create_time`.
    """
    try:
        process = psutil.Process(pid)
        if sys.platform == "linux":
            # The clock ticks from the boot to the start.
            stamp = round((process.create_time() - psutil.boot_time()) * TICKS_PER_S)
        else:
            # psutil hashes the id and the start time that the kernel has recorded.
            stamp = hash(process)
    except psutil.NoSuchProcess, psutil.AccessDenied:
        return -1
    return stamp
