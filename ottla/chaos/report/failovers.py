"""Finds the leader changes that faults have caused, and their phases."""

from collections.abc import Iterator
from typing import NamedTuple

from ottla.chaos.checkers.downtime import Gap
from ottla.chaos.checkers.verdict import Verdict
from ottla.chaos.history import FaultInjected, History, PartitionObserved


class Failover(NamedTuple):
    """A partition lost its leader to a fault.

    elected, in_sync: when the metadata first showed a new leader, and all replicas in sync. gaps: the longest of each
    producer.
    """

    fault: FaultInjected
    old_leader: int
    elected: PartitionObserved
    in_sync: PartitionObserved | None
    gaps: list[Gap]


def find_failovers(history: History, verdict: Verdict) -> Iterator[Failover]:
    """Return the failovers in the order of their faults."""
    observed = history.of_type(PartitionObserved)
    for fault in verdict.faults:
        until = min((each.start for each in verdict.faults if each.start > fault.time), default=history.end)
        before = {each.partition: each for each in observed if each.time <= fault.start}
        for partition, old in sorted(before.items()):
            later = [each for each in observed if each.partition == partition and each.epoch > old.epoch]
            elected = next((each for each in later if each.leader >= 0), None)
            if old.leader not in fault.nodes or elected is None or elected.time > until:
                continue
            in_sync = next((each for each in later if each.leader >= 0 and set(each.isr) >= set(old.replicas)), None)
            producers = [each for each in verdict.downtime if each.produces and each.partition == partition]
            caused = ([gap for gap in each.gaps if gap.fault is fault] for each in producers)
            gaps = [max(each, key=lambda gap: gap.seconds) for each in caused if each]
            yield Failover(fault, old.leader, elected, in_sync, gaps)
