"""Decides which brokers and links are degraded, from the measurements in heartbeats. Pure.

A broker is slow if it exceeds an absolute limit, takes several times as long as its peers, and has done so for some
seconds. So nothing is slow when all are, after a pause of the host, or because it has more to write than the peers.

Probes miss faults that depend on the work, such as a link that drops only large messages. So the outcome counts, too:
if commits wait for seconds, the fault is in the links to the late followers, unless they wait for their own disks, or
in the disk of a leader that alone is late.

A degradation ends when the fault has been absent for a waiting time, which doubles with each relapse.

Every broker measures the same work, a ping each second and a sync of one byte, so an idle one can show that it has
recovered. Syncs are timed only after some broker has seen a slow one, and while one is degraded. If the leader and its
followers are all late, the cause is overload, and nothing moves. Followers that all make little progress look like a
leader with slow links, so that leader is replaced once. If its successor does no better, the old links stay slow
(`SUSPECT_WAITS`), and no replica qualifies as the next successor.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from msgspec import Struct

from ottla.kraft.metadata.degradation import DELAYS_COMMITS, Degradation, Health, Measurements, Reason
from ottla.kraft.metadata.requests import BrokerHeartbeat

SLOW_SYNC_MS = 200
SLOW_ROUND_TRIP_MS = 400
"""Longer than a round trip between continents."""
BROKEN_ROUND_TRIP_MS = 2000
SLOW_RATIO = 5
LASTING_MS = {
    Reason.NO_FILE_DESCRIPTORS: 1500,
    Reason.BROKEN_LINK: 1500,
    Reason.SLOW_DISK: 3000,
    Reason.SLOW_RESPONSES: 3000,
}
"""How long a probe must find a fault without interruption."""
LATE_MS = 3000
"""For how much of the last seconds a broker that holds up commits must have been late."""
LATE_SYNC_MS = 500
"""A follower whose syncs take this long is late behind any link: a record may wait for two of them."""
SLOWNESS = frozenset([Reason.SLOW_DISK, Reason.SLOW_RESPONSES, Reason.SLOW_LINK])
STEP_MAX_MS = 600
"""The time between two judgements counts at most this much, because the whole host may have been paused."""
ABSENT_MS = 2000
"""A fault that was not seen for this long is gone, and its degradation only waits."""
FIRST_WAIT_MS, MAX_WAIT_MS = 10_000, 320_000
RELAPSE_MS = 600_000
"""A fault that returns within this time after the end of its degradation is a relapse."""
SUSPECT_WAITS = 6
"""A slow link carries no records after its leader was replaced. It stays slow for up to this many waiting times while
one of its ends is late for another leader. Otherwise, an overload of all brokers would rotate the leaders.
"""

Brokers = Mapping[int, Measurements]


class _Report(NamedTuple):
    heartbeat: BrokerHeartbeat
    received_ms: int


class _Verdict(Struct):
    """A present or recent degradation. It ends no earlier than `wait_ms` after the fault was last seen."""

    seen_ms: int
    wait_ms: int
    measured_ms: int
    """When the fault itself was last confirmed, and not only suspected."""
    has_ended: bool = False


class HealthJudge:
    """Soft state of the controller. Times are monotonic milliseconds.

    A heartbeat's measurements count for `fresh_ms`. A broker without heartbeats is left to its lease.
    """

    def __init__(self, fresh_ms: int) -> None:
        self._fresh_ms = fresh_ms
        self._reports: dict[int, _Report] = {}
        self._lasted_ms: dict[Degradation, int] = {}
        """For how long each present fault has lasted. It is negative while a slow sync has another explanation."""
        self._verdicts: dict[Degradation, _Verdict] = {}
        self._full: set[int] = set()
        self._judged_ms = 0
        self.compares_syncs = False
        """Whether the next judgement needs the `sync_ms` of all brokers."""

    def take_over(self, health: Health, now_ms: int) -> None:
        """Continue with the degradations that the previous controller has announced."""
        self._reports.clear()
        self._lasted_ms.clear()
        self._full.clear()
        for verdict in self._verdicts.values():
            verdict.has_ended = True
        for fault in health.degradations:
            if fault.reason is Reason.DISK_FULL:
                self._full.add(fault.node_id)
            else:
                seen_ms = now_ms - ABSENT_MS if fault in health.waiting else now_ms
                wait_ms = self._verdicts[fault].wait_ms if fault in self._verdicts else FIRST_WAIT_MS
                self._verdicts[fault] = _Verdict(seen_ms, wait_ms, seen_ms)

    def record(self, heartbeat: BrokerHeartbeat, now_ms: int) -> None:
        """Note a broker's measurements. A restart ends its degradations, because it may have been repaired."""
        node_id = heartbeat.node_id
        previous = self._reports.get(node_id)
        if previous is not None and previous.heartbeat.broker_epoch != heartbeat.broker_epoch:
            self._verdicts = {fault: old for fault, old in self._verdicts.items() if node_id not in fault.nodes}
        self._reports[node_id] = _Report(heartbeat, now_ms)
        (self._full.add if heartbeat.full else self._full.discard)(node_id)

    def degradations(self, live: Collection[int]) -> tuple[Degradation, ...]:
        """Return the degradations, by broker. Of brokers that are not `live` (unfenced), only a full disk is known."""
        faults = [
            fault
            for fault, verdict in self._verdicts.items()
            if not verdict.has_ended and all(node_id in live for node_id in fault.nodes)
        ]
        faults += [Degradation(node_id, Reason.DISK_FULL) for node_id in self._full]
        return tuple(sorted(faults, key=lambda fault: (fault.nodes, fault.reason.value)))

    def damaged(self, live: Collection[int]) -> tuple[int, ...]:
        """Return the live brokers that have reported a damaged replica."""
        reports = self._reports
        return tuple(
            sorted(node_id for node_id in live if node_id in reports and reports[node_id].heartbeat.is_intact is False)
        )

    def suspects(self, live: Collection[int]) -> frozenset[int]:
        """Return the brokers that are degraded, or that the last heartbeats may still make so."""
        suspects = {node_id for fault in self.degradations(live) for node_id in fault.nodes}
        for node_id in self._reports.keys() & live:
            measured = self._reports[node_id].heartbeat.measurements
            suspects.update(peer_id for peer_id, ms in measured.round_trip_ms.items() if ms >= SLOW_ROUND_TRIP_MS)
            suspects.update(peer_id for peer_id, lateness in measured.lateness.items() if lateness.is_late)
        return frozenset(suspects)

    def is_waiting(self, fault: Degradation) -> bool:
        """Return whether the cause of a degradation was gone at the last judgement."""
        return fault in self._verdicts and self._judged_ms - self._verdicts[fault].seen_ms >= ABSENT_MS

    def judge(self, live: Collection[int], now_ms: int, *, detects_slowness: bool) -> None:
        """Begin and end the degradations of the `live` (unfenced) brokers."""
        step_ms, self._judged_ms = min(now_ms - self._judged_ms, STEP_MAX_MS), now_ms
        brokers = {
            node_id: report.heartbeat.measurements
            for node_id, report in self._reports.items()
            if node_id in live and now_ms - report.received_ms <= self._fresh_ms
        }
        faults = list(_failures(brokers))
        slow_syncs: dict[Degradation, int] = {}
        if detects_slowness:
            faults += _slowness(brokers)
            slow_syncs = _slow_syncs(brokers)
        lasted_ms = {fault: self._lasted_ms.get(fault, -step_ms) + step_ms for fault in faults}
        # When the peers recover or the load ends, the sync in progress still takes its time.
        self._lasted_ms = {fault: -sync_ms for fault, sync_ms in slow_syncs.items()} | lasted_ms
        for fault in faults:
            if lasted_ms[fault] >= LASTING_MS[fault.reason]:
                self._confirm(fault, now_ms)
        if detects_slowness:
            self._judge_outcomes(brokers, live, now_ms)
        self._end_verdicts(brokers, faults, now_ms, detects_slowness=detects_slowness)
        self.compares_syncs = bool(slow_syncs) or any(
            fault.reason is Reason.SLOW_DISK for fault in self.degradations(live)
        )

    def _confirm(self, fault: Degradation, now_ms: int) -> None:
        verdict = self._verdicts.setdefault(fault, _Verdict(now_ms, FIRST_WAIT_MS, now_ms))
        was_only_suspected = fault.reason is Reason.SLOW_LINK and now_ms - verdict.measured_ms > verdict.wait_ms
        if verdict.has_ended or was_only_suspected:
            verdict.wait_ms = min(2 * verdict.wait_ms, MAX_WAIT_MS)
        verdict.seen_ms, verdict.measured_ms, verdict.has_ended = now_ms, now_ms, False

    def _judge_outcomes(self, brokers: Brokers, live: Collection[int], now_ms: int) -> None:
        """Begin the degradations that hold up commits, and prolong those whose brokers are still late."""
        known = Health(degradations=self.degradations(live))
        for leader_id in brokers:
            for fault in _held_up_commits(leader_id, brokers, known):
                self._confirm(fault, now_ms)
        late = {
            (leader_id, node_id)
            for leader_id, measured in brokers.items()
            for node_id, lateness in measured.lateness.items()
            if lateness.is_late
        }
        late_brokers = {node_id for _, node_id in late}
        for fault in known.degradations:
            if fault.reason not in (Reason.SLOW_DISK, Reason.SLOW_LINK) or late_brokers.isdisjoint(fault.nodes):
                continue
            verdict = self._verdicts[fault]
            if fault.reason is Reason.SLOW_DISK or fault.nodes in late or fault.nodes[::-1] in late:
                self._confirm(fault, now_ms)
            elif now_ms - verdict.measured_ms < min(SUSPECT_WAITS * verdict.wait_ms, MAX_WAIT_MS):
                verdict.seen_ms = now_ms

    def _end_verdicts(
        self, brokers: Brokers, faults: Collection[Degradation], now_ms: int, *, detects_slowness: bool
    ) -> None:
        for fault, verdict in list(self._verdicts.items()):
            waited_ms = now_ms - verdict.seen_ms - verdict.wait_ms
            if fault.reason in SLOWNESS and not detects_slowness:
                del self._verdicts[fault]
            elif verdict.has_ended:
                if waited_ms > RELAPSE_MS:
                    del self._verdicts[fault]
            elif fault in faults or (
                fault.reason is Reason.SLOW_DISK and _has_slow_disk(fault.node_id, brokers, counts_load=False)
            ):
                # A slow broker that catches up has more to write than its peers, but has not recovered.
                verdict.seen_ms = now_ms
            elif waited_ms >= 0:
                verdict.has_ended = True


