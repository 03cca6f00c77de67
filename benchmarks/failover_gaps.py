"""Measures how long producers wait when a node fails, and draws docs/reports/failover-gaps.svg.

It runs `ottla chaos run` in rounds of a minute. Finished rounds stay in --out, so an interrupted run continues.
"""

import argparse
import itertools
import math
from collections import defaultdict
from pathlib import Path
from xml.etree.ElementTree import Element, tostring

from benchmarks.chaos_rounds import passed_rounds
from ottla.chaos.checkers.downtime import GAP_MIN_S
from ottla.chaos.report.markup import add_element

CHART = Path(__file__).parents[1] / "docs" / "reports" / "failover-gaps.svg"
SCENARIO = """
fault_every = 1
workload = {{ partitions = 1, rate = 100, consumers = [], groups = [] }}
faults = [{{ kinds = ["{kind}"], roles = ["leader", "controller"], seconds = {seconds} }}]
"""
FAULT_S = {"kill": 0.5, "pause": 3}
CLIENTS = {"producer-1-grpc": "SDK", "producer-2-kafka": "librdkafka"}
LEFT, DECADE, ROW = 150, 160, 54


def measure_gaps(kind: str, count: int, out: Path) -> dict[str, list[float]]:
    """Return the longest gap of each client that began during each fault, in ms. Shorter ones count as GAP_MIN_S."""
    scenario, found = out / f"{kind}.toml", defaultdict[str, list[float]](list)
    scenario.write_text(SCENARIO.format(kind=kind, seconds=FAULT_S[kind]), encoding="utf-8")
    rounds = passed_rounds(scenario)
    while min(map(len, found.values()), default=0) < count:
        verdict = next(rounds)
        for client, fault in itertools.product(verdict.downtime, verdict.faults):
            gaps = [each.seconds for each in client.gaps if each.end > fault.start and each.start < fault.time]
            found[f"{kind}, {CLIENTS[client.client]}"].append(1000 * max(gaps, default=GAP_MIN_S))
    return found


def summary(gaps: list[float]) -> str:
    """Return the count and the percentiles, by nearest rank."""
    median, high, longest = (sorted(gaps)[math.ceil(share * len(gaps)) - 1] for share in (0.5, 0.99, 1))
    return f"{len(gaps)} faults: p50 {median:,.0f} ms, p99 {high:,.0f} ms, max {longest:,.0f} ms"


def draw_chart(series: dict[str, list[float]]) -> str:
    """Return an SVG with one dot for each gap, on a logarithmic axis."""
    bottom = ROW * len(series) + 8
    size = {"width": str(LEFT + 3 * DECADE + 40), "height": str(bottom + 24)}
    svg = Element("svg", size, xmlns="http://www.w3.org/2000/svg", style="font: 13px sans-serif; background: white")
    for number, label in enumerate(("10 ms", "100 ms", "1 s", "10 s")):
        add_element(svg, "rect", x=LEFT + number * DECADE, width=1, height=bottom, fill="#e4e4e4")
        add_element(svg, "text", label, x=LEFT + number * DECADE - 14, y=bottom + 16)
    for row, (name, gaps) in enumerate(series.items()):
        add_element(svg, "text", name, x=8, y=row * ROW + 38)
        add_element(svg, "text", summary(gaps), x=LEFT + 4, y=row * ROW + 18, fill="#555")
        for number, gap in enumerate(gaps):
            x, y = LEFT + DECADE * math.log10(gap / 10), row * ROW + 28 + number * 7 % 17
            add_element(svg, "circle", cx=x, cy=y, r=2, fill="#1f5fa880")
    return tostring(svg, encoding="unicode") + "\n"


def main() -> None:
    """Measure, print and draw."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kills", type=int, default=200)
    parser.add_argument("--pauses", type=int, default=15)
    parser.add_argument("--out", type=Path, default=Path("chaos-report/failover-gaps"))
    options = parser.parse_args()
    options.out.mkdir(parents=True, exist_ok=True)
    series = measure_gaps("kill", options.kills, options.out) | measure_gaps("pause", options.pauses, options.out)
    for name, gaps in series.items():
        print(f"{name}: {summary(gaps)}")
    CHART.write_text(draw_chart(series), encoding="utf-8")


if __name__ == "__main__":
    main()
