"""Collects the logs of nodes in separate processes, from their log files."""

from datetime import datetime
from pathlib import Path
from typing import Any

import msgspec

from ottla.clock import real_time
from ottla.embedded.journal import Journal, LogLine, format_event


class ProcessJournal(Journal):
    """Reads new lines from each file on request. files: the log file of each node, with one JSON object per line."""

    def __init__(self, files: dict[int, Path]) -> None:
        super().__init__()
        self._files = files
        self._read_to = dict.fromkeys(files, 0)

    def _take_in(self) -> None:
        """Read new lines, and sort those of all nodes by time."""
        # The files contain wall-clock times.
        began_s = real_time.time_ns() / 1e9 - real_time.perf_counter()
        found = []
        for node_id, file in self._files.items():
            for event in self._new_events(node_id, file):
                at_s = datetime.fromisoformat(event.pop("timestamp")).timestamp() - began_s
                level = str(event.pop("level", ""))
                found.append(LogLine(at_s, node_id, level, format_event(event)))
        for line in sorted(found):
            self._add_line(line)

    def _new_events(self, node_id: int, file: Path) -> list[dict[str, Any]]:
        if not file.exists():
            return []
        with file.open("rb") as opened:
            opened.seek(self._read_to[node_id])
            # The last line may be incomplete.
            lines, newline, _ = opened.read().rpartition(b"\n")
        self._read_to[node_id] += len(lines) + len(newline)
        # Lines that are not JSON come from Python or a library, before logging is configured.
        return [msgspec.json.decode(each) for each in lines.splitlines() if each.startswith(b"{")]
