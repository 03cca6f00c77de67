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
    """The test saw a new leader. The node may be the same after an election."""

    time: float
    partition: int | None
    """None stands for the controller."""
    old: int
    new: int
    is_preferred: bool = False
    """A leader that is still in sync has handed over to the preferred replica."""

    def __str__(self) -> str:
        role = "controller" if self.partition is None else f"leader of partition {self.partition}"
        return f"new {role}: node {self.old} → {self.new}{' (the preferred leader)' * self.is_preferred}"


class FailoverPhase(NamedTuple):
    """Something that the cluster or a client waited for."""

    text: str
    start: float
    end: float | None
    """None if it never happened."""
    css: str
    """The style of the phase's bar."""


class Failover(NamedTuple):
    """A fault has changed leaders."""

    fault: FaultInjected
    changes: list[LeaderChange]
    phases: list[FailoverPhase]
    """They are ordered by their ends."""
    gap: Gap | None
    """The longest gap of any producer."""


class FailoverFinder:
    """Attributes each change of a leader to one fault, or to none."""

    def __init__(self, history: History, verdict: Verdict) -> None:
        self._faults = faults = [fault for fault in verdict.faults if not fault.instances]
        self._next_starts = [
            min((later.start for later in faults if later.start > fault.time), default=math.inf) for fault in faults
        ]
        self._in_sync = list(_in_sync_periods(history))
        self._acks = {(op.client, op.partition, op.time) for op in history.of_type(SendOp) if op.status == "ok"}
        self._gaps: dict[FaultInjected | None, list[Gap]] = defaultdict(list)
        for gap in (gap for client in verdict.downtime if client.produces for gap in client.gaps):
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
        own = [fault for fault in begun if change.old in fault.nodes]
        if change.is_preferred:
            return next((fault for fault in own if change.time <= fault.time), None)
        recent = [fault for fault in begun if change.time <= fault.time + AFTERMATH_S]
        return max(own or recent, key=lambda fault: fault.start, default=None)

    def _failover(self, fault: FaultInjected) -> Failover:
        changes = self._changes[fault]
        # A gap that began after the last election is not part of the failover.
        gaps = sorted((gap for gap in self._gaps[fault] if gap.start <= changes[-1].time), key=lambda gap: gap.seconds)
        phases = [FailoverPhase(str(change), fault.start, change.time, "leads") for change in changes]
        for protocol, gap in sorted({_protocol(gap.client): gap for gap in gaps}.items()):
            text = f"first ack {protocol}, after a gap of {gap.seconds:.2f} s on partition {gap.partition}"
            is_acknowledged = (gap.client, gap.partition, gap.end) in self._acks
            phases.append(FailoverPhase(text, gap.start, gap.end if is_acknowledged else None, "waits"))
        text = f"node back ({FAULT_ENDS[fault.kind]})" if fault.kind in FAULT_ENDS else "fault ended"
        phases.append(FailoverPhase(text, fault.start, fault.time, "lasts"))
        # A replica may leave the ISR after the new controller was seen, so an earlier period does not count.
        moved = [change.time for change in changes if change.partition is not None]
        settled = max(fault.time, min(moved, default=fault.time))
        since = next((start for start, end in self._in_sync if end > settled), None)
        if self._in_sync and (since is None or since > fault.start):
            phases.append(FailoverPhase("all in sync", fault.start, since, "up"))
        phases.sort(key=lambda phase: math.inf if phase.end is None else phase.end)
        return Failover(fault, changes, phases, gaps[-1] if gaps else None)


def _leader_changes(history: History) -> Sequence[LeaderChange]:
    terms = history.of_type(ControllerObserved)
    changes = [LeaderChange(new.time, None, old.node, new.node) for old, new in pairwise(terms)]
    leaders: dict[int, int] = {}
    leaderless = set[int]()
    for state in history.of_type(PartitionObserved):
        if state.leader < 0:
            leaderless.add(state.partition)
            continue
        old = leaders.get(state.partition)
        if old is not None and (old != state.leader or state.partition in leaderless):
            is_preferred = old != state.leader and old in state.isr and state.replicas[:1] == (state.leader,)
            changes.append(LeaderChange(state.time, state.partition, old, state.leader, is_preferred))
        leaders[state.partition] = state.leader
        leaderless.discard(state.partition)
    return sorted(changes, key=lambda change: change.time)


def _in_sync_periods(history: History) -> Iterator[tuple[float, float]]:
    """Return the start and end of each period in which every partition had a leader and all its replicas in sync."""
    behind = set[int]()
    since: float | None = None
    for state in history.of_type(PartitionObserved):
        if state.leader >= 0 and set(state.isr) >= set(state.replicas):
            behind.discard(state.partition)
        else:
            behind.add(state.partition)
        if behind and since is not None:
            yield since, state.time
            since = None
        elif not behind and since is None:
            since = state.time
    if since is not None:
        yield since, math.inf


def _protocol(client: str) -> str:
    """Return the protocol of a producer in words, or its name in a history from another tool."""
    kind = re.match(r"producer-\d+-([a-z]+)", client)
    return f"over {PROTOCOLS[kind[1]]}" if kind and kind[1] in PROTOCOLS else f"for {client}"
