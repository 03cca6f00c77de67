"""Decides when a fault can do the most harm to a service, and how many inputs keep the service busy until then.

A service has an effect and commits an offset, and a crash between the two shows in which order it does so:

- *After a commit*, while inputs still wait, a kill loses those that the service has committed too early.
- *Before a commit*, when results have appeared, a kill makes the service process their inputs again.

Client libraries commit every five seconds, so a kill at a random time rarely meets the first moment. Both show in the
group's offsets, but only for a partition. Kafka's protocol does not tell which process owns that partition, so an aimed
kill hits all instances.

A restart tests the code for a shutdown, and needs only to come *during work*. It hits all instances, too, because a
single one may have no partitions yet.
"""

from collections import Counter
from collections.abc import Mapping
from itertools import takewhile

from ottla.chaos.checkers.ledger import Ledger

WORK_S = 1.0
"""The backlog is as large as the service's work in this time, so that it outlasts the start of a kill."""
KILL_S = 0.25
"""A kill may need this long to take effect."""
ROUND_TRIPS = 10
"""The work of this many round trips is added, because an input seems to wait while its result is on the way."""
GROWTH_MAX_S = 6.0
SIZE_MIN, SIZE_MAX = 20, 1280
RATE_MAX = 1000
"""Inputs per second, for a service that is too fast to have a backlog."""
KEEPS_UP_SHARE = 0.85
"""A service that finishes this share of them keeps up, because the latest results are still on the way."""


class Backlog:
    """A snapshot of the inputs that were acknowledged since `began`. Older ones that still wait may be lost."""

    def __init__(self, ledger: Ledger, began: float, now: float) -> None:
        recent = takewhile(lambda sent: sent.time >= began, reversed(ledger.inputs.values()))
        inputs = [sent for sent in recent if sent.status == "ok"]
        self._first_offsets = {sent.partition: sent.offset for sent in inputs}
        self._unfinished = [sent for sent in inputs if sent.id not in ledger.finished]
        self._waiting = Counter(sent.partition for sent in self._unfinished)
        self._finished = [sent for sent in inputs if sent.id in ledger.finished]
        round_trip_s = sum(sent.time - sent.start for sent in inputs) / max(1, len(inputs))
        work_s = min(WORK_S + ROUND_TRIPS * round_trip_s, GROWTH_MAX_S)
        self._recently_finished = sum(ledger.finished[sent.id].time > now - work_s for sent in self._finished)
        self._finished_during_kill = self._recently_finished * KILL_S / work_s
        self._has_grown = now - began >= min(2 * work_s, GROWTH_MAX_S)
        self._is_built = self._has_grown and self.size >= SIZE_MIN // 2
        self._allowed = SIZE_MIN + int(RATE_MAX * (now - began))

    @property
    def size(self) -> int:
        """How many inputs wait."""
        return self._waiting.total()

    def missing_inputs(self, unanswered: int, *, is_deep: bool = False) -> int:
        """Return how many inputs to send now, if this many have no acknowledgement yet.

        A deep backlog keeps even a consumer of large batches busy. But a service that commits all that it has fetched
        may then never get ahead of its commit.
        """
        size = min(SIZE_MIN + (2 if is_deep else 1) * self._recently_finished, SIZE_MAX)
        return max(0, min(size, self._allowed - len(self._finished)) - self.size - unanswered)

    def is_at_work(self) -> bool:
        """Return whether the service is finishing inputs, and has more of them."""
        return self._is_built and bool(self._finished)

    def has_kept_up(self) -> bool:
        """Return whether the service has finished inputs at the highest rate, on average since the backlog began.

        A small backlog is no evidence of speed: a slow cluster may have acknowledged only a few inputs.
        """
        return self._has_grown and len(self._finished) >= KEEPS_UP_SHARE * self._allowed

    def is_after_commit(self, earlier: Mapping[int, int], committed: Mapping[int, int]) -> bool:
        """Return whether a busy partition has committed inputs of the backlog since the `earlier` offsets."""
        # The backlog gathers at the slowest instance. Another would finish its few inputs before the kill.
        busy = [partition for partition, count in self._waiting.items() if 2 * count >= max(self._waiting.values())]
        return self._is_built and any(
            committed.get(partition, 0) > max(earlier.get(partition, 0), self._first_offsets[partition])
            for partition in busy
        )

    def is_commit_far_ahead(self, committed: Mapping[int, int]) -> bool:
        """Return whether more committed inputs lack their results than the service can finish before it is killed."""
        at_risk = sum(sent.offset < committed.get(sent.partition, 0) for sent in self._unfinished)
        return self._is_built and at_risk > self._finished_during_kill

    def is_before_commit(self, committed: Mapping[int, int]) -> bool:
        """Return whether a finished input is not committed. The offsets must be newer than the snapshot."""
        return self._has_grown and any(sent.offset >= committed.get(sent.partition, 0) for sent in self._finished)
