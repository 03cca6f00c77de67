"""The report as one HTML file without scripts or external resources."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple
from xml.etree.ElementTree import Element, tostring

from ottla.chaos.checkers.anomaly import CHECKS
from ottla.chaos.checkers.downtime import Gap
from ottla.chaos.checkers.services import ServiceOutcome
from ottla.chaos.checkers.verdict import Verdict
from ottla.chaos.faults.failover import COMMAND_NOTABLE_S
from ottla.chaos.history import (
    ClientStarted,
    FaultInjected,
    History,
    HostObserved,
    PartitionObserved,
    ShareAcknowledgeOp,
    TopicDescribed,
    TransactionOp,
    encode_events,
)
from ottla.chaos.report.failovers import Failover, FailoverFinder
from ottla.chaos.report.legend import add_legend, add_logo
from ottla.chaos.report.markup import add_element, typeset
from ottla.chaos.report.service import add_ids_and_causes, add_ids_and_log
from ottla.chaos.report.timeline import TimelineDrawing
from ottla.chaos.scenario_files import scenario_text
from ottla.common.wording import counted

BAR_WIDTH = 90
PHASES_WIDTH = 400
OPEN_FAILOVERS = 10
"""This many failovers, those with the longest gaps, show their phases without a click."""
FIRST_FAULTS = 10
"""The other faults are folded, so that they do not push the timeline away."""
CLIENT_NAMES = (
    "The test starts these clients itself. A consumer reads all partitions alone. group-1 is the first consumer group, "
    "and member-1.2 is its second member. A name ends with the client's kind: grpc is Ottla's Python SDK, kafka is "
    "librdkafka (in the simulator, a small client of the test), and publish, consume and pull call those gRPC methods. "
    "Clients with their library's default timeouts and backoffs may wait much longer after a fault."
)


class _Anchor(NamedTuple):
    text: str
    href: str


class _CellBar(NamedTuple):
    """A bar in a table. All lengths are in pixels."""

    start: float
    end: float
    width: float
    css: str


class ReportPage:
    """Shows the verdict first, then the evidence."""

    def __init__(self, history: History, verdict: Verdict) -> None:
        self._history = history
        self._verdict = verdict
        self._main = Element("main")
        self._section = self._main
        """The card that receives the next elements."""

    def render_html(self) -> str:
        """Return the page."""
        run, page = self._history.run, Element("html", lang="en")
        head = add_element(page, "head")
        add_element(head, "meta", charset="utf-8")
        add_element(head, "meta", name="viewport", content="width=device-width")
        add_element(head, "title", f"{self._verdict.result}: {run.scenario.name} on {run.cluster}")
        add_element(head, "style", Path(__file__).with_name("page.css").read_text(encoding="utf-8"))
        body = add_element(page, "body")
        brand = add_element(body, "nav")
        add_logo(brand)
        add_element(brand, "strong", "Ottla").tail = "Chaos test"
        body.append(self._main)
        self._add_verdict()
        if self._verdict.service is not None:
            if self._verdict.service.possible_causes:
                self._add_heading("What went wrong", "The anomalies below the timeline have more ids, and log lines.")
                add_ids_and_causes(self._section, self._verdict, self._verdict.service)
            # The logs of a service's anomalies would push the timeline out of sight.
            self._add_timeline()
            self._add_anomalies()
            self._add_service_faults(self._verdict.service)
        else:
            self._add_anomalies()
            self._add_faults()
            self._add_timeline()
        self._add_checks()
        main = self._main
        if self._verdict.service is not None:
            self._main = _add_details(main, "The cluster, as the test's own clients saw it")
            self._add_faults()
        self._add_failovers()
        self._add_isr_changes()
        self._add_clients()
        self._add_transactions()
        self._add_acknowledgements()
        self._add_client_settings()
        self._main = main
        self._add_setup()
        typeset(body)
        return f"<!doctype html>\n{tostring(page, encoding='unicode', method='html')}\n"

    def _add_verdict(self) -> None:
        run, verdict = self._history.run, self._verdict
        header = add_element(self._main, "header", css=verdict.result)
        add_element(header, "h1", f"{verdict.result.capitalize()}: {run.scenario.name} on {run.cluster}")
        add_element(header, "p", verdict.explanation, "explanation")
        for setting in verdict.weak_settings:
            add_element(header, "p", f"⚠ {setting}")
        if run.scenario.chosen_features:
            add_element(
                header, "p", f"Features of seed {run.scenario.seed}: {', '.join(run.scenario.chosen_features)}."
            )
        if verdict.service is not None:
            add_element(header, "p", verdict.service.figures())
        elif (gap := verdict.longest_gap) is not None:
            line = add_element(header, "p")
            victim = f"{gap.seconds:.2f} s for {gap.client} on partition {gap.partition}"
            add_element(line, "strong", "Longest downtime: ")
            link = add_element(line, "a", victim, href="#longest")
            link.tail = ", after fault " if gap.fault else f", {gap.occasion}."
            if gap.fault is not None:
                anchor = self._anchor(gap.fault)
                add_element(line, "a", anchor.text, href=anchor.href).tail = f". {verdict.longest_gap_note}".rstrip()
        for warning in verdict.warnings:
            add_element(header, "p", f"⚠ {warning}")

    def _add_timeline(self) -> None:
        self._add_heading("Timeline", "Hover over a bar to see its times.")
        add_legend(self._section, has_anomalies=bool(self._verdict.anomalies))
        TimelineDrawing(self._section, self._history, self._verdict).draw_timeline()

    def _add_anomalies(self) -> None:
        if self._verdict.anomalies:
            self._add_heading("Anomalies", "Each time is a link to the timeline.")
        name, names = "", [anomaly.name for anomaly in self._verdict.anomalies]
        numbered = enumerate(self._verdict.anomalies, 1)
        for number, anomaly in sorted(numbered, key=lambda pair: names.index(pair[1].name)):
            if is_first := anomaly.name != name:
                name = anomaly.name
                add_element(self._section, "h3", f"{name}: {self._verdict.checks[name]:,} found")
            details = add_element(self._section, "details")
            if is_first:
                details.set("open", "")
            summary = add_element(details, "summary")
            add_element(summary, "a", f"{anomaly.time:.3f} s", href=f"#anomaly-{number}").tail = " "
            add_element(summary, "span", anomaly.text)
            if anomaly.fault is not None:
                anchor = self._anchor(anomaly.fault)
                add_element(add_element(details, "p", "Fault: "), "a", anchor.text, href=anchor.href)
            if self._verdict.service is not None and name in self._verdict.service.possible_causes:
                add_ids_and_log(details, self._history, anomaly)
            if anomaly.proof:
                add_element(
                    _add_details(details, "Evidence from the history"), "pre", encode_events(anomaly.proof).decode()
                )

    def _anchor(self, fault: FaultInjected) -> _Anchor:
        number = self._verdict.faults.index(fault) + 1
        return _Anchor(f"#{number} {fault}", f"#fault-{number}")

    def _add_heading(self, title: str, note: str) -> None:
        self._section = add_element(self._main, "section")
        add_element(self._section, "h2", title)
        add_element(self._section, "p", note, "faint")

    def _add_table(self, title: str, note: str, columns: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
        self._add_heading(title, note)
        _add_rows(self._section, columns, rows)

    def _add_service_faults(self, service: ServiceOutcome) -> None:
        rows = []
        for fault in self._verdict.faults:
            during = [wait.seconds for wait in service.pauses if wait.start < fault.time and fault.start < wait.end]
            names = dict.fromkeys(anomaly.name for anomaly in self._verdict.anomalies if anomaly.fault == fault)
            longest, lasted = _seconds(max(during)) if during else "none", _seconds(fault.time - fault.start)
            rows.append((self._anchor(fault), ", ".join(names), longest, lasted, fault.evidence or "NONE"))
        note = "A wait is a period in which the service had inputs from a partition to process, but produced no result."
        self._add_table("Faults", note, ("fault", "anomalies", "longest wait", "lasted", "observed effect"), rows)

    def _add_faults(self) -> None:
        gaps = [gap for client in self._verdict.downtime for gap in client.gaps]
        # Of equal gaps the first is kept, as in the verdict.
        longest = {gap.fault: gap for gap in sorted(gaps, key=_length, reverse=True)[::-1]}
        scale = BAR_WIDTH / (_length(self._verdict.longest_gap) or 1.0)
        rows = []
        for fault in sorted(self._verdict.faults, key=lambda fault: -_length(longest.get(fault))):
            victim: tuple[object, ...] = ("none", "", "")
            if gap := longest.get(fault):
                bar = _CellBar(0, gap.seconds * scale, BAR_WIDTH, "waits")
                victim = _seconds(gap.seconds), bar, f"{gap.client}, partition {gap.partition}"
            rows.append((self._anchor(fault), *victim, _seconds(fault.time - fault.start), fault.evidence or "NONE"))
        note = (
            "Downtime is how long a producer, a consumer or a consumer group had to wait for a partition. "
            "It is attributed to the latest fault before it. The longest comes first. The test starts these clients "
            "itself: group-1 is its first consumer group, for example."
        )
        columns = "fault", "downtime", "", "for", "lasted", "observed effect"
        self._add_table("Faults and their longest downtime", note, columns, rows[:FIRST_FAULTS])
        if others := rows[FIRST_FAULTS:]:
            _add_rows(_add_details(self._section, f"More faults ({len(others):,})"), columns, others)

    def _add_clients(self) -> None:
        rows = []
        for client in self._verdict.downtime:
            gap = max(client.gaps, key=_length, default=None)
            worst = (_seconds(gap.seconds), self._anchor(gap.fault) if gap.fault else "no fault") if gap else ("", "")
            rows.append((client.client, client.partition, f"{client.records:,}", f"{client.availability:.2%}", *worst))
        note = "A producer is down while it waits and gets no ack; a reader is down while sent records do not arrive."
        columns = "client", "partition", "records after warm-up", "availability", "longest downtime", "after"
        self._add_table("Downtime of each client", note, columns, rows)

    def _add_client_settings(self) -> None:
        clients = self._history.of_type(ClientStarted)
        names: dict[str, list[str]] = defaultdict(list)
        for client in clients:
            settings = ", ".join(f"{key}={value}" for key, value in sorted(client.settings.items()))
            names[settings or "none"].append(f"{client.client} in {client.group}" if client.group else client.client)
        if clients:
            rows = [(", ".join(same), settings) for settings, same in names.items()]
            self._add_table("The test's clients", CLIENT_NAMES, ("clients", "differences from the defaults"), rows)

    def _add_transactions(self) -> None:
        results: dict[tuple[str, str], Counter[str]] = defaultdict(Counter)
        for transaction in self._history.of_type(TransactionOp):
            results[transaction.client, transaction.ending][transaction.status] += 1
        if results:
            rows = [(*key, counts["ok"], counts["fail"], counts["info"]) for key, counts in sorted(results.items())]
            note = (
                "These are the results that the clients saw. Where a result is unknown, the checks infer it from "
                "what the readers received."
            )
            columns = "client", "planned ending", "committed", "aborted", "unknown"
            self._add_table("Transactions", note, columns, rows)

    def _add_acknowledgements(self) -> None:
        results: dict[tuple[str, str], Counter[str]] = defaultdict(Counter)
        for acknowledgement in self._history.of_type(ShareAcknowledgeOp):
            for name in acknowledgement.types:
                results[acknowledgement.fetch.client, name][acknowledgement.status] += 1
        if results:
            rows = [(*key, counts["ok"], counts["fail"], counts["info"]) for key, counts in sorted(results.items())]
            note = "These are the records that each member has acknowledged. A lost lock causes a refusal."
            self._add_table("Share group", note, ("client", "type", "confirmed", "refused", "unknown"), rows)

    def _add_failovers(self) -> None:
        finder = FailoverFinder(self._history, self._verdict)
        failovers = finder.failovers()
        note = (
            "Times are upper bounds: they count from the start of the fault's command. The test polls for leaders "
            "every 50 ms and for the controller every 200 ms, so clients may see a change first. The longest gap in "
            "acks is shown for each protocol, and may begin with a send shortly before the fault."
        )
        self._add_heading("Failovers", note if failovers else "No fault changed the controller or a leader.")
        opened = {
            failover.fault
            for failover in sorted(failovers, key=lambda failover: -_length(failover.gap))[:OPEN_FAILOVERS]
        }
        for failover in failovers:
            self._add_failover(failover, is_open=failover.fault in opened)
        if changes := finder.changes_without_fault():
            details = _add_details(self._section, f"Changes without a fault: {len(changes):,}")
            _add_rows(details, ("seen at", "change"), [(_seconds(change.time), change) for change in changes])

    def _add_failover(self, failover: Failover, *, is_open: bool) -> None:
        fault, anchor = failover.fault, self._anchor(failover.fault)
        details = add_element(self._section, "details", css="failover")
        if is_open:
            details.set("open", "")
        roles = sorted({"controller" if change.partition is None else "leader" for change in failover.changes})
        gap = f"gap in acks {_seconds(failover.gap.seconds)}" if failover.gap else "no gap in acks"
        link = add_element(add_element(details, "summary"), "a", anchor.text, href=anchor.href)
        link.tail = f": new {' and '.join(roles)}, {gap}"
        ends = [self._history.end if phase.end is None else phase.end for phase in failover.phases]
        scale = PHASES_WIDTH / (max(ends) - fault.start or 1.0)
        rows = []
        if fault.command_s >= COMMAND_NOTABLE_S:
            bar = _CellBar(0, fault.command_s * scale, PHASES_WIDTH, "shade")
            rows.append(("the command returned", _seconds(fault.command_s), bar))
        for phase, end in zip(failover.phases, ends, strict=True):
            bar = _CellBar(
                max(phase.start - fault.start, 0) * scale, (end - fault.start) * scale, PHASES_WIDTH, phase.css
            )
            rows.append((phase.text, "never" if phase.end is None else _seconds(max(end - fault.start, 0)), bar))
        _add_rows(details, (), rows)

    def _add_isr_changes(self) -> None:
        rows, before = [], dict[int, set[int]]()
        for state in self._history.of_type(PartitionObserved):
            isr = set(state.isr)
            if (old := before.get(state.partition, isr)) != isr:
                moves = [f"node {node} {'joined' if node in isr else 'left'}" for node in sorted(old ^ isr)]
                members, leader = (
                    ", ".join(map(str, sorted(isr))) or "empty",
                    "none" if state.leader < 0 else state.leader,
                )
                rows.append((_seconds(state.time), state.partition, ", ".join(moves), members, leader, state.epoch))
            before[state.partition] = isr
        note = "The ISR is the set of a partition's in-sync replicas. The timeline has a row for each replica."
        self._add_heading("ISR changes", note if rows else "The test saw no change of the in-sync replicas.")
        if rows:
            columns = "seen at", "partition", "change", "ISR", "leader", "leader epoch"
            _add_rows(_add_details(self._section, f"All changes: {len(rows):,}"), columns, rows)

    def _add_checks(self) -> None:
        checks = sorted(self._verdict.checks.items(), key=lambda check: not check[1])
        rows = [
            (name, f"✗ {count:,} found" if count else "✓ held", CHECKS[name])
            for name, count in checks
            if count is not None
        ]
        columns, failed = ("anomaly", "result", "guarantee"), sum(bool(count) for _, count in checks)
        self._add_heading("Checks", "A check covers only the operations of this test.")
        if failed:
            _add_rows(self._section, columns, rows[:failed])
        _add_rows(_add_details(self._section, f"Held: {len(rows) - failed}"), columns, rows[failed:])
        unused = [(name, CHECKS[name]) for name, count in checks if count is None]
        _add_rows(
            _add_details(self._section, f"{counted(len(unused), 'check')} did not apply to this test"),
            ("anomaly", "guarantee"),
            unused,
        )

    def _add_setup(self) -> None:
        run, facts = self._history.run, dict(self._history.run.environment)
        if loads := [sample.load for sample in self._history.of_type(HostObserved)]:
            facts["load per core"] = f"{min(loads):.1f} to {max(loads):.1f}"
        for topic in self._history.of_type(TopicDescribed):
            settings = (f"{key}={value}" for key, value in topic.config.items())
            facts[f"topic {topic.topic}"] = ", ".join((f"replicas={topic.replicas}", *settings))
        note = "The same seed gives the same sequence of faults. Only the simulator also reproduces the timing."
        self._add_table("Setup", note, (), facts.items())
        add_element(_add_details(self._section, "The scenario"), "pre", scenario_text(run.scenario))


def _add_details(parent: Element, summary: str) -> Element:
    details = add_element(parent, "details")
    add_element(details, "summary", summary)
    return details


def _add_rows(parent: Element, columns: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
    table = add_element(add_element(parent, "div", css="scrolls"), "table")
    for row in filter(None, (columns, *rows)):
        line = add_element(table, "tr")
        for cell in row:
            if isinstance(cell, _Anchor):
                add_element(add_element(line, "td"), "a", cell.text, href=cell.href)
            elif isinstance(cell, _CellBar):
                svg = add_element(add_element(line, "td"), "svg", width=cell.width, height=10)
                add_element(svg, "rect", css=cell.css, x=cell.start, width=max(cell.end - cell.start, 1), height=10)
            else:
                add_element(line, "th" if row is columns else "td", cell)


def _length(gap: Gap | None) -> float:
    return gap.seconds if gap else 0.0


def _seconds(value: float) -> str:
    return f"{value:.2f} s"
