"""The state of an app and what its handlers have done, for monitoring.

Handlers increment plain integers. Everything else is collected when somebody asks for it.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import msgspec

from ottla.app.lifecycle.health import Health
from ottla.common.histogram import Durations


class HandlerCounts(msgspec.Struct):
    """The counters and gauges of a topic's handlers since their process started. Handlers that share a
    topic are counted together.
    """

    group: str
    handler: str
    processed: int = 0
    failed: int = 0
    """Failed attempts."""
    retried: int = 0
    given_up: int = 0
    filtered: int = 0
    expired: int = 0
    hot_keys: int = 0
    total_ns: int = 0
    calls: list[int] = msgspec.field(default_factory=lambda: [0] * Durations.SIZE)
    """The number of calls by duration, as in `Durations`."""
    in_flight: int = 0
    waiting: int = 0
    """Records that wait for a retry."""
    is_outage: bool = False

    def called(self, duration_ns: int) -> None:
        """Count a call that has ended."""
        self.calls[duration_ns.bit_length()] += 1
        self.total_ns += duration_ns

    def add(self, other: HandlerCounts) -> None:
        """Add the counts of another process."""
        self.add_past(other)
        self.in_flight += other.in_flight
        self.waiting += other.waiting
        self.is_outage |= other.is_outage

    def add_past(self, other: HandlerCounts) -> None:
        """Add what the handlers of another process have done, which remains true after it has ended."""
        self.processed += other.processed
        self.failed += other.failed
        self.retried += other.retried
        self.given_up += other.given_up
        self.filtered += other.filtered
        self.expired += other.expired
        self.hot_keys += other.hot_keys
        self.total_ns += other.total_ns
        self.calls = [own + added for own, added in zip(self.calls, other.calls, strict=True)]


class PartitionLag(NamedTuple):
    """How many records of a partition have not been processed, without those that wait for a retry."""

    group: str
    topic: str
    partition: int
    records: int


class AppReport(msgspec.Struct):
    """The state of an app in one or several processes."""

    health: Health
    handlers: Sequence[HandlerCounts] = ()
    lags: Sequence[PartitionLag] = ()
    outbox_ages_s: dict[str, float] = {}
    """By the name of an outbox: how long its oldest unsent row has waited."""


def summed(counts: Iterable[HandlerCounts], ended: Iterable[HandlerCounts] = ()) -> list[HandlerCounts]:
    """Add the counts of several processes by handler.

    Args:
        ended: The entries of processes that have ended.
    """
    totals: dict[tuple[str, str], HandlerCounts] = {}
    for process in counts:
        totals.setdefault((process.group, process.handler), HandlerCounts(process.group, process.handler)).add(process)
    for process in ended:
        totals.setdefault((process.group, process.handler), HandlerCounts(process.group, process.handler)).add_past(
            process
        )
    return list(totals.values())
