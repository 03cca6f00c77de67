"""Assembles failovers from the events of all nodes. Pure.

Every time in a failover was measured by a node. A step that no node has reported is None.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from math import inf
from typing import Literal

from msgspec import Struct

from ottla.cluster.console.events.cluster_event import ClusterEvent, EventKind
from ottla.kraft.metadata.topic_names import is_internal

CAUSES_MS = 30_000
"""Events this long before a broker was fenced may belong to its failover. Time without a controller does not count,
because nobody is fenced then.
"""
BUSY_MS = 1000
"""A partition is busy if it had an append this shortly before the failover began."""
CLOCK_SLACK_MS = 50
"""Allows for the difference between the clocks of two nodes when events are matched."""

STEP_KINDS: tuple[EventKind, ...] = ("leader_change", "takeover", "first_append", "first_ack")
"""Without all events of these kinds, a failover would look smaller or shorter than it was."""

FailoverTrigger = Literal["connection_lost", "silence", "shutdown", "unknown"]


class PartitionFailover(Struct, frozen=True):
    """The steps of one partition on its new leader. first_ack_ms: when its first new record was committed.

    is_busy: it received records until the failover began. record_wait_ms: for a busy partition, the time from its
    election to its first append.
    """

    topic: str
    partition: int
    leader: int
    elected_ms: int
    first_append_ms: int | None
    first_ack_ms: int | None
    is_busy: bool
    record_wait_ms: int | None


class FailoverElection(Struct, frozen=True):
    """The election of the quorum's leader that a failover had to wait for."""

    began_ms: int | None
    elected_ms: int
    leader: int
    term: int


class FailoverTimeline(Struct, frozen=True, kw_only=True):
    """A broker has stopped serving, and others have taken over its partitions.

    began_ms: the connection broke, the broker was last heard, or it began its shutdown; for the trigger `unknown`, it
    was fenced. fencing_ms: the controller decided to fence it, because of `cause`. elected_ms: the last partition got
    its leader. first_append_ms, first_ack_ms: each new leader of busy partitions has appended, or committed, a record
    of one of them. new_leaders_after_ms: from began_ms to elected_ms. record_wait_ms: from there to first_append_ms; a
    node cannot tell whether producers were blocked or had nothing to send. moved, leaderless: partitions that got
    another leader, or none. isr_shrinks: ISRs that the broker left. errors: batches that nodes refused meanwhile, by
    error code. back_ms: it was unfenced. is_back: it was, even if no node reports when. back_after_ms: from began_ms to
    back_ms. partitions: those that were measured; the users' topics first, and of those the busy ones.

    For the trigger `unknown`, no node has seen the beginning. The times since then and the election are unknown, too.
    """

    id: str
    broker: int
    trigger: FailoverTrigger
    cause: str
    lab_fault: str
    began_ms: int
    election: FailoverElection | None
    fencing_ms: int | None
    fenced_ms: int | None
    elected_ms: int | None
    first_append_ms: int | None
    first_ack_ms: int | None
    new_leaders_after_ms: int | None
    record_wait_ms: int | None
    moved: int
    leaderless: int
    isr_shrinks: int
    errors: dict[str, int]
    back_ms: int | None
    is_back: bool
    back_after_ms: int | None
    partitions: list[PartitionFailover]


class _Outage:
    """The events of one broker, from the entry that fenced it or began its shutdown until it was unfenced."""

    def __init__(self, first: ClusterEvent, since_ms: float) -> None:
        """Begin an outage. Events before `since_ms` cannot be its cause."""
        self.first = first
        self.since_ms = since_ms
        self.fenced_ms = first.time_ms if first.kind == "fenced" else None
        self.back_ms: int | None = None
        self.until_ms = inf
        self.changes: list[ClusterEvent] = []

    def before(self, events: Iterable[ClusterEvent]) -> list[ClusterEvent]:
        """Return those of the events that may have led to the outage."""
        return [event for event in events if self.since_ms <= event.time_ms <= self.first.time_ms + CLOCK_SLACK_MS]

    def during(self, events: Iterable[ClusterEvent]) -> list[ClusterEvent]:
        """Return those of the events between the beginning of the outage and the broker's next one."""
        return [event for event in events if self.first.time_ms - CLOCK_SLACK_MS <= event.time_ms < self.until_ms]


