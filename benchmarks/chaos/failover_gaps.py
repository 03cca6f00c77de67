"""Measures how long producers wait when a node fails, and draws docs/reports/failover-gaps.svg.

It runs `ottla chaos run` in rounds of a minute. Finished rounds stay in --out, so an interrupted run continues. The
host must be idle. Two producers send 100 records a second each. Kills are 2.2 s apart: if a node is killed as soon as
the previous one is back, clients are often still waiting to reconnect.
"""

import argparse
import itertools
import math
from collections import defaultdict
from pathlib import Path
from xml.etree.ElementTree import Element, tostring

from benchmarks.chaos.rounds import passed_rounds
from ottla.chaos.checkers.downtime import GAP_MIN_S
from ottla.chaos.history import ControllerObserved, FaultInjected, History, PartitionObserved, decode_history
from ottla.chaos.report.markup import add_element

CHART = Path(__file__).parents[2] / "docs" / "reports" / "failover-gaps.svg"
# A killed node is back after 1.4 s. The clients then need up to half a second to end their reconnect backoff.
SCENARIO = """
fault_every = 2.2
node_config = {{ {settings} }}
faults = [{{ kinds = ["{kind}"], roles = ["leader", "leader", "controller"], seconds = {seconds} }}]

[workload]
partitions = 1
rate = 100
consumers = []
groups = []
producer_config = {{ "socket.timeout.ms" = "700" }}
"""
FAULT_S = {"kill": 0.5, "pause": 3}
CLIENTS = {"producer-1-grpc": "SDK", "producer-2-kafka": "librdkafka"}
LEFT, DECADE, ROW = 290, 160, 50


def measure_gaps(kind: str, count: int, out: Path, settings: list[str]) -> dict[str, list[float]]:
    """Return the longest gap during each fault in ms, by the node's role and the client. GAP_MIN_S is the least."""
    scenario, found = out / f"{kind}.toml", defaultdict[str, list[float]](list)
    table = ", ".join('"{}" = "{}"'.format(*each.split("=", 1)) for each in settings)
    scenario.write_text(SCENARIO.format(kind=kind, seconds=FAULT_S[kind], settings=table), encoding="utf-8")
    rounds = passed_rounds(scenario)
    while sum(map(len, found.values())) < count * len(CLIENTS):
        verdict, folder = next(rounds)
        history = decode_history((folder / "history.jsonl").read_bytes().splitlines())
        for client, fault in itertools.product(verdict.downtime, verdict.faults):
            gaps = [each.seconds for each in client.gaps if each.end > fault.start and each.start < fault.time]
            name = f"{kind} {role_of(fault, history)}, {CLIENTS[client.client]}"
            found[name].append(1000 * max(gaps, default=GAP_MIN_S))
    return dict(sorted(found.items()))


def role_of(fault: FaultInjected, history: History) -> str:
    """Return what the node was when its fault began."""
    leader = [each.leader for each in history.of_type(PartitionObserved) if each.time <= fault.start][-1]
    controller = [each.node for each in history.of_type(ControllerObserved) if each.time <= fault.start][-1]
    return " and ".join(name for name, node in (("leader", leader), ("controller", controller)) if node in fault.nodes)


def percentiles(gaps: list[float]) -> list[float]:
    """Return p50, p99 and the maximum, by nearest rank."""
    return [sorted(gaps)[math.ceil(share * len(gaps)) - 1] for share in (0.5, 0.99, 1)]


def summary(gaps: list[float]) -> str:
    """Return the count and the percentiles."""
    return "{} faults: p50 {:,.0f} ms, p99 {:,.0f} ms, max {:,.0f} ms".format(len(gaps), *percentiles(gaps))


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
    parser.add_argument("--pauses", type=int, default=30)
    parser.add_argument("--out", type=Path, default=Path("chaos-report/failover-gaps"))
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a node setting; no chart")
    options = parser.parse_args()
    # Finished rounds are reused, so each combination of settings needs its own directory.
    options.out = options.out.joinpath(*sorted(options.set))
    options.out.mkdir(parents=True, exist_ok=True)
    series = measure_gaps("kill", options.kills, options.out, options.set)
    series |= measure_gaps("pause", options.pauses, options.out, options.set)
    for name, gaps in series.items():
        print(f"{name}: {summary(gaps)}")
    if not options.set:
        CHART.write_text(draw_chart(series), encoding="utf-8")
    for kind, client in itertools.product(FAULT_S, CLIENTS.values()):
        gaps = [gap for name in series if name.startswith(kind) and name.endswith(client) for gap in series[name]]
        if gaps:
            print(f"{kind}, {client}: {summary(gaps)}")


if __name__ == "__main__":
    main()
