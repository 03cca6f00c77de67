"""Process statistics from the operating system."""

import os
import resource
from pathlib import Path
from typing import NamedTuple

SELF = Path("/proc/self")


class ProcessFacts(NamedTuple):
    """Process statistics from the operating system.

    cpu_s: processor time since the start. started_s: the start time in seconds since the Unix epoch, 0 if unknown.
    """

    cpu_s: float
    memory_bytes: int
    open_files: int
    max_files: int
    started_s: float


def process_facts() -> ProcessFacts:
    """Read the statistics. Not for the event loop: it reads small files and lists a folder of open files."""
    used = resource.getrusage(resource.RUSAGE_SELF)
    max_files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    cpu_s = used.ru_utime + used.ru_stime
    try:
        fields = (SELF / "stat").read_text(encoding="ascii").rpartition(")")[2].split()
        boot = (Path("/proc/stat").read_text(encoding="ascii")).partition("btime ")[2].split()[0]
        return ProcessFacts(
            cpu_s,
            int(fields[21]) * os.sysconf("SC_PAGE_SIZE"),
            len(os.listdir(SELF / "fd")),
            max_files,
            int(boot) + int(fields[19]) / os.sysconf("SC_CLK_TCK"),
        )
    except (OSError, IndexError, ValueError):
        # Not Linux: only the peak memory is available.
        return ProcessFacts(cpu_s, used.ru_maxrss * 1024, 0, max_files, 0.0)
