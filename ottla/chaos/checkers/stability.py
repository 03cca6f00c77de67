"""Checks that a cluster keeps its throughput outside failovers, and its leaders during faults that it can tolerate."""

import math
from collections import Counter
from collections.abc import Iterator, Sequence

from ottla.chaos.checkers.anomaly import Anomaly
from ottla.chaos.checkers.downtime import DOWNTIME_MIN_S, ClientDowntime
from ottla.chaos.checkers.host import host_delay_s
from ottla.chaos.history import ControllerObserved, History, PartitionObserved, SendOp
from ottla.common.wording import counted


def undisturbed_rates(history: History, downtimes: Sequence[ClientDowntime]) -> dict[int, int]:
    """Return the acknowledgements in each whole second outside failovers.

    A failover is the first second of a fault, and any downtime that began during a fault.
    """
    sends = history.of_type(SendOp)
    acks = Counter(int(send.time) for send in sends if send.status == "ok")
    disturbed = [(fault.start, min(fault.time, fault.start + 1)) for fault in history.faults]
    gaps = (gap for client in downtimes if client.produces for gap in client.gaps if gap.seconds >= DOWNTIME_MIN_S)
    disturbed += [(gap.start, gap.end) for gap in gaps if gap.fault and gap.start <= gap.fault.time]
    skipped = {second for start, end in disturbed for second in range(int(start), math.ceil(end))}
    seconds = range(math.ceil(history.ready_at), int(max((send.start for send in sends), default=0)))
    return {second: acks[second] for second in seconds if second not in skipped and second < history.outage_at}


def check_throughput(history: History, rates: dict[int, int]) -> Iterator[Anomaly]:
    """Find the seconds of `undisturbed_rates` that have too few acknowledgements."""
    minimum = history.run.scenario.guarantees.acks_per_second
    for second, count in rates.items():
        if count < minimum:
            text = f"second {second} had {counted(count, 'acknowledgement')}, fewer than {minimum}"
            by_host = host_delay_s(history, second, second + 1) > 0
            yield Anomaly("throughput", second, text, host_explains=by_host, in_warm_up=second < history.warm_up_end)


def check_leaders(history: History) -> Iterator[Anomaly]:
    """Find elections, if the scenario allows none."""
    if not history.run.scenario.guarantees.stable_leaders:
        return
    for term in history.of_type(ControllerObserved)[1:]:
        if history.ready_at < term.time < history.outage_at:
            yield Anomaly("election", term.time, f"node {term.node} became the controller in term {term.term}", (term,))
    known: dict[int, PartitionObserved] = {}
    for state in history.of_type(PartitionObserved):
        before, known[state.partition] = known.get(state.partition, state), state
        if history.ready_at < state.time < history.outage_at and state.epoch != before.epoch:
            text = f"node {before.leader} lost the leadership of partition {state.partition}"
            yield Anomaly("election", state.time, text, (before, state))
