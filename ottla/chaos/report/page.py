"""The report as one HTML file without scripts or external resources."""

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple
from xml.etree.ElementTree import Element, tostring

from ottla.chaos.checkers.anomaly import CHECKS
from ottla.chaos.checkers.downtime import DOWNTIME_MIN_S, Gap
from ottla.chaos.checkers.verdict import Verdict
from ottla.chaos.history import FaultInjected, History, HostObserved, encode_events
from ottla.chaos.report.failovers import find_failovers
from ottla.chaos.report.markup import add_element
from ottla.chaos.report.timeline import TimelineDrawing
from ottla.chaos.scenario_files import scenario_text

LEGEND = {
    "up": "working",
    "down": f"node down, no leader, or a client waits {DOWNTIME_MIN_S:g} s or longer",
    "hurt": "other fault, or replicas out of sync",
    "leads": "leader (node id)",
    "shade": "during a fault",
}


class _Anchor(NamedTuple):
    text: str
    href: str


class ReportPage:
    """Shows the verdict first, then the evidence."""

    def __init__(self, history: History, verdict: Verdict) -> None:
        self._history = history
        self._verdict = verdict
        self._body = Element("body")

    def render_html(self) -> str:
        """Return the page."""
        run, page = self._history.run, Element("html", lang="en")
        head = add_element(page, "head")
        add_element(head, "meta", charset="utf-8")
        add_element(head, "meta", name="viewport", content="width=device-width")
        add_element(head, "title", f"{self._verdict.result}: {run.scenario.name} on {run.cluster}")
        add_element(head, "style", Path(__file__).with_name("page.css").read_text(encoding="utf-8"))
        page.append(self._body)
        self._add_verdict()
        self._add_anomalies()
        add_element(self._body, "h2", "Time line")
        legend = add_element(self._body, "p", css="legend")
        for css, meaning in LEGEND.items():
            add_element(legend, "span", meaning, css)
        TimelineDrawing(self._body, self._history, self._verdict).draw_timeline()
        self._add_faults()
        self._add_clients()
        self._add_failovers()
        self._add_checks()
        self._add_setup()
        return f"<!doctype html>\n{tostring(page, encoding='unicode', method='html')}\n"

    def _add_verdict(self) -> None:
        run, verdict = self._history.run, self._verdict
        header = add_element(self._body, "header", css=verdict.result)
        add_element(header, "h1", f"{verdict.result.capitalize()}: {run.scenario.name} on {run.cluster}")
        add_element(header, "p", verdict.explanation)
        if (gap := verdict.longest_gap) is not None:
            line = add_element(header, "p")
            add_element(line, "strong", "Longest downtime: ").tail = f"{gap}. "
            if gap.fault is not None:
                add_element(line, "a", "Show the fault", href=self._anchor(gap.fault).href)
        for warning in verdict.warnings:
            add_element(header, "p", f"⚠ {warning}")

    def _add_anomalies(self) -> None:
        if self._verdict.anomalies:
            add_element(self._body, "h2", "Anomalies")
        name = ""
        for number, each in enumerate(self._verdict.anomalies, 1):
            if is_first := each.name != name:
                name = each.name
                add_element(self._body, "h3", f"{name}: {self._verdict.checks[name]:,} found")
            details = add_element(self._body, "details")
            if is_first:
                details.set("open", "")
            summary = add_element(details, "summary")
            add_element(summary, "a", f"{each.time:.3f} s", href=f"#anomaly-{number}").tail = f" {each.text}"
            if each.proof:
                add_element(details, "pre", encode_events(each.proof).decode())

    def _anchor(self, fault: FaultInjected) -> _Anchor:
        number = self._verdict.faults.index(fault) + 1
        return _Anchor(f"#{number} {fault}", f"#fault-{number}")

    def _add_table(self, title: str, note: str, columns: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
        add_element(self._body, "h2", title)
        add_element(self._body, "p", note, "faint")
        table = add_element(add_element(self._body, "div", css="scrolls"), "table")
        for row in (columns, *rows):
            line = add_element(table, "tr")
            for cell in row:
                if isinstance(cell, _Anchor):
                    add_element(add_element(line, "td"), "a", cell.text, href=cell.href)
                else:
                    add_element(line, "th" if row is columns else "td", cell)

    def _add_faults(self) -> None:
        gaps = sorted((gap for each in self._verdict.downtime for gap in each.gaps), key=_length)
        longest = {gap.fault: gap for gap in gaps}
        rows = []
        for fault in sorted(self._verdict.faults, key=lambda each: -_length(longest.get(each))):
            gap = longest.get(fault)
            victim = (_seconds(gap.seconds), f"{gap.client}, partition {gap.partition}") if gap else ("none", "")
            rows.append((self._anchor(fault), _seconds(fault.time - fault.start), *victim, fault.evidence or "NONE"))
        note = "The longest downtime comes first. A gap is attributed to the latest fault before it."
        self._add_table("Faults", note, ("fault", "lasted", "longest downtime", "for", "observed effect"), rows)

    def _add_clients(self) -> None:
        rows = []
        for each in self._verdict.downtime:
            gap = max(each.gaps, key=_length, default=None)
            worst = (_seconds(gap.seconds), self._anchor(gap.fault) if gap.fault else "no fault") if gap else ("", "")
            rows.append((each.client, each.partition, f"{each.records:,}", f"{each.availability:.2%}", *worst))
        note = "A producer is down while it waits and gets no ack; a reader is down while sent records do not arrive."
        columns = "client", "partition", "records after warm-up", "availability", "longest downtime", "after"
        self._add_table("Downtime of each client", note, columns, rows)

    def _add_failovers(self) -> None:
        rows = [
            (
                self._anchor(each.fault),
                each.elected.partition,
                f"{each.old_leader} → {each.elected.leader}",
                _seconds(each.elected.time - each.fault.start),
                ", ".join(f"{gap.client} {_seconds(gap.seconds)}" for gap in each.gaps) or "none",
                _seconds(each.in_sync.time - each.fault.start) if each.in_sync else "never",
            )
            for each in find_failovers(self._history, self._verdict)
        ]
        note = "Times count from the start of the fault. The test looks at the metadata every 50 ms."
        columns = "fault", "partition", "leader", "new leader seen", "gap in acks", "all in sync"
        self._add_table("Failovers", note, columns, rows)

    def _add_checks(self) -> None:
        rows = [
            (name, "not exercised" if count is None else f"✗ {count:,} found" if count else "✓ held", CHECKS[name])
            for name, count in self._verdict.checks.items()
        ]
        note = "A check covers only the operations of this test."
        self._add_table("Checks", note, ("anomaly", "result", "guarantee"), rows)

    def _add_setup(self) -> None:
        run, facts = self._history.run, dict(self._history.run.environment)
        if loads := [each.load for each in self._history.of_type(HostObserved)]:
            facts["load per core"] = f"{min(loads):.1f} to {max(loads):.1f}"
        note = "A seed repeats the plan of faults. Only the simulator also repeats the timing."
        self._add_table("Setup", note, (), facts.items())
        details = add_element(self._body, "details")
        add_element(details, "summary", "The scenario")
        add_element(details, "pre", scenario_text(run.scenario))


def _length(gap: Gap | None) -> float:
    return gap.seconds if gap else 0.0


def _seconds(value: float) -> str:
    return f"{value:.2f}\N{NO-BREAK SPACE}s"
