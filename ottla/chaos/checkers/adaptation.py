"""Checks that a cluster serves its clients normally again while a fault of one node lasts."""

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from statistics import median

from ottla.chaos.checkers.anomaly import Anomaly
from ottla.chaos.checkers.consumers import first_deliveries
from ottla.chaos.checkers.host import host_delay_s
from ottla.chaos.history import WITHHELD, ClientStarted, FaultInjected, History, ReadOp, SendOp, TransactionOp
from ottla.chaos.scenario import ADAPTATION_S, BASELINE_S

BASELINE_SENDS = 5
FACTOR, SLACK_S = 3, 0.5
"""A latency is normal up to FACTOR times the median before the fault, plus SLACK_S for a change of the leader."""
DELIVERY_SLACK_S = 2.0
"""How much later than its acknowledgement a consumer may receive a record."""
GROUP_DELIVERY_SLACK_S = 12.0
"""The same for a group, which may have to wait for a rebalance, and for a reader, which also calls the sick node."""
TRANSACTION_S = 3.0
"""How long a transaction that is meant to commit may take."""


def check_adaptation(history: History) -> Iterator[Anomaly]:
    """Find the slowest acknowledgement, delivery and transaction of each lasting fault, if they are not normal."""
    groups = {client.group for client in history.of_type(ClientStarted)}
    readers = {call.client for call in history.of_type(ReadOp)}
    deliveries = first_deliveries(history)
    for fault, before, during in _sends_around_faults(history):
        yield from _slow_transactions(history, fault)
        if not before or not during:
            continue
        normal_s = median(send.time - send.start for send in before)
        limit_s = FACTOR * normal_s + SLACK_S
        slowest = max(during, key=_latency_s)
        if _latency_s(slowest) > limit_s:
            text = (
                f"{slowest.start - fault.start:.1f} s after the start of the {fault}, {slowest.client} waited "
                f"{slowest.time - slowest.start:.2f} s for partition {slowest.partition}; a normal wait was "
                f"{normal_s:.3f} s"
            )
            host_explains = _latency_s(slowest) - host_delay_s(history, slowest.start, slowest.time) <= limit_s
            yield Anomaly("no-adaptation", slowest.start, text, (fault, slowest), host_explains)
        for name, times in deliveries.items():
            slack_s = GROUP_DELIVERY_SLACK_S if name in groups | readers else DELIVERY_SLACK_S
            # A partition may still suffer from an earlier fault, whose recovery has its own limit. For example, a
            # member could not leave during an outage, and keeps its partitions until its session expires.
            caught_up_at = defaultdict[int, float](float)
            for send in history.of_type(SendOp):
                delivered_at = times.get(send.value, history.end)
                if send.status == "ok" and send.time + DELIVERY_SLACK_S < fault.start < delivered_at:
                    caught_up_at[send.partition] = max(caught_up_at[send.partition], delivered_at)
            judged = [send for send in during if send.status == "ok" and send.time >= caught_up_at[send.partition]]
            waits = [(times.get(send.value, history.end) - send.time, send) for send in judged]
            waited_s, send = max(waits, key=lambda wait: wait[0], default=(0.0, slowest))
            if waited_s > slack_s:
                text = (
                    f"{send.time - fault.start:.1f} s after the start of the {fault}, {name} waited {waited_s:.2f} s "
                    f"for a record of partition {send.partition}"
                )
                host_explains = waited_s - host_delay_s(history, send.time, send.time + waited_s) <= slack_s
                yield Anomaly("no-adaptation", send.time, text, (fault, send), host_explains)


def _slow_transactions(history: History, fault: FaultInjected) -> Iterator[Anomaly]:
    """Yield an anomaly for each processor that tries to commit for too long. Its own faults and pauses do not count."""
    tried_s: dict[str, float] = {}
    reported: set[str] = set()
    for transaction in history.of_type(TransactionOp):
        client = transaction.client
        start, end = max(transaction.start, fault.start + ADAPTATION_S), min(transaction.time, fault.time - 1)
        if transaction.ending != "commit" or transaction.error.endswith(WITHHELD) or end < start or client in reported:
            continue
        waited_s = tried_s.pop(client, 0.0) + end - start
        if transaction.status != "ok":
            tried_s[client] = waited_s
        if waited_s > TRANSACTION_S:
            reported.add(client)
            text = (
                f"{start - fault.start:.1f} s after the start of the {fault}, {client} could not commit a transaction "
                f"for {waited_s:.2f} s"
            )
            host_explains = waited_s - host_delay_s(history, end - waited_s, end) <= TRANSACTION_S
            yield Anomaly("no-adaptation", start, text, (fault, transaction), host_explains)


def doubts_about_adaptation(history: History) -> Iterator[str]:
    """Return a sentence for each lasting fault that could not be judged."""
    for fault, before, during in _sends_around_faults(history):
        if not before or not during:
            yield f"No record was sent {'during' if before else 'before'} the {fault}: raise `rate`."


def _sends_around_faults(history: History) -> Iterator[tuple[FaultInjected, Sequence[SendOp], Sequence[SendOp]]]:
    """Yield each lasting fault, the sends just before it, and those that must be served normally during it."""
    sends = history.of_type(SendOp)
    for fault in history.faults:
        if fault.lasting:
            earlier = [send for send in sends if send.time <= fault.start]
            # At a low rate, the last seconds may have no complete send.
            before = [send for send in earlier if fault.start - BASELINE_S <= send.start] or earlier[-BASELINE_SENDS:]
            # The end of a fault may disturb the last sends, for example when leaders move back.
            during = [send for send in sends if fault.start + ADAPTATION_S <= send.start <= fault.time - 1]
            yield fault, before, during


def _latency_s(send: SendOp) -> float:
    return send.time - send.start if send.status == "ok" else math.inf
