"""Measures downtime for each client and partition, because a total would hide one partition that receives nothing."""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import NamedTuple

import msgspec

from ottla.chaos.checkers.anomaly import Anomaly
from ottla.chaos.checkers.consumers import first_deliveries
from ottla.chaos.checkers.host import host_delay_s
from ottla.chaos.history import (
    AssignOp,
    ClientStarted,
    FaultInjected,
    FinalRead,
    History,
    HistoryEvent,
    SendOp,
    ShareFetchOp,
)

GAP_MIN_S = 0.02
"""Shorter waits are not kept."""
DOWNTIME_MIN_S = 0.25
"""Shorter gaps count as latency, and do not reduce the availability."""
AFTERMATH_S = 10.0
"""A gap that begins so soon after a fault is attributed to it."""
SILENT_FAULTS = ("pause", "stalls", "late-responses")
"""These leave a client's connection open, so that only its timeout ends a call."""
SHARE_GROUP = "share-group"
"""The name of the share group as a reader. It waits for the first delivery of each record."""


class Gap(msgspec.Struct, frozen=True):
    """A time in which a client waited for a partition and nothing succeeded."""

    client: str
    partition: int
    start: float
    end: float
    fault: FaultInjected | None
    """The likely cause."""

    @property
    def seconds(self) -> float:
        """The length of the gap."""
        return self.end - self.start

    def __str__(self) -> str:
        return f"{self.seconds:.2f} s for {self.client} on partition {self.partition}, {self.occasion}"

    @property
    def occasion(self) -> str:
        """When the gap began, for the end of a sentence."""
        return f"after {self.fault}" if self.fault else f"starting at {self.start:.1f} s, when no fault was active"


class ClientDowntime(msgspec.Struct, frozen=True):
    """How well a partition served a producer or a reader."""

    client: str
    partition: int
    produces: bool
    records: int
    availability: float
    """The share of the time without downtime, from 0 to 1."""
    gaps: tuple[Gap, ...]


class Wait(NamedTuple):
    """The time that a client has waited for one record."""

    end: float
    start: float
    succeeded: bool


def measure_downtime(history: History) -> list[ClientDowntime]:
    """Return the gaps of all clients. A producer waits from a send to its ack, a reader until it has the record."""
    sends = history.of_type(SendOp)
    faults = history.faults
    finals = history.of_type(FinalRead)
    waits: dict[tuple[bool, str, int], list[Wait]] = defaultdict(list)

    def add_wait(send: SendOp, client: str, end: float, *, reads: bool, succeeded: bool) -> None:
        # The clients' start is not downtime. But one that works through its backlog from that time is being served.
        if end >= history.ready_at:
            waits[reads, client, send.partition].append(Wait(end, max(send.start, history.ready_at), succeeded))

    for send in sends:
        add_wait(send, send.client, send.time, reads=False, succeeded=send.status == "ok")
    for reader, times in first_deliveries(history).items():
        for send in sends:
            # No reader waits for a record that is lost.
            is_due = send.status == "ok" and (not finals or send.value in history.final_values)
            end = times.get(send.value, history.end if is_due else send.time)
            add_wait(send, reader, end, reads=True, succeeded=send.value in times)
    share_times = {
        record.value: fetch.time for fetch in reversed(history.of_type(ShareFetchOp)) for record in fetch.records
    }
    for send in sends:
        if send.value in share_times:
            add_wait(send, SHARE_GROUP, share_times[send.value], reads=True, succeeded=True)
    downtimes = []
    for (reads, client, partition), client_waits in sorted(waits.items()):
        client_waits.sort()
        all_gaps = find_gaps(client, partition, client_waits, faults)
        gaps = tuple(gap for gap in all_gaps if not _is_first_rebalance(gap, history))
        end = min(client_waits[-1].end, history.outage_at)
        down_s = sum(gap.seconds for gap in gaps if gap.seconds >= DOWNTIME_MIN_S and gap.end <= end)
        availability = 1 - down_s / (end - min(wait.start for wait in client_waits)) if down_s else 1.0
        records = sum(wait.succeeded for wait in client_waits)
        downtimes.append(ClientDowntime(client, partition, not reads, records, max(0.0, availability), gaps))
    return downtimes


