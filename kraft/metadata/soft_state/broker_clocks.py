"""Compares the brokers' wall clocks on the active controller. This is soft state from their heartbeats.

Retention, offset expiry and tombstones depend on wall clocks: a clock that is days ahead would delete data that is
hours old. The true time is unknown, so the majority's time is taken as right. The nodes of a host share its clock, so
each host has one vote.
"""

from collections.abc import Collection, Mapping
from statistics import median_low
from typing import NamedTuple

from ottla.common.hosts import Host, Hosts

SKEW_MAX_MS = 60_000
"""A clock that differs this much from the median counts as wrong; smaller differences come from networks and busy
machines.
"""
FRESH_MS = 10_000


class Comparison(NamedTuple):
    """The result of a comparison of the brokers' clocks."""

    median_ms: int
    """The time by most hosts, in milliseconds since the epoch; -1 if they disagree or there is nothing to compare."""
    off_ms: Mapping[int, int]
    """How far each wrong clock is ahead, by node. Without a majority it is the distance to the furthest clock."""
    alone: bool
    """Whether all brokers run on one host, so that there is no other clock."""


class BrokerClocks:
    """Compares clocks. Times are in milliseconds: now_ms is monotonic, wall_ms is since the epoch."""

    def __init__(self) -> None:
        # node -> (its wall clock minus our monotonic clock, when it was reported)
        self._offsets: dict[int, tuple[int, int]] = {}

    def record_clock(self, node_id: int, wall_ms: int, now_ms: int) -> None:
        """Note the wall clock of a broker's heartbeat; -1 means that it is unknown."""
        if wall_ms >= 0:
            self._offsets[node_id] = wall_ms - now_ms, now_ms

    def compare(self, brokers: Collection[int], hosts: Hosts, now_ms: int) -> Comparison:
        """Compare the clocks of the registered `brokers`. Those without a recent heartbeat do not count."""
        if hosts.count(brokers) <= 1:
            return Comparison(-1, {}, alone=True)
        clocks = {
            node_id: offset
            for node_id, (offset, heard_ms) in self._offsets.items()
            if node_id in brokers and now_ms - heard_ms <= FRESH_MS
        }
        by_host: dict[Host, list[int]] = {}
        for node_id, offset in clocks.items():
            by_host.setdefault(hosts.of(node_id), []).append(offset)
        if len(by_host) <= 1:
            return Comparison(-1, {}, alone=False)
        ordered = sorted(map(median_low, by_host.values()))
        half = len(ordered) // 2
        if all(high - low >= SKEW_MAX_MS for low, high in zip(ordered, ordered[half:], strict=False)):
            # At most half of the hosts agree with each other, so any clock may be wrong, also the middle one.
            first, last = ordered[0], ordered[-1]
            off = {node_id: max(offset - first, offset - last, key=abs) for node_id, offset in clocks.items()}
            return Comparison(-1, off, alone=False)
        median = (ordered[(len(ordered) - 1) // 2] + ordered[half]) // 2
        off = {node_id: offset - median for node_id, offset in clocks.items()}
        wrong = {node_id: by for node_id, by in off.items() if abs(by) >= SKEW_MAX_MS}
        return Comparison(median + now_ms, wrong, alone=False)
