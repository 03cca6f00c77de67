"""Reads the limits that the kernel enforces for this process's control group, for example for a container.

Linux, Documentation/admin-guide/cgroup-v2.rst, cgroup-v1/memory.rst and Documentation/scheduler/sched-bwc.rst.
"""

import os
from collections.abc import Iterator
from pathlib import Path

from ottla.cluster.settings.endpoints import parse_endpoints
from ottla.cluster.settings.memory_shares import MemoryShares, divide_memory
from ottla.cluster.settings.node_config import NodeConfig

ROOT = Path("/sys/fs/cgroup")
OWN = Path("/proc/self/cgroup")
NO_LIMIT = 1 << 60
"""Version 1 reports the largest number of pages if there is no limit."""


def memory_limit(own: Path = OWN, root: Path = ROOT) -> int | None:
    """Return the limit in bytes; None if there is none.

    `own` is the kernel's list of the process's groups, and `root` is their directory.
    """
    limits = [
        limit
        for group in _groups("memory", own, root)
        for limit in _numbers(group, "memory.max", "memory.limit_in_bytes")
        if limit < NO_LIMIT
    ]
    return min(limits, default=None)


def memory_share(config: NodeConfig) -> int | None:
    """Return a node's part of the memory limit, which it shares with the other nodes of its host."""
    limit = memory_limit()
    return limit and limit // config.nodes_on_host


def read_shares(config: NodeConfig) -> MemoryShares:
    """Return how a node divides its memory. Raises ConfigurationError."""
    machine_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // config.nodes_on_host
    return divide_memory(memory_share(config), machine_bytes, parse_endpoints("listeners", config.listeners).values())


def core_limit(own: Path = OWN, root: Path = ROOT) -> float:
    """Return how many cores this process can use, by its affinity and its quotas."""
    cores: float = os.process_cpu_count() or 1
    for group in _groups("cpu", own, root):
        match _numbers(group, "cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"):
            case [quota, period]:
                cores = min(cores, quota / period)
    return cores


def _groups(controller: str, own: Path, root: Path) -> Iterator[Path]:
    """Yield the process's groups and their parents. A container sees its own group as the root, whatever `own` says."""
    for line in _read(own).splitlines():
        _, controllers, path = line.split(":", 2)
        if not controllers or controller in controllers.split(","):
            top = root / controller if controllers else root
            group = top / path.lstrip("/")
            yield from (folder for folder in (group, *group.parents) if folder.is_relative_to(top))


def _numbers(group: Path, *names: str) -> list[int]:
    """Return the numbers in these files. "max" and -1 mean that there is no limit, and are left out."""
    return [int(word) for name in names for word in _read(group / name).split() if word.isdigit()]


def _read(file: Path) -> str:
    try:
        return file.read_text(encoding="ascii", errors="replace")
    except OSError:
        # The group does not exist here, or the file belongs to the other version.
        return ""