def _failures(brokers: Brokers) -> Iterator[Degradation]:
    for node_id, measured in brokers.items():
        if measured.lacks_descriptors:
            yield Degradation(node_id, Reason.NO_FILE_DESCRIPTORS)
    for (node_id, peer_id), round_trip_ms in _links(brokers).items():
        if round_trip_ms >= BROKEN_ROUND_TRIP_MS:
            yield Degradation(node_id, Reason.BROKEN_LINK, peer_id)


def _held_up_commits(leader_id: int, brokers: Brokers, known: Health) -> list[Degradation]:
    """Return what holds up the commits of a leader, unless `known` explains it or all replicas are about as late."""
    lateness = {node_id: late for node_id, late in brokers[leader_id].lateness.items() if node_id in brokers}
    explained = known.brokers(DELAYS_COMMITS) | known.unreachable_from(leader_id, [Reason.BROKEN_LINK])
    longest_ms = max(
        (late.recent_ms for node_id, late in lateness.items() if late.holds_up_commits and node_id not in explained),
        default=0,
    )
    if longest_ms < LATE_MS:
        return []
    slow = [node_id for node_id, late in lateness.items() if SLOW_RATIO * late.recent_ms > longest_ms]
    if leader_id in slow:
        return [Degradation(leader_id, Reason.SLOW_DISK)] if set(slow) - explained == {leader_id} else []
    return [
        Degradation(node_id, Reason.SLOW_DISK)
        if brokers[node_id].reads_slowly
        else Degradation(min(leader_id, node_id), Reason.SLOW_LINK, max(leader_id, node_id))
        for node_id in slow
        # Its disk explains the delay, and is compared with the other disks.
        if (brokers[node_id].sync_ms or 0) < LATE_SYNC_MS
    ]