class FailoverAssembler:
    """Finds the failovers in a list of events."""

    def __init__(
        self, events: Sequence[ClusterEvent], complete_after_ms: int = 0, serving_at: Mapping[int, int] = {}
    ) -> None:
        """Index events, which must be sorted by time and have no duplicates.

        Failovers up to `complete_after_ms` are left out, because some of their steps were dropped. `serving_at` has,
        for each broker that serves, the offset of the metadata that says so.
        """
        self._serving_at = serving_at
        self._complete_after_ms = complete_after_ms
        self._events = events
        self._by_broker: defaultdict[tuple[EventKind, int], list[ClusterEvent]] = defaultdict(list)
        for event in events:
            self._by_broker[event.kind, event.broker].append(event)
        self._roles = [event for event in events if event.kind == "quorum_role"]
        self._vacancies = _vacancies(self._roles)

    def latest_failovers(self, limit: int) -> list[FailoverTimeline]:
        """Return the latest failovers, newest first."""
        return [self._describe_outage(outage) for outage in self._outages()[::-1][:limit]]

    def failover_by_id(self, failover_id: str) -> FailoverTimeline | None:
        """Return one failover, if its events are still known."""
        return next(
            (self._describe_outage(outage) for outage in self._outages() if _id_of(outage) == failover_id), None
        )

    def _outages(self) -> list[_Outage]:
        outages: list[_Outage] = []
        latest: dict[int, _Outage] = {}
        in_log = (event for event in self._events if event.offset >= 0)
        for event in sorted(in_log, key=lambda event: (event.offset, event.kind not in ("fenced", "shutdown"))):
            last = latest.get(event.broker)
            ongoing = last if last and last.back_ms is None else None
            if ongoing and event.kind == "fenced" and ongoing.fenced_ms is None:
                ongoing.fenced_ms = event.time_ms
            elif event.kind == "fenced" or (event.kind == "shutdown" and not (ongoing and ongoing.fenced_ms is None)):
                if last:
                    last.until_ms = event.time_ms - CLOCK_SLACK_MS
                previous_ms = (last.back_ms or last.first.time_ms) if last else -inf
                latest[event.broker] = _Outage(event, max(previous_ms, self._causes_since_ms(event)))
                outages.append(latest[event.broker])
            elif ongoing and event.kind == "unfenced":
                ongoing.back_ms = event.time_ms
            elif ongoing:
                ongoing.changes.append(event)
        return [outage for outage in outages if outage.first.time_ms > self._complete_after_ms]

    def _causes_since_ms(self, first: ClusterEvent) -> int:
        since_ms = first.time_ms - CAUSES_MS
        for began_ms, ended_ms in reversed(self._vacancies):
            if began_ms <= first.time_ms and ended_ms >= since_ms:
                since_ms -= min(ended_ms, first.time_ms) - began_ms
        return since_ms

    def _describe_outage(self, outage: _Outage) -> FailoverTimeline:
        broker = outage.first.broker
        trigger, began_ms = self._beginning(outage)
        fencings = outage.before(self._by_broker["fencing", broker])
        faults = outage.before(self._by_broker["lab_fault", broker])
        moves = [event for event in outage.changes if event.kind == "leader_change"]
        elected_ms = max((move.time_ms for move in moves if move.count > move.leaderless), default=None)
        partitions = self._partitions(outage, began_ms)
        busy = [partition for partition in partitions if partition.is_busy and partition.first_ack_ms]
        first_append_ms = _when_all_leaders((partition.leader, partition.first_append_ms) for partition in busy)
        last_ack_ms = max(outage.first.time_ms, elected_ms or 0, *(partition.first_ack_ms or 0 for partition in busy))
        seen_ms = None if trigger == "unknown" else began_ms
        serves_again = outage.until_ms < inf or self._serving_at.get(broker, -1) > outage.first.offset
        return FailoverTimeline(
            id=_id_of(outage),
            broker=broker,
            trigger=trigger,
            cause=fencings[-1].cause if fencings else "",
            lab_fault=next((fault.cause for fault in reversed(faults) if fault.until_ms >= began_ms), ""),
            began_ms=began_ms,
            election=None if seen_ms is None else self._election(outage, began_ms),
            fencing_ms=fencings[-1].time_ms if fencings else None,
            fenced_ms=outage.fenced_ms,
            elected_ms=elected_ms,
            first_append_ms=first_append_ms,
            first_ack_ms=_when_all_leaders((partition.leader, partition.first_ack_ms) for partition in busy),
            new_leaders_after_ms=_time_between(seen_ms, elected_ms),
            record_wait_ms=_time_between(elected_ms, first_append_ms),
            moved=sum(move.count - move.leaderless for move in moves),
            leaderless=sum(move.leaderless for move in moves),
            isr_shrinks=sum(change.count for change in outage.changes if change.kind == "isr_shrink"),
            errors=self._errors(began_ms, last_ack_ms),
            back_ms=outage.back_ms,
            is_back=outage.back_ms is not None or serves_again,
            back_after_ms=_time_between(seen_ms, outage.back_ms),
            partitions=partitions,
        )

    def _beginning(self, outage: _Outage) -> tuple[FailoverTrigger, int]:
        first = outage.first
        if first.kind == "shutdown":
            return "shutdown", first.time_ms
        if lost := outage.before(self._by_broker["connection_lost", first.broker]):
            return "connection_lost", min(lost[0].time_ms, first.time_ms)
        if silences := outage.before(self._by_broker["silence", first.broker]):
            # The broker may have replicated a record after its last heartbeat.
            takeovers = outage.during(self._by_broker["takeover", first.broker])
            appends = (partition.last_append_ms for event in takeovers for partition in event.partitions)
            return "silence", min(max(silences[-1].time_ms, *appends, 0), first.time_ms)
        return "unknown", first.time_ms

    def _election(self, outage: _Outage, began_ms: int) -> FailoverElection | None:
        roles = [event for event in outage.before(self._roles) if event.time_ms >= began_ms - CLOCK_SLACK_MS]
        campaigns = [event for event in roles if event.role.endswith("candidate") and event.node != outage.first.broker]
        results = [event for event in roles if event.broker >= 0 and event.term == outage.first.term]
        won = next((event for event in results if event.role == "leader"), None)
        if won is None:
            # The winner's events may have ended with its process.
            beaten = {event.node for event in campaigns if event.term < outage.first.term}
            won = next((event for event in results if event.node in beaten), None)
        if won is None:
            return None
        return FailoverElection(campaigns[0].time_ms if campaigns else None, won.time_ms, won.broker, won.term)

    def _partitions(self, outage: _Outage, began_ms: int) -> list[PartitionFailover]:
        broker = outage.first.broker
        appends, acks = (
            {event.partitions[0]: event.time_ms for event in outage.during(self._by_broker[kind, broker])}
            for kind in ("first_append", "first_ack")
        )
        ranked = []
        for event in outage.during(self._by_broker["takeover", broker]):
            for partition in event.partitions:
                is_busy = partition.last_append_ms >= began_ms - BUSY_MS
                steps = PartitionFailover(
                    topic=partition.topic,
                    partition=partition.partition,
                    leader=partition.leader,
                    elected_ms=event.time_ms,
                    first_append_ms=appends.get(partition),
                    first_ack_ms=acks.get(partition),
                    is_busy=is_busy,
                    record_wait_ms=_time_between(event.time_ms, appends.get(partition)) if is_busy else None,
                )
                ranked.append(
                    ((is_internal(partition.topic), not is_busy, partition.topic, partition.partition), steps)
                )
        return [steps for _, steps in sorted(ranked, key=lambda entry: entry[0])]

    def _errors(self, began_ms: int, ended_ms: int) -> dict[str, int]:
        counts = Counter[str]()
        for event in self._by_broker["produce_errors", -1]:
            if began_ms - CLOCK_SLACK_MS <= event.time_ms <= ended_ms + CLOCK_SLACK_MS:
                counts[event.cause] += event.count
        return dict(counts)


