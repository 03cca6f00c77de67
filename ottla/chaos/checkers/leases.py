"""Checks that the leases of Pull hold, also while nodes are stopped and leaderships are moved as planned."""

from collections import defaultdict
from collections.abc import Iterator
from itertools import combinations, zip_longest
from typing import NamedTuple

from ottla.chaos.checkers.anomaly import Anomaly
from ottla.chaos.history import FaultInjected, History, PollOp

STOPS = ("restart", "rolling-restart")
MOVES = ("reassign", "transfer-quorum")
TRANSIT_S = 1.0
"""A lease may have begun so long before its client got the record."""
AFTERMATH_S = 3.0
"""For so long after another fault, a coordinator may still be replaced without a hand-over."""


class ProtectedLease(NamedTuple):
    """A lease that only planned faults have met, if any."""

    value: str
    poll: PollOp
    repeated: PollOp | None
    """The poll that got the record again before the deadline."""


def check_leases(history: History) -> Iterator[Anomaly]:
    """Find records that were delivered again during a protected lease."""
    for value, poll, repeated in protected_leases(history):
        if repeated is not None:
            text = f"{repeated.client} got {value} again, {repeated.time - poll.time:.1f} s after it was leased"
            yield Anomaly("repeated-job", repeated.time, text, (poll, repeated))


def protected_leases(history: History) -> Iterator[ProtectedLease]:
    """Yield the leases that must have held."""
    deliveries: dict[tuple[str, str], list[PollOp]] = defaultdict(list)
    for poll in history.of_type(PollOp):
        if (client := history.client(poll.client)).lease_s:
            for _, _, value in poll.records:
                deliveries[client.group, value].append(poll)
    excuses = _excusing_faults(history)
    for (_, value), polls in deliveries.items():
        for poll, later in zip_longest(polls, polls[1:]):
            deadline = poll.time + history.client(poll.client).lease_s - TRANSIT_S
            repeated = later if later is not None and later.time < deadline else None
            end = deadline if repeated is None else repeated.time
            if not any(fault.start <= end and poll.time <= fault.time + AFTERMATH_S for fault in excuses):
                yield ProtectedLease(value, poll, repeated)


def _excusing_faults(history: History) -> list[FaultInjected]:
    """Return the faults that may end leases. While two nodes are stopped, nothing may be writable."""
    stops = [fault for fault in history.faults if fault.kind in STOPS]
    return [
        *(fault for fault in history.faults if fault.kind not in (*STOPS, *MOVES)),
        *(fault for fault in stops if fault.kind == "restart" and len(fault.nodes) > 1),
        *(later for earlier, later in combinations(stops, 2) if later.start < earlier.time),
    ]