def _slow_syncs(brokers: Brokers) -> dict[Degradation, int]:
    """Return the durations of the syncs that exceed the absolute limit."""
    return {
        Degradation(node_id, Reason.SLOW_DISK): measured.sync_ms
        for node_id, measured in brokers.items()
        if measured.sync_ms is not None and measured.sync_ms >= SLOW_SYNC_MS
    }


def _slowness(brokers: Brokers) -> Iterator[Degradation]:
    """Yield what the probes find slow. A broker responds slowly if most of its links are slow, and at least two."""
    for fault in _slow_syncs(brokers):
        if _has_slow_disk(fault.node_id, brokers, counts_load=True):
            yield fault
    links = {ends: ms for ends, ms in _links(brokers).items() if ms < BROKEN_ROUND_TRIP_MS}
    slow_links = [
        ends for ends, ms in links.items() if ms >= SLOW_ROUND_TRIP_MS and _is_slow_link(ends, links, brokers)
    ]
    for node_id in brokers:
        if sum(node_id in ends for ends in slow_links) > max(1, (len(brokers) - 1) / 2):
            yield Degradation(node_id, Reason.SLOW_RESPONSES)


def _has_slow_disk(node_id: int, brokers: Brokers, *, counts_load: bool) -> bool:
    """Return whether more peers are far faster than not. A peer that is faster but writes less counts for neither."""
    own = brokers.get(node_id)
    if own is None or own.sync_ms is None:
        return False
    balance = 0
    for peer_id, peer in brokers.items():
        if peer_id == node_id or peer.sync_ms is None:
            continue
        limit_ms = max(SLOW_SYNC_MS, SLOW_RATIO * peer.sync_ms)
        if own.sync_ms < limit_ms:
            balance -= 1
        elif not counts_load or _without_extra_load(own.sync_ms, own, peer) >= limit_ms:
            balance += 1
    return balance > 0