def _vacancies(roles: Iterable[ClusterEvent]) -> list[tuple[int, int]]:
    """Return the beginning and the end of each time between the loss of a leader and the next one, oldest first."""
    vacancies = []
    term = 0
    leaderless_since: dict[int, int] = {}
    for event in roles:
        if event.broker < 0:
            leaderless_since.setdefault(event.node, event.time_ms)
        elif event.term > term:
            if leaderless_since:
                vacancies.append((min(leaderless_since.values()), event.time_ms))
            term = event.term
            leaderless_since.clear()
        else:
            leaderless_since.pop(event.node, None)
    return vacancies


def _when_all_leaders(times: Iterable[tuple[int, int | None]]) -> int | None:
    """Return when the last leader has done a step for its first partition.

    The leader's other partitions may wait for their producers' next records, which is not part of the failover.

    Args:
        times: A leader and a time per partition.
    """
    first: dict[int, int] = {}
    for leader, time_ms in times:
        if time_ms is not None:
            first[leader] = min(time_ms, first.get(leader, time_ms))
    return max(first.values(), default=None)


def _time_between(start_ms: int | None, end_ms: int | None) -> int | None:
    """Return the time between two steps, if both were measured. Steps on different nodes may overlap."""
    return None if start_ms is None or end_ms is None else max(end_ms - start_ms, 0)


def _id_of(outage: _Outage) -> str:
    return f"{outage.first.broker}-{outage.first.offset}"
