"""Finds the changes of the controller and of partition leaders, the faults that have caused them, and their phases."""

import math
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from ottla.chaos.checkers.downtime import AFTERMATH_S, Gap
from ottla.chaos.checkers.verdict import Verdict
from ottla.chaos.history import ControllerObserved, FaultInjected, History, PartitionObserved, SendOp

PROTOCOLS = {"grpc": "gRPC", "publish": "gRPC", "kafka": "Kafka"}
"""By the first word of a producer's kind, which is part of its name."""
FAULT_ENDS = {"kill": "started", "restart": "started", "power-cut": "started", "pause": "resumed"}


class LeaderChange(NamedTuple):
    """The test saw a new leader. partition: None for the controller. The node may be the same after an election.

    is_preferred: a leader that is still in sync has handed over to the preferred replica.
    """

    time: float
    partition: int | None
    old: int
    new: int
    is_preferred: bool = False

    def __str__(self) -> str:
        role = "controller" if self.partition is None else f"leader of partition {self.partition}"
        return f"new {role}: node {self.old} → {self.new}{' (the preferred leader)' * self.is_preferred}"


class FailoverPhase(NamedTuple):
    """Something that the cluster or a client waited for. end: None if it never happened. css: the style of its bar."""

    text: str
    start: float
    end: float | None
    css: str


class Failover(NamedTuple):
    """A fault has changed leaders. phases: ordered by their ends. gap: the longest of any producer."""

    fault: FaultInjected
    changes: list[LeaderChange]
    phases: list[FailoverPhase]
    gap: Gap | None


class FailoverFinder:
    """Attributes each change of a leader to one fault, or to none."""

    def __init__(self, history: History, verdict: Verdict) -> None:
        self._faults = faults = verdict.faults
        self._next_starts = [
            min((each.start for each in faults if each.start > fault.time), default=math.inf) for fault in faults
        ]
        self._in_sync = list(_in_sync_periods(history))
        self._acks = {(op.client, op.partition, op.time) for op in history.of_type(SendOp) if op.status == "ok"}
        self._gaps: dict[FaultInjected | None, list[Gap]] = defaultdict(list)
        for gap in (gap for each in verdict.downtime if each.produces for gap in each.gaps):
            self._gaps[gap.fault].append(gap)
        self._changes: dict[FaultInjected | None, list[LeaderChange]] = defaultdict(list)
        for change in _leader_changes(history):
            if change.time >= history.ready_at:
                self._changes[self._cause(change)].append(change)

    def failovers(self) -> list[Failover]:
        """Return the failovers in the order of their faults."""
        return [self._failover(fault) for fault in self._faults if self._changes[fault]]

    def changes_without_fault(self) -> list[LeaderChange]:
        """Return the changes that no fault explains."""
        return self._changes[None]

    def _cause(self, change: LeaderChange) -> FaultInjected | None:
        """Return the latest fault of the old leader, or else the latest recent fault of any node."""
        windows = zip(self._faults, self._next_starts, strict=True)
        begun = [fault for fault, until in windows if fault.start < change.time <= until]
        own = [each for each in begun if change.old in each.nodes]
        if change.is_preferred:
            return next((each for each in own if change.time <= each.time), None)
        recent = [each for each in begun if change.time <= each.time + AFTERMATH_S]
        return max(own or recent, key=lambda each: each.start, default=None)

    def _failover(self, fault: FaultInjected) -> Failover:
        changes = self._changes[fault]
        # A gap that began after the last election is not part of the failover.
        gaps = sorted((gap for gap in self._gaps[fault] if gap.start <= changes[-1].time), key=lambda gap: gap.seconds)
        phases = [FailoverPhase(str(each), fault.start, each.time, "leads") for each in changes]
        for protocol, gap in sorted({_protocol(gap.client): gap for gap in gaps}.items()):
            text = f"first ack {protocol}, after a gap of {gap.seconds:.2f} s on partition {gap.partition}"
            is_acknowledged = (gap.client, gap.partition, gap.end) in self._acks
            phases.append(FailoverPhase(text, gap.start, gap.end if is_acknowledged else None, "down"))
        text = f"node back ({FAULT_ENDS[fault.kind]})" if fault.kind in FAULT_ENDS else "fault ended"
        phases.append(FailoverPhase(text, fault.start, fault.time, "lasts"))
        # A replica may leave the ISR after the new controller was seen, so an earlier period does not count.
        moved = [each.time for each in changes if each.partition is not None]
        settled = max(fault.time, min(moved, default=fault.time))
        since = next((start for start, end in self._in_sync if end > settled), None)
        if self._in_sync and (since is None or since > fault.start):
            phases.append(FailoverPhase("all in sync", fault.start, since, "up"))
        phases.sort(key=lambda each: math.inf if each.end is None else each.end)
        return Failover(fault, changes, phases, gaps[-1] if gaps else None)


def _leader_changes(history: History) -> Sequence[LeaderChange]:
    terms = history.of_type(ControllerObserved)
    found = [LeaderChange(new.time, None, old.node, new.node) for old, new in pairwise(terms)]
    leaders: dict[int, int] = {}
    leaderless = set[int]()
    for each in history.of_type(PartitionObserved):
        if each.leader < 0:
            leaderless.add(each.partition)
            continue
        old = leaders.get(each.partition)
        if old is not None and (old != each.leader or each.partition in leaderless):
            is_preferred = old != each.leader and old in each.isr and each.replicas[:1] == (each.leader,)
            found.append(LeaderChange(each.time, each.partition, old, each.leader, is_preferred))
        leaders[each.partition] = each.leader
        leaderless.discard(each.partition)
    return sorted(found, key=lambda each: each.time)


def _in_sync_periods(history: History) -> Iterator[tuple[float, float]]:
    """Return the start and end of each period in which every partition had a leader and all its replicas in sync."""
    behind = set[int]()
    since: float | None = None
    for each in history.of_type(PartitionObserved):
        if each.leader >= 0 and set(each.isr) >= set(each.replicas):
            behind.discard(each.partition)
        else:
            behind.add(each.partition)
        if behind and since is not None:
            yield since, each.time
            since = None
        elif not behind and since is None:
            since = each.time
    if since is not None:
        yield since, math.inf


def _protocol(client: str) -> str:
    """Return the protocol of a producer in words, or its name in a history from another tool."""
    kind = re.match(r"producer-\d+-([a-z]+)", client)
    return f"over {PROTOCOLS[kind[1]]}" if kind and kind[1] in PROTOCOLS else f"for {client}"