def _links(brokers: Brokers) -> dict[tuple[int, int], int]:
    """Return the round trip time of each link: the shorter one if both ends have measured it, unless one is broken."""
    links = {}
    for node_id, measured in brokers.items():
        for peer_id, own_ms in measured.round_trip_ms.items():
            if peer_id in brokers and peer_id != node_id:
                shorter_ms, longer_ms = sorted((own_ms, brokers[peer_id].round_trip_ms.get(node_id, own_ms)))
                ends = min(node_id, peer_id), max(node_id, peer_id)
                links[ends] = longer_ms if longer_ms >= BROKEN_ROUND_TRIP_MS else shorter_ms
    return links


def _is_slow_link(ends: tuple[int, int], links: Mapping[tuple[int, int], int], brokers: Brokers) -> bool:
    """Return whether one end reaches a third broker far faster than the other end."""
    for near, far in (ends, ends[::-1]):
        for third_id, third in brokers.items():
            third_ms = links.get((min(near, third_id), max(near, third_id)))
            if third_ms is not None and third_id != far:
                own_ms = _without_extra_load(links[ends], brokers[far], third)
                if own_ms >= max(SLOW_ROUND_TRIP_MS, SLOW_RATIO * third_ms):
                    return True
    return False


def _without_extra_load(duration_ms: int, own: Measurements, peer: Measurements) -> float:
    """Return a duration without the share of each second that a broker may spend on writing more than its peer."""
    extra_ms = max(own.write_load_ms - peer.write_load_ms, 0)
    return duration_ms * max(1 - extra_ms / 1000, 0)
