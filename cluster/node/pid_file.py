"""The file with the process id of a node of a local cluster. An id is verified by the start time of its process."""

from pathlib import Path


def write_pid_file(path: Path, number: int) -> None:
    """Name a running process in the file. A reader sees the old process or the new one, never an empty file."""
    unfinished = path.with_suffix(".pid-new")
    unfinished.write_text(f"{number} {start_time(number)}\n", encoding="ascii")
    unfinished.replace(path)


def read_pid_file(path: Path) -> tuple[int, int] | None:
    """Return the process id and the start time in the file, if there are any."""
    try:
        number, began = path.read_text(encoding="ascii").split()
        return int(number), int(began)
    except (FileNotFoundError, ValueError):
        return None


def process_stat(number: int) -> list[str]:
    """Return the fields of /proc/PID/stat after the command name; an empty list if the process does not exist."""
    try:
        text = Path(f"/proc/{number}/stat").read_text(encoding="ascii", errors="replace")
    except (FileNotFoundError, ProcessLookupError):
        return []
    return text.rpartition(")")[2].split()


def start_time(number: int) -> int:
    """Return the start time of a process in clock ticks after boot, -1 if there is none (proc(5), field 22)."""
    fields = process_stat(number)
    return int(fields[19]) if fields else -1
