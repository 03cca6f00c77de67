"""The processor time and the memory of processes."""

import os
from collections.abc import Iterable
from pathlib import Path

TICKS = os.sysconf("SC_CLK_TCK")


def cpu_s(pids: Iterable[int | None]) -> float:
    """Return the seconds that these processes have used together so far, in user and kernel mode.

    Raises FileNotFoundError for a process that has ended, or None.
    """
    ticks = 0
    for pid in pids:
        fields = Path(f"/proc/{pid}/stat").read_text(encoding="ascii")
        user, system = fields.rpartition(")")[2].split()[11:13]
        ticks += int(user) + int(system)
    return ticks / TICKS


def resident_mb(pid: int | None) -> float:
    """Return the resident memory of a process in MB. Raises FileNotFoundError as `cpu_s` does."""
    pages = int(Path(f"/proc/{pid}/statm").read_text(encoding="ascii").split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / 2**20


def peak_resident_mb(pid: int) -> float:
    """Return the most resident memory that a process has had, in MB."""
    return int(Path(f"/proc/{pid}/status").read_text(encoding="ascii").partition("VmHWM:")[2].split()[0]) / 1024