def _is_first_rebalance(gap: Gap, history: History) -> bool:
    """Return whether a group's gap belongs to the warm-up: it began before the first fault, and the partition was on
    its way to a member that had none before. With KIP-848, a member learns of it only with its next heartbeat.
    """
    if gap.fault is not None or gap.start > min((fault.start for fault in history.faults), default=history.end):
        return False
    firsts = {assign.client: assign for assign in reversed(history.of_type(AssignOp)) if assign.partitions}
    return any(
        history.client(assign.client).group == gap.client
        and gap.partition in assign.partitions
        and gap.start <= assign.time <= gap.end
        for assign in firsts.values()
    )


def find_gaps(client: str, partition: int, waits: Sequence[Wait], faults: Sequence[FaultInjected]) -> Iterator[Gap]:
    """Yield the times in which a client waited and nothing succeeded. The waits must be ordered by their ends."""
    earliest_starts = list(accumulate((wait.start for wait in reversed(waits)), min))[::-1]
    since = earliest_starts[0]
    for index, wait in enumerate(waits, 1):
        is_last = index == len(waits)
        if (wait.succeeded or is_last) and wait.end - since >= GAP_MIN_S:
            yield Gap(client, partition, since, wait.end, _cause(faults, since, wait.end))
        if wait.succeeded and not is_last:
            since = max(wait.end, earliest_starts[index])


def _cause(faults: Sequence[FaultInjected], start: float, end: float) -> FaultInjected | None:
    """Return the newest fault that was active when a gap began, or else the one that had ended last."""
    # A wait may have begun shortly before the fault that prolongs it.
    begun = [fault for fault in faults if fault.start < min(end, start + DOWNTIME_MIN_S)]
    recent = [fault for fault in begun if start <= fault.time + AFTERMATH_S]
    return max(recent, key=lambda fault: (min(fault.time, start), fault.start), default=None)


def own_timeout_note(history: History, gap: Gap) -> str:
    """Return a sentence if a gap is mostly the client's wait for a silent node, otherwise "".

    Its length alone could also be that of a slow failover, so the partition must have served another client earlier.
    """
    clients = [client for client in history.of_type(ClientStarted) if gap.client in (client.client, client.group)]
    timeout_s = max((client.timeout_s for client in clients), default=0)
    # The call that timed out may have begun shortly before the gap.
    timed_out = gap.start + timeout_s - DOWNTIME_MIN_S
    if gap.fault is None or gap.fault.kind not in SILENT_FAULTS:
        return ""
    if min(gap.end, gap.fault.time) < timed_out or gap.seconds >= 2 * timeout_s:
        return ""
    since = max(gap.start, gap.fault.start)
    for send in history.of_type(SendOp):
        is_served = send.status == "ok" and send.partition == gap.partition and send.client != gap.client
        if is_served and since + DOWNTIME_MIN_S <= send.time < timed_out:
            return (
                f"Most of that is the client's own timeout: it waits {timeout_s:g} s for a node that is silent, and "
                f"the partition served {send.client} again after {send.time - gap.start:.2f} s."
            )
    return ""


def check_downtime(history: History, downtimes: Sequence[ClientDowntime]) -> Iterator[Anomaly]:
    """Compare the gaps, and the waits for acknowledgements, with the guarantees of the scenario."""
    limits = history.run.scenario.guarantees
    if limits.downtime_seconds is not None:
        yield from _check_acknowledgements(history, downtimes, limits.downtime_seconds)
    for downtime in downtimes:
        for gap in downtime.gaps:
            exceeded, counted_s = [], min(gap.end, history.outage_at) - gap.start
            if gap.seconds > limits.recovery_seconds:
                recovery_s = _longest_without_fault(gap, history.faults)
                exceeded.append(("slow-recovery", "recovery_seconds", recovery_s, limits.recovery_seconds))
            if downtime.produces and limits.downtime_seconds is not None:
                exceeded.append(("downtime", "downtime_seconds", counted_s, limits.downtime_seconds))
            if not downtime.produces and limits.read_downtime_seconds is not None:
                exceeded.append(("downtime", "read_downtime_seconds", counted_s, limits.read_downtime_seconds))
            for name, key, seconds, limit in exceeded:
                if seconds > limit:
                    text = f"{gap.client} waited {gap.seconds:.2f} s for partition {gap.partition}, {gap.occasion}"
                    text += f"; the limit is {limit:g} s ({key})"
                    host_explains = seconds - host_delay_s(history, gap.start, gap.end) <= limit
                    in_warm_up = history.warm_up_explains(gap.start, gap.end, limit)
                    yield Anomaly(name, gap.start, text, _proof(history, gap), host_explains, in_warm_up=in_warm_up)
        if downtime.availability < limits.availability:
            yield _low_availability(history, downtime, limits.availability)


