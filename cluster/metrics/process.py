"""Process statistics from the operating system."""

import resource
from typing import NamedTuple

import psutil


class ProcessFacts(NamedTuple):
    """The resources that this process uses."""

    cpu_s: float
    """The processor time since the start."""
    memory_bytes: int
    open_files: int
    max_files: int
    started_s: float
    """The start time in seconds since the Unix epoch, or 0 if it is unknown."""


def process_facts() -> ProcessFacts:
    """Read the statistics. Not for the event loop: it reads small files and lists a folder of open files."""
    used = resource.getrusage(resource.RUSAGE_SELF)
    max_files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    cpu_s = used.ru_utime + used.ru_stime
    try:
        process = psutil.Process()
        return ProcessFacts(cpu_s, process.memory_info().rss, process.num_fds(), max_files, process.create_time())
    except OSError, psutil.Error:
        # Linux answers through files, which a process at its limit cannot open. It counts the peak memory in KiB.
        return ProcessFacts(cpu_s, used.ru_maxrss * 1024, 0, max_files, 0.0)
