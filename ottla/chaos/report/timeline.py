"""Draws a test on one time axis, as SVG: faults, nodes, throughput, latency, and the gaps of every client."""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from xml.etree.ElementTree import Element

from ottla.chaos.checkers.downtime import DOWNTIME_MIN_S, ClientDowntime
from ottla.chaos.checkers.services import ServiceOutcome
from ottla.chaos.checkers.verdict import Verdict
from ottla.chaos.history import AppRecordSent, AppResultSeen, History, HostObserved, SendOp
from ottla.chaos.report.lanes import LaneBar, controller_bars, leader_bars, replica_bars, state_bars
from ottla.chaos.report.legend import PATTERNS
from ottla.chaos.report.markup import add_element

WIDTH_MIN, WIDTH_MAX, WIDTH_PER_FAULT = 930, 60_000, 70
LABELS_WIDTH, NOTE_WIDTH = 210, 190
ROW, CHART, CHARACTER = 16, 70, 6.2
BUCKET_WIDTH = 5
PAUSE_MIN_S = 2.0
"""Shorter pauses of a service are normal, because a command shows its results only once a second."""
PATTERN_WIDTH_MIN = 10
"""So much of a pattern stays visible beside the text on its bar."""


class TimelineDrawing:
    """Draws rows from top to bottom. The labels are a separate picture, which stays while the rest scrolls."""

    def __init__(self, parent: Element, history: History, verdict: Verdict) -> None:
        self._history = history
        self._verdict = verdict
        self._width = min(max(WIDTH_MIN, WIDTH_PER_FAULT * len(verdict.faults)), WIDTH_MAX)
        self._scale = self._width / max(history.end, 1.0)
        frame = add_element(parent, "div", css="timeline")
        self._labels = add_element(frame, "svg", width=LABELS_WIDTH)
        self._plot = add_element(add_element(frame, "div", tabindex="0"), "svg", width=self._width)
        self._y = 0.0

    def draw_timeline(self) -> None:
        """Add all rows."""
        self._draw_axis()
        self._draw_faults()
        self._draw_anomalies()
        if self._verdict.service is not None:
            self._draw_service(self._verdict.service)
        self._draw_nodes()
        service = self._verdict.service
        if service is None or any(anomaly.name not in service.possible_causes for anomaly in self._verdict.anomalies):
            self._draw_charts()
            self._draw_partitions()
        self._draw_stalls()
        self._draw_axis()
        for svg in (self._labels, self._plot):
            svg.set("height", f"{self._y:g}")

    def _label(self, text: str, css: str = "") -> None:
        add_element(self._labels, "text", text, css, x=0 if css == "heading" else 10, y=self._y + 11)

    def _draw_row(self, label: str, bars: Iterable[LaneBar], css: str = "") -> None:
        self._label(label, css)
        for bar in bars:
            x, width = bar.start * self._scale, max((bar.end - bar.start) * self._scale, 1.0)
            shape = add_element(self._plot, "rect", css=bar.css, x=x, y=self._y, width=width, height=ROW - 2)
            add_element(shape, "title", f"{bar.title} ({bar.start:.2f} to {bar.end:.2f} s)")
            room = width - PATTERN_WIDTH_MIN * (bar.css in PATTERNS)
            if text := next((text for text in bar.texts if len(text) * CHARACTER < room), ""):
                if bar.css in PATTERNS:
                    length = len(text) * CHARACTER
                    add_element(self._plot, "rect", css="plate", x=x + 1, y=self._y + 2, width=length, height=ROW - 5)
                add_element(self._plot, "text", text, f"on-{bar.css}", x=x + 2, y=self._y + 11)
        self._y += ROW

    def _draw_axis(self) -> None:
        step = next(n * 10**power for power in range(9) for n in (1, 2, 5) if n * 10**power * self._scale >= 60)
        for second in range(0, math.ceil(self._history.end), step):
            add_element(self._plot, "text", f"▏{second} s", "faint", x=second * self._scale, y=self._y + 11)
        self._y += ROW + 4

    def _draw_faults(self) -> None:
        self._label("faults", "heading")
        row_ends: list[float] = []
        for number, fault in enumerate(self._verdict.faults, 1):
            x, text = fault.start * self._scale, f"#{number} {fault.kind}"
            width = max((fault.time - fault.start) * self._scale, 1.0)
            shade = add_element(self._plot, "rect", css="shade", id=f"fault-{number}", x=x, width=width, height="100%")
            add_element(shade, "title", fault)
            x = min(x, self._width - len(text) * CHARACTER)
            row = next((row for row, end in enumerate(row_ends) if end < x), len(row_ends))
            row_ends[row : row + 1] = [x + len(text) * CHARACTER]
            add_element(self._plot, "text", text, x=x, y=self._y + 11 + row * ROW)
        self._y += ROW * max(1, len(row_ends)) + 6

    def _draw_anomalies(self) -> None:
        """Draw a line for each, behind the bars, whose texts stay readable."""
        for number, anomaly in enumerate(self._verdict.anomalies, 1):
            x = min(anomaly.time * self._scale, self._width - 2)
            mark = add_element(
                self._plot, "rect", css="anomaly", id=f"anomaly-{number}", x=x, y=self._y, width=2, height="100%"
            )
            add_element(mark, "title", f"{anomaly.name}: {anomaly.text}")
        if self._verdict.anomalies:
            self._draw_row("anomalies", (), "heading")

    def _draw_service(self, service: ServiceOutcome) -> None:
        history = self._history
        for instance in history.run.instances:
            self._draw_row(instance, state_bars(history, instance), "heading")
        for partition in sorted({sent.partition for sent in history.of_type(AppRecordSent) if sent.status == "ok"}):
            bars = [LaneBar(history.ready_at, history.end, "up", (), "results arrive")]
            bars += [
                LaneBar(pause.start, pause.end, "down", (f"{pause.seconds:.1f} s",), "inputs wait, and none finishes")
                for pause in service.pauses
                if pause.partition == partition and pause.seconds >= PAUSE_MIN_S
            ]
            self._draw_row("results" if partition < 0 else f"results of partition {partition}", bars, "faint")
        per_second = Counter(int(result.time) for result in history.of_type(AppResultSeen))
        rates = [(second + 0.5, per_second[second]) for second in range(int(history.end))]
        self._draw_chart("results per second", rates, is_logarithmic=False)

    def _draw_nodes(self) -> None:
        history = self._history
        for node in history.run.nodes:
            self._draw_row(f"node {node}", state_bars(history, node), "heading")
            self._draw_row("controller", controller_bars(history, node), "faint")
            self._draw_row("leader of partitions", leader_bars(history, node), "faint")
            self._y += 6

    def _draw_charts(self) -> None:
        bucket_s = BUCKET_WIDTH / self._scale
        latencies: dict[int, list[float]] = defaultdict(list)
        for send in self._history.of_type(SendOp):
            if send.status == "ok":
                latencies[int(send.time / bucket_s)].append(1000 * (send.time - send.start))
        slowest = [((n + 0.5) * bucket_s, max(bucket)) for n, bucket in sorted(latencies.items())]
        rates = [((n + 0.5) * bucket_s, len(latencies[n]) / bucket_s) for n in range(self._width // BUCKET_WIDTH)]
        self._draw_chart("acks per second", rates, is_logarithmic=False)
        self._draw_chart("slowest ack, ms", slowest, is_logarithmic=True)

    def _draw_stalls(self) -> None:
        if samples := self._history.of_type(HostObserved):
            stalls = [(sample.time, 1000 * sample.stall) for sample in samples]
            self._draw_chart("stalls of the host, ms", stalls, is_logarithmic=True)

    def _draw_chart(self, title: str, points: Sequence[tuple[float, float]], *, is_logarithmic: bool) -> None:
        self._y += 8
        self._label(title, "heading")
        highest, bottom = max([10.0, *(value for _, value in points)]), self._y + CHART
        decades = max(3, math.ceil(math.log10(highest)))

        def y_of(value: float) -> float:
            return bottom - CHART * (math.log10(max(value, 1)) / decades if is_logarithmic else value / highest)

        for value in [10**power for power in range(decades + 1)] if is_logarithmic else (0, highest / 2, highest):
            add_element(self._plot, "line", x2=self._width, y1=y_of(value), y2=y_of(value))
            add_element(self._labels, "text", f"{value:,.0f}", "faint right", x=LABELS_WIDTH - 6, y=y_of(value) + 4)
        line = " ".join(f"{time * self._scale:.0f},{y_of(value):.0f}" for time, value in points)
        add_element(self._plot, "polyline", points=line)
        self._y = bottom + 12

    def _draw_partitions(self) -> None:
        downtime = self._verdict.downtime
        for partition in sorted({client.partition for client in downtime}):
            self._draw_row(f"partition {partition}", (), "heading")
            for node, bars in replica_bars(self._history, partition).items():
                self._draw_row(f"replica on node {node}", bars, "faint")
            self._y += 4
            for client in (client for client in downtime if client.partition == partition):
                self._draw_client(client)
            self._y += 8

    def _draw_client(self, client: ClientDowntime) -> None:
        longest, y = self._verdict.longest_gap, self._y
        bars = [LaneBar(self._history.ready_at, self._history.end, "up", (), f"{client.availability:.2%} available")]
        gaps = (gap for gap in client.gaps if gap.seconds >= DOWNTIME_MIN_S)
        bars += [LaneBar(gap.start, gap.end, "down", (f"{gap.seconds:.1f} s",), str(gap)) for gap in gaps]
        self._draw_row(client.client, bars)
        if longest is not None and longest in client.gaps:
            x, width = longest.start * self._scale, max(longest.seconds * self._scale, 1.0)
            add_element(self._plot, "rect", css="longest", id="longest", x=x, y=y - 1, width=width, height=ROW)
            text = f"longest downtime: {longest.seconds:.2f} s"
            if x + NOTE_WIDTH < self._width:
                add_element(self._plot, "text", f"▲ {text}", "note", x=x, y=self._y + 11)
            else:
                add_element(self._plot, "text", f"{text} ▲", "note right", x=x + width, y=self._y + 11)
            self._y += ROW
