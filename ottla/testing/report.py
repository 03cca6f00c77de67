"""The report about the cluster for a failed test: leader changes, logs and groups."""

from collections.abc import Iterable

from ottla.embedded.journal import Journal, LogLine
from ottla.errors import OttlaError
from ottla.test_cluster.cluster import Cluster

LINES_MAX = 50
TURNING_POINTS = ("test:", "controller is active", "fencing a broker", "serving")
"""The beginnings of log lines that explain leader changes, besides those of the test's own topics."""


class Report:
    """Covers the time since the start of the test."""

    def __init__(self, journal: Journal, cluster: Cluster) -> None:
        self._journal = journal
        self._cluster = cluster
        self._begins = journal.written

    def sections(self) -> list[tuple[str, str]]:
        """Return titles and texts of the sections that are not empty."""
        lines = self._journal.since(self._begins)
        own = f"leading partition={self._cluster.name}"
        turns = [line for line in lines if line.text.startswith((*TURNING_POINTS, own))]
        sections = {
            "Ottla: leader changes (seconds)": _shown(turns, lines),
            "Ottla: warnings of the nodes": _shown([line for line in lines if line.level != "info"], lines),
            "Ottla: groups": self._groups(),
        }
        return [(title, text) for title, text in sections.items() if text]

    def _groups(self) -> str:
        try:
            diagnosis = self._cluster.diagnosis()
        except (OttlaError, TimeoutError) as error:
            return f"unknown: {str(error) or 'the cluster did not describe its groups in time'}"
        return "\n".join(f"{group}: {' '.join(sentences)}" for group, sentences in diagnosis.items())


def _shown(lines: list[LogLine], of: Iterable[LogLine]) -> str:
    """Format the last lines, with the seconds since the first line."""
    began_s = next((line.at_s for line in of), 0.0)
    left_out = [f"... {len(lines) - LINES_MAX} before"] if len(lines) > LINES_MAX else []
    return "\n".join([*left_out, *(line.format(began_s) for line in lines[-LINES_MAX:])])
