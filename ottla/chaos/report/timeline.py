"""Draws a test on one time axis, as SVG: faults, nodes, throughput, latency, and the gaps of every client."""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from xml.etree.ElementTree import Element

from ottla.chaos.checkers.services import ServiceOutcome
from ottla.chaos.checkers.verdict import Verdict
from ottla.chaos.history import AppRecordSent, AppResultSeen, History, HostObserved, SendOp
from ottla.chaos.report.lanes import LaneBar, controller_bars, leader_bars, replica_bars, state_bars, wait_bars
from ottla.chaos.report.legend import PATTERNS
from ottla.chaos.report.markup import add_element
from ottla.common.wording import counted

WIDTH_MIN, WIDTH_MAX, WIDTH_PER_FAULT = 930, 60_000, 70
LABELS_WIDTH, NOTE_WIDTH = 210, 190
ROW, CHART, CHARACTER = 16, 70, 6.2
BUCKET_WIDTH = 5
SERVICE_WAIT_MIN_S = 2.0
"""Shorter waits for a service are normal, because a command shows its results only once a second."""
PATTERN_WIDTH_MIN = 10
"""This much of a pattern stays visible beside the text on its bar."""


class TimelineDrawing:
    """Draws rows from top to bottom.

    The page has no scripts, so rows that can be folded need a block of their own in a `details` element. A block has
    two pictures: the labels, which stay, and the plot, which scrolls. Faults and anomalies are behind all blocks.
    """

    def __init__(self, parent: Element, history: History, verdict: Verdict) -> None:
        self._history = history
        self._verdict = verdict
        self._width = min(max(WIDTH_MIN, WIDTH_PER_FAULT * len(verdict.faults)), WIDTH_MAX)
        self._scale = self._width / max(history.end, 1.0)
        self._frame = add_element(add_element(parent, "div", css="timeline", tabindex="0"), "div")
        self._background = add_element(self._frame, "svg", css="background", width=self._width)
        self._labels: Element
        self._plot: Element
        self._y = 0.0

    def draw_timeline(self) -> None:
        """Add all rows."""
        service, anomalies = self._verdict.service, self._verdict.anomalies
        with self._block(self._frame):
            self._draw_axis()
            self._draw_faults()
            self._draw_anomalies()
            if service is not None:
                self._draw_service(service)
            self._draw_nodes()
        if service is None or any(anomaly.name not in service.possible_causes for anomaly in anomalies):
            with self._block(self._frame):
                self._draw_charts()
            for partition in sorted({client.partition for client in self._verdict.downtime}):
                self._draw_partition(partition)
        with self._block(self._frame):
            self._draw_stalls()
            self._draw_axis()

    @contextmanager
    def _block(self, parent: Element) -> Iterator[None]:
        block = add_element(parent, "span", css="rows")
        self._labels = add_element(block, "svg", css="labels", width=LABELS_WIDTH)
        self._plot, self._y = add_element(block, "svg", width=self._width), 0.0
        yield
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
            shade = add_element(
                self._background, "rect", css="shade", id=f"fault-{number}", x=x, width=width, height="100%"
            )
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
                self._background, "rect", css="anomaly", id=f"anomaly-{number}", x=x, y=self._y, width=2, height="100%"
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
                LaneBar(wait.start, wait.end, "waits", (f"{wait.seconds:.1f} s",), "inputs wait, and no result arrives")
                for wait in service.pauses
                if wait.partition == partition and wait.seconds >= SERVICE_WAIT_MIN_S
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
            self._draw_chart("host stalls, ms", stalls, is_logarithmic=True)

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

    def _draw_partition(self, partition: int) -> None:
        clients = [client for client in self._verdict.downtime if client.partition == partition]
        served = LaneBar(self._history.ready_at, self._history.end, "up", (), "all clients are served")
        with self._block(self._frame):
            self._y += 8
            self._draw_row(f"partition {partition}", (), "heading")
            for node, bars in replica_bars(self._history, partition).items():
                self._draw_row(f"replica on node {node}", bars, "faint")
        details = add_element(self._frame, "details")
        with self._block(add_element(details, "summary")):
            self._y += 4
            add_element(self._labels, "path", css="arrow", d=f"M1 {self._y + 3:g}l6 4l-6 4z")
            self._draw_row(counted(len(clients), "client"), [served, *wait_bars(clients)])
            self._mark_longest_gap(partition)
        with self._block(details):
            for client in clients:
                available = served._replace(title=f"{client.availability:.2%} available")
                self._draw_row(client.client, [available, *wait_bars([client])], "faint")

    def _mark_longest_gap(self, partition: int) -> None:
        """Mark it in the row that was drawn last, if it belongs to this partition."""
        longest, y = self._verdict.longest_gap, self._y - ROW
        if longest is not None and longest.partition == partition:
            x, width = longest.start * self._scale, max(longest.seconds * self._scale, 1.0)
            add_element(self._plot, "rect", css="longest", id="longest", x=x, y=y - 1, width=width, height=ROW)
            text = f"longest downtime: {longest.seconds:.2f} s"
            if x + NOTE_WIDTH < self._width:
                add_element(self._plot, "text", f"▲ {text}", "note", x=x, y=self._y + 11)
            else:
                add_element(self._plot, "text", f"{text} ▲", "note right", x=x + width, y=self._y + 11)
            self._y += ROW