def _low_availability(history: History, downtime: ClientDowntime, limit: float) -> Anomaly:
    text = (
        f"partition {downtime.partition} was available to {downtime.client} for {downtime.availability:.2%} "
        f"of the time, less than {limit:.2%}"
    )
    down = [gap for gap in downtime.gaps if gap.seconds >= DOWNTIME_MIN_S and gap.end <= history.outage_at]

    def is_met_without(excused_s: float) -> bool:
        return (1 - downtime.availability) * (1 - excused_s / sum(gap.seconds for gap in down)) <= 1 - limit

    host_explains = is_met_without(sum(host_delay_s(history, gap.start, gap.end) for gap in down))
    in_warm_up = is_met_without(sum(max(0, min(gap.end, history.warm_up_end) - gap.start) for gap in down))
    worst = max(down, key=lambda gap: gap.seconds)
    return Anomaly("availability", worst.start, text, _proof(history, worst), host_explains, in_warm_up=in_warm_up)


def _check_acknowledgements(history: History, downtimes: Sequence[ClientDowntime], limit_s: float) -> Iterator[Anomaly]:
    """Find records that waited too long while others were acknowledged, so that no gap exceeds the limit."""
    reported = [gap for downtime in downtimes for gap in downtime.gaps if gap.seconds > limit_s]
    late: dict[tuple[str, int, FaultInjected | None], list[Anomaly]] = defaultdict(list)
    for send in sorted(history.of_type(SendOp), key=lambda send: max(send.start, history.ready_at) - send.time):
        start = max(send.start, history.ready_at)
        if send.time - start <= limit_s:
            break
        own = (gap for gap in reported if (gap.client, gap.partition) == (send.client, send.partition))
        if start + limit_s < history.outage_at and not any(gap.start < send.time and start < gap.end for gap in own):
            wait = Gap(send.client, send.partition, start, send.time, _cause(history.faults, start, send.time))
            text = f"{wait.client} waited {wait.seconds:.2f} s for an acknowledgement from partition {wait.partition}"
            text += f", {wait.occasion}; the limit is {limit_s:g} s (downtime_seconds)"
            host_explains = wait.seconds - host_delay_s(history, start, send.time) <= limit_s
            proof = (wait.fault, send) if wait.fault else (send,)
            in_warm_up = history.warm_up_explains(start, send.time, limit_s)
            anomaly = Anomaly("downtime", start, text, proof, host_explains, in_warm_up=in_warm_up)
            late[send.client, send.partition, wait.fault].append(anomaly)
    for anomalies in late.values():
        # The longest wait that has no excuse stands for the others.
        yield max(anomalies, key=lambda anomaly: anomaly.is_proof)


def _proof(history: History, gap: Gap) -> tuple[HistoryEvent, ...]:
    """Return the fault of a gap, and the send that its producer waited longest for."""
    sends = history.of_type(SendOp)
    during = sends[bisect_left(sends, gap.start, key=_end_of) : bisect_right(sends, gap.end, key=_end_of)]
    client_sends = (send for send in during if (send.client, send.partition) == (gap.client, gap.partition))
    slowest = max(client_sends, key=lambda send: send.time - send.start, default=None)
    return tuple(event for event in (gap.fault, slowest) if event is not None)


def _end_of(send: SendOp) -> float:
    return send.time


def _longest_without_fault(gap: Gap, faults: Sequence[FaultInjected]) -> float:
    longest, since = 0.0, gap.start
    for fault in faults:
        if fault.start < gap.end:
            longest, since = max(longest, fault.start - since), max(since, fault.time)
    return max(longest, gap.end - since)
