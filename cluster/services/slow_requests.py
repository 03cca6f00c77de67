"""Logs produce requests that took long, with the duration of each stage.

queue: from the arrival of the request to its first append; this includes decoding and checks that run in a thread.
append: checking and writing the batches. fsync: waiting for the leader's disk. replication: the further wait for the
followers. send: encoding the response and passing it on.
"""

from collections.abc import Sequence
from itertools import pairwise
from math import inf
from time import perf_counter_ns
from typing import Protocol

from ottla.cluster.security.caller import Caller
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.storage.group_commit import SyncRound

log = get_logger("requests")

STAGES = ("queue_ms", "append_ms", "fsync_ms", "replication_ms", "send_ms")
PAUSE_NS = 1_000_000_000
"""The shortest time between two lines."""
TEXT_LENGTH_MAX = 250


class TimedAppend(Protocol):
    """The outcome for one partition of a request."""

    topic: str
    partition: int
    error: OttlaError | None
    began_ns: int
    appended_ns: int
    """When the append ended; 0 if nothing was appended."""
    sync: SyncRound | None


class SlowRequestLog:
    """Writes at most one line a second. It is off until `set_threshold`, so simulations do not depend on real time."""

    def __init__(self) -> None:
        self._threshold_ns: float = inf
        self._next_line_ns = 0
        self._suppressed = 0

    def set_threshold(self, threshold_ms: int) -> None:
        """Log the requests that take at least this long; 0: none."""
        self._threshold_ns = threshold_ms * 1_000_000 or inf

    def note_answered(
        self, request: str, caller: Caller, results: Sequence[TimedAppend], received_ns: int, committed_ns: int
    ) -> None:
        """Log a request whose response was just passed on, if it was slow.

        Args:
            committed_ns: When its wait ended.
        """
        now_ns = perf_counter_ns()
        if now_ns - received_ns < self._threshold_ns or not results:
            return
        if now_ns < self._next_line_ns:
            self._suppressed += 1
            return
        error = next((result.error for result in results if result.error is not None), None)
        log.info(
            "slow request",
            request=request,
            total_ms=round((now_ns - received_ns) / 1e6, 1),
            **stage_durations(results, received_ns, committed_ns, now_ns),
            partition=f"{results[0].topic[:TEXT_LENGTH_MAX]}-{results[0].partition}",
            partitions=len(results),
            peer=caller.host,
            client=caller.client_id[:TEXT_LENGTH_MAX],
            **({"error": error.code.name} if error else {}),
            **({"since_the_last_line": self._suppressed} if self._suppressed else {}),
        )
        self._next_line_ns, self._suppressed = now_ns + PAUSE_NS, 0


def stage_durations(
    results: Sequence[TimedAppend], received_ns: int, committed_ns: int, sent_ns: int
) -> dict[str, float]:
    """Return the milliseconds of each stage. They add up to the whole time."""
    appended = [result for result in results if result.appended_ns]
    began_ns = min((result.began_ns for result in appended), default=committed_ns)
    appended_ns = max((result.appended_ns for result in appended), default=committed_ns)
    # A sync that has not ended yet has held the request until the end of its wait.
    synced = [result.sync.ended_ns or committed_ns for result in appended if result.sync is not None]
    synced_ns = min(max([appended_ns, *synced]), committed_ns)
    times = pairwise((received_ns, began_ns, appended_ns, synced_ns, committed_ns, sent_ns))
    return {name: round((end - start) / 1e6, 1) for name, (start, end) in zip(STAGES, times, strict=True)}
