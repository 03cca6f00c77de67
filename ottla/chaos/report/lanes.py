"""Works out the bars of the timeline: the states and roles of each node, and the members of each ISR."""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from ottla.chaos.checkers.downtime import DOWNTIME_MIN_S, ClientDowntime, Gap
from ottla.chaos.history import ControllerObserved, FaultInjected, History, PartitionObserved

DOWN = ("kill", "restart", "power-cut", "lose-data", "flip-bit", "zero-bytes", "truncate-file", "delete-file")
PARTITIONED = (
    "isolate", "isolate-outgoing", "isolate-incoming", "cut", "cut-one-way", "cut-from-brokers", "bridge", "minority",
)  # fmt: skip
STATES = dict.fromkeys(DOWN, "down") | dict.fromkeys(PARTITIONED, "partitioned") | {"pause": "paused"}


class LaneBar(NamedTuple):
    """A period in one state."""

    start: float
    end: float
    css: str
    texts: tuple[str, ...]
    """The first that fits is written on the bar."""
    title: str
    """The bar's tooltip."""


def state_bars(history: History, victim: int | str) -> Iterator[LaneBar]:
    """Return a bar for the whole test, and one to draw over it for each fault of a node or an instance."""
    yield LaneBar(0, history.end, "up", (), "up")
    for fault in history.faults:
        if victim in (*fault.nodes, *fault.instances):
            yield LaneBar(fault.start, fault.time, STATES.get(fault.kind, "hurt"), (fault.kind,), str(fault))


def controller_bars(history: History, node: int) -> Iterator[LaneBar]:
    """Return the terms of a node. A term ends when the node goes down, and is interrupted while it is paused."""
    terms, stops = history.of_type(ControllerObserved), _stops(history, node)
    for term, until in zip(terms, _ends(history, terms), strict=True):
        if term.node == node:
            deaths = [fault.start for fault in stops if fault.kind in DOWN and fault.start >= term.time]
            texts, title = (f"term {term.term}", str(term.term)), f"controller in term {term.term}"
            yield from _while_running(LaneBar(term.time, min([until, *deaths]), "leads", texts, title), stops)


def leader_bars(history: History, node: int) -> Iterator[LaneBar]:
    """Return the periods in which a node ran and led partitions, with their numbers."""
    observed, led, bars = history.of_type(PartitionObserved), set[int](), list[LaneBar]()
    for state, end in zip(observed, _ends(history, observed), strict=True):
        led = led | {state.partition} if state.leader == node else led - {state.partition}
        if led:
            numbers = ", ".join(map(str, sorted(led)))
            bars.append(LaneBar(state.time, end, "leads", (numbers,), f"leader of partitions {numbers}"))
    stops = _stops(history, node)
    for bar in _merged(bars):
        yield from _while_running(bar, stops)


def replica_bars(history: History, partition: int) -> dict[int, list[LaneBar]]:
    """Return for each node when the metadata showed it as the leader of a partition, in its ISR, or out of it."""
    states = [state for state in history.of_type(PartitionObserved) if state.partition == partition]
    bars: dict[int, list[LaneBar]] = {}
    for state, end in zip(states, _ends(history, states), strict=True):
        for node in state.replicas:
            if state.leader < 0:
                css, texts = "waits", ("no leader", "none")
            elif node == state.leader:
                css, texts = "leads", ("leader", "L")
            else:
                css, texts = ("up", ("in ISR", "in")) if node in state.isr else ("hurt", ("out of ISR", "out"))
            bars.setdefault(node, []).append(LaneBar(state.time, end, css, texts, f"node {node}: {texts[0]}"))
    return {node: _merged(node_bars) for node, node_bars in sorted(bars.items())}


def wait_bars(clients: Iterable[ClientDowntime]) -> Iterator[LaneBar]:
    """Return the periods in which at least one of the clients waited. Each is labelled with its longest wait."""
    gaps = [gap for client in clients for gap in client.gaps if gap.seconds >= DOWNTIME_MIN_S]
    periods: list[tuple[float, float, Gap]] = []
    for gap in sorted(gaps, key=lambda gap: gap.start):
        start, end, longest = periods.pop() if periods and gap.start < periods[-1][1] else (gap.start, gap.end, gap)
        periods.append((start, max(end, gap.end), gap if gap.seconds > longest.seconds else longest))
    for start, end, longest in periods:
        yield LaneBar(start, end, "waits", (f"{longest.seconds:.1f} s",), str(longest))


def _ends(history: History, events: Sequence[ControllerObserved | PartitionObserved]) -> list[float]:
    """Return the time at which each event was replaced by the next."""
    return [*(event.time for event in events), history.end][1:]


def _stops(history: History, node: int) -> list[FaultInjected]:
    return [fault for fault in history.faults if node in fault.nodes and STATES.get(fault.kind) in ("down", "paused")]


def _while_running(bar: LaneBar, stops: Sequence[FaultInjected]) -> Iterator[LaneBar]:
    """Return the parts of a bar outside the faults that stop its node."""
    start = bar.start
    for fault in stops:
        if fault.start < bar.end and fault.time > start:
            if fault.start > start:
                yield bar._replace(start=start, end=fault.start)
            start = fault.time
    if start < bar.end:
        yield bar._replace(start=start)


def _merged(bars: Iterable[LaneBar]) -> list[LaneBar]:
    """Join adjacent bars that show the same."""
    merged: list[LaneBar] = []
    for bar in bars:
        if merged and merged[-1].end == bar.start and merged[-1].title == bar.title:
            merged[-1] = merged[-1]._replace(end=bar.end)
        elif bar.start < bar.end:
            merged.append(bar)
    return merged
