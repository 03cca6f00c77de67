"""Finds the brokers for which the records of this leader wait, whatever the cause. Pure.

The leader samples its partitions at a fixed interval, so appends and acknowledgements cost nothing. It counts samples
instead of time, so a pause of its own process or host makes nobody late. Heartbeats carry the result to the controller.

A follower that works through a backlog at a good rate is *busy*, however far behind it is. It is never reported: under
such a load another leader would do no better, and the change would lose the records that were written with acks=1.
A follower that stalls and then catches up at once has no backlog, so the load does not explain its delay.
"""

from collections import deque
from collections.abc import Container, Hashable, Mapping
from typing import NamedTuple

from ottla.cluster.replication.partition_state import LeaderState
from ottla.kraft.metadata.degradation import Lateness

SAMPLE_MS = 500
LATE_SAMPLES = 2
"""A replica is late if it still lacks a record this many samples later."""
RECENT_SAMPLES = 20
"""`Lateness.recent_ms` covers this many samples."""
BUSY_BYTES, BUSY_SAMPLES = 512 << 10, 4
"""A follower is busy if it has acknowledged this many bytes within this many samples, without catching up."""


class _Wait(NamedTuple):
    """A replica's durable end has been below an offset for some samples."""

    offset: int
    samples: int
    log_end_offset: int
    """The leader's, at the latest of these samples."""


class LateReplicas:
    """Takes samples: `note_partition` for each partition that a replica may lack records of, then `end_sample`."""

    def __init__(self, node_id: int) -> None:
        self._node_id = node_id
        self.lateness: Mapping[int, Lateness] = {}
        """The brokers that were late recently, by node id."""
        self._waits: dict[tuple[Hashable, int, int], _Wait] = {}
        """By partition, leader epoch and replica, as of the last complete sample."""
        self._next_waits: dict[tuple[Hashable, int, int], _Wait] = {}
        """The sample in progress, like the next three fields."""
        self._late: set[int] = set()
        self._holding_up: set[int] = set()  # The late ones that a high watermark waits for.
        self._with_backlog: set[int] = set()
        """The replicas that still lack a record which the leader had at the previous sample."""
        self._recent: deque[set[int]] = deque(maxlen=RECENT_SAMPLES)
        """`_late` of the last samples, without the excused."""
        self._acked_bytes: deque[Mapping[int, int]] = deque(maxlen=BUSY_SAMPLES)
        """By sample; only of replicas with a backlog."""

    def note_partition(
        self,
        identity: Hashable,
        state: LeaderState,
        log_end_offset: int,
        connecting: Container[int],
        *,
        has_waiters: bool,
    ) -> None:
        """Add a partition to the sample.

        Args:
            connecting: The followers that try to subscribe, but whose subscriptions have not arrived.
            has_waiters: Whether a request waits for the partition's high watermark.
        """
        for replica in state.replicas:
            if replica == state.node_id:
                end_offset, due_offset = state.own_end_offset, log_end_offset
                others = [state.followers[member].end_offset for member in state.isr if member != replica]
                holds_up = end_offset < min(others, default=0)
            else:
                progress = state.followers[replica]
                if progress.no_room:
                    continue
                # A follower that catches up, or is throttled, only has to store what it was sent.
                end_offset, due_offset = max(progress.end_offset, 0), progress.sent_offset
                is_member = replica in state.isr_state.maximal
                holds_up = is_member or not state.has_enough_replicas
                is_needed = holds_up and (has_waiters or not state.has_enough_replicas)
                if is_needed and (is_member or replica in connecting):
                    # A bad link may be why it was sent nothing. For other followers, the cause is in this partition
                    # (a throttle, damage, a log that cannot be opened), and must not shrink the ISRs of the others.
                    due_offset = max(due_offset, min(end_offset + 1, log_end_offset))
            if end_offset < due_offset:
                key = (identity, state.leader_epoch, replica)
                if self._note_wait(key, end_offset, _Wait(due_offset, 0, log_end_offset)).samples >= LATE_SAMPLES:
                    self._late.add(replica)
                    if holds_up:
                        self._holding_up.add(replica)

    def _note_wait(self, key: tuple[Hashable, int, int], end_offset: int, wait: _Wait) -> _Wait:
        """Continue the wait of the previous sample, or begin `wait` if that one is over."""
        if (old := self._waits.get(key)) is not None:
            if end_offset < old.log_end_offset:
                self._with_backlog.add(key[-1])
            if end_offset < old.offset:
                wait = _Wait(old.offset, old.samples + 1, wait.log_end_offset)
        self._next_waits[key] = wait
        return wait

    def _is_busy(self, node_id: int) -> bool:
        return sum(sample.get(node_id, 0) for sample in self._acked_bytes) >= BUSY_BYTES

    def end_sample(self, running: Container[int], acked_bytes: Mapping[int, int]) -> None:
        """Update `lateness`.

        Args:
            running: A broker that is not running is left to its lease, and returns without a history.
            acked_bytes: What each follower has acknowledged since the previous sample.
        """
        self._recent.append(self._late)
        self._acked_bytes.append({node_id: acked_bytes.get(node_id, 0) for node_id in self._with_backlog})
        recently_late = set[int]().union(*self._recent)
        excused = set(filter(self._is_busy, recently_late))
        if excused:
            # The load explains this leader's own delay, too. Reported alone, that would look like a slow disk.
            excused.add(self._node_id)
        excused.update(node_id for node_id in recently_late if node_id not in running)
        for late in self._recent:
            late.difference_update(excused)
        self.lateness = {
            node_id: Lateness(
                recent_ms=SAMPLE_MS * sum(node_id in late for late in self._recent),
                is_late=node_id in self._late,
                holds_up_commits=node_id in self._holding_up,
            )
            for node_id in sorted(recently_late - excused)
        }
        self._waits = {key: wait for key, wait in self._next_waits.items() if key[-1] in running}
        self._next_waits, self._late, self._holding_up, self._with_backlog = {}, set(), set(), set()
