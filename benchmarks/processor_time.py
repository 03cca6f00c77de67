"""The processor time of other processes."""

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
