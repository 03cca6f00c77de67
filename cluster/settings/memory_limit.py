"""Reads the memory limit that the kernel enforces for this process's control group, for example for a container.

Linux, Documentation/admin-guide/cgroup-v2.rst (memory.max) and cgroup-v1/memory.rst (memory.limit_in_bytes).
"""

from collections.abc import Iterator
from pathlib import Path

ROOT = Path("/sys/fs/cgroup")
OWN = Path("/proc/self/cgroup")
NO_LIMIT = 1 << 60
"""Version 1 reports the largest number of pages if there is no limit."""


def memory_limit(own: Path = OWN, root: Path = ROOT) -> int | None:
    """Return the limit in bytes; None if there is none. own: the kernel's list of the process's groups; root: their
    directory.
    """
    try:
        lines = own.read_text(encoding="ascii", errors="replace").splitlines()
    except OSError:
        return None
    found = [limit for line in lines for limit in _limits(line, root)]
    return min(found, default=None)


def _limits(line: str, root: Path) -> Iterator[int]:
    """Yield the limits of one group and of its parents. A container sees its own group as the root, whatever the line
    says.
    """
    _, controllers, path = line.split(":", 2)
    if not controllers:
        top, name = root, "memory.max"
    elif "memory" in controllers.split(","):
        top, name = root / "memory", "memory.limit_in_bytes"
    else:
        return
    group = top / path.lstrip("/")
    for each in (group, *group.parents):
        if each.is_relative_to(top):
            limit = _read(each / name)
            if limit is not None and limit < NO_LIMIT:
                yield limit


def _read(file: Path) -> int | None:
    try:
        return int(file.read_text(encoding="ascii"))
    except (OSError, ValueError):
        # The group does not exist here, or the value is "max".
        return None
