"""Checks that a cluster keeps its throughput outside failovers, and its leaders during faults that it can tolerate."""

import math
from collections import Counter
from collections.abc import Iterator, Sequence

from ottla.chaos.checkers.anomaly import Anomaly
from ottla.chaos.checkers.downtime import DOWNTIME_MIN_S, ClientDowntime
from ottla.chaos.checkers.host import host_delay_s
from ottla.chaos.history import ControllerObserved, History, PartitionObserved, SendOp


def undisturbed_rates(history: History, downtimes: Sequence[ClientDowntime]) -> dict[int, int]:
    """Return the acknowledgements in each whole second outside failovers.

    A failover is the first second of a fault, and any downtime that began during a fault.
    """
    sends = history.of_type(SendOp)
    acks = Counter(int(each.time) for each in sends if each.status == "ok")
    disturbed = [(each.start, min(each.time, each.start + 1)) for each in history.faults]
    gaps = (gap for each in downtimes if each.produces for gap in each.gaps if gap.seconds >= DOWNTIME_MIN_S)
    disturbed += [(each.start, each.end) for each in gaps if each.fault and each.start <= each.fault.time]
    skipped = {second for start, end in disturbed for second in range(int(start), math.ceil(end))}
    seconds = range(math.ceil(history.ready_at), int(max((each.start for each in sends), default=0)))
    return {second: acks[second] for second in seconds if second not in skipped}


def check_throughput(history: History, rates: dict[int, int]) -> Iterator[Anomaly]:
    """Find seconds with too few acknowledgements. rates: from `undisturbed_rates`."""
    least = history.run.scenario.guarantees.acks_per_second
    for second, count in rates.items():
        if count < least:
            text = f"second {second} had {count} acknowledgements, fewer than {least}"
            yield Anomaly("throughput", second, text, host_explains=host_delay_s(history, second, second + 1) > 0)


def check_leaders(history: History) -> Iterator[Anomaly]:
    """Find elections, if the scenario allows none."""
    if not history.run.scenario.guarantees.stable_leaders:
        return
    for term in history.of_type(ControllerObserved)[1:]:
        if term.time > history.ready_at:
            yield Anomaly("election", term.time, f"node {term.node} became the controller in term {term.term}", (term,))
    known: dict[int, PartitionObserved] = {}
    for now in history.of_type(PartitionObserved):
        before, known[now.partition] = known.get(now.partition, now), now
        if now.time > history.ready_at and now.epoch != before.epoch:
            text = f"node {before.leader} lost the leadership of partition {now.partition}"
            yield Anomaly("election", now.time, text, (before, now))
