"""Names a forked node, which `ps` would show with the command line of its parent."""

import os
from pathlib import Path

_ARGUMENTS_START, _ARGUMENTS_END = 45, 46
"""The fields of /proc/self/stat with the memory of the command line, counted from the process state (proc(5))."""


def set_title(title: str) -> None:
    """Set the title that `ps` shows, truncated to the length of the old command line. Only for Linux."""
    import ctypes

    Path("/proc/self/comm").write_text("ottla", encoding="ascii")
    fields = Path("/proc/self/stat").read_text(encoding="ascii", errors="replace")
    numbers = fields.rpartition(")")[2].split()
    start, end = int(numbers[_ARGUMENTS_START]), int(numbers[_ARGUMENTS_END])
    if start:
        room = end - start
        ctypes.memmove(start, os.fsencode(title)[: room - 1].ljust(room, b"\0"), room)
