"""Measures the first append and the first commit of partitions that this node takes over in a failover.

A partition has callbacks only from its election to its first commit, so other produce requests cost nothing.
"""

from collections import defaultdict
from collections.abc import Sequence
from uuid import UUID

from msgspec.structs import replace

from ottla.cluster.console.events.cluster_event import PARTITIONS_LISTED, ClusterEvent, EventPartition
from ottla.cluster.console.events.event_buffer import EventBuffer
from ottla.cluster.console.events.guarded_callback import attach_guarded
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.common.clock import Clock
from ottla.kraft.metadata.topic_names import is_internal

WATCH_MS = 10_000
"""A first append that comes later is not part of the failover."""


class _TakeoverWatch:
    """Waits for the first append and the first commit of one partition in one leader epoch."""

    def __init__(self, partition: Partition, takeover: ClusterEvent, buffer: EventBuffer, clock: Clock) -> None:
        self._partition = partition
        self._takeover = takeover
        self._buffer = buffer
        self._clock = clock
        self._end_offset = partition.log.log_end_offset
        self._is_watching = True
        self._callback = attach_guarded(partition.on_append, self._note_append)

    @property
    def is_over(self) -> bool:
        """Whether there is nothing more to measure."""
        return (
            not self._is_watching
            or self._partition.leader_epoch > self._takeover.partitions[0].leader_epoch
            or self._clock.wall_ms() - self._takeover.time_ms > WATCH_MS
        )

    def end_watch(self) -> None:
        """Remove the callbacks."""
        self._is_watching = False
        self._partition.on_append.discard(self._callback)
        self._partition.on_commit.discard(self._callback)

    def _note_append(self) -> None:
        if self.is_over:
            self.end_watch()
        elif self._partition.log.log_end_offset > self._end_offset:
            self._buffer.add_event(replace(self._takeover, kind="first_append", time_ms=self._clock.wall_ms()))
            self._partition.on_append.discard(self._callback)
            self._callback = attach_guarded(self._partition.on_commit, self._note_commit)

    def _note_commit(self) -> None:
        if self.is_over:
            self.end_watch()
        elif self._partition.high_watermark > self._end_offset:
            self._buffer.add_event(replace(self._takeover, kind="first_ack", time_ms=self._clock.wall_ms()))
            self.end_watch()


class TakeoverWatches:
    """Watches at most PARTITIONS_LISTED partitions of each previous leader: the users' that were written last."""

    def __init__(self, replicas: ReplicaManager, buffer: EventBuffer, clock: Clock) -> None:
        self._replicas = replicas
        self._buffer = buffer
        self._clock = clock
        self._watches: defaultdict[int, list[_TakeoverWatch]] = defaultdict(list)

    def watch_partitions(self, previous_leader: int, moved: Sequence[tuple[UUID, EventPartition]], now_ms: int) -> None:
        """Begin to watch partitions. Call it before they accept records from clients."""
        room = PARTITIONS_LISTED - len(self._watches[previous_leader])
        if not room:
            return
        candidates = []
        for topic_id, state in moved:
            if partition := self._replicas.partitions.get(TopicIdPartition(topic_id, state.partition)):
                candidates.append((partition, replace(state, last_append_ms=_last_append_ms(partition))))
        candidates.sort(key=lambda candidate: (is_internal(candidate[1].topic), -candidate[1].last_append_ms))
        del candidates[room:]
        if not candidates:
            return
        event = ClusterEvent(now_ms, "takeover", self._replicas.node_id, previous_leader, count=len(moved))
        self._buffer.add_event(replace(event, partitions=tuple(state for _, state in candidates)))
        self._watches[previous_leader] += [
            _TakeoverWatch(partition, replace(event, count=1, partitions=(state,)), self._buffer, self._clock)
            for partition, state in candidates
        ]

    def drop_ended_watches(self) -> None:
        """Make room for new watches, and release the partitions of those that are over: they may be deleted."""
        for watches in self._watches.values():
            for watch in [watch for watch in watches if watch.is_over]:
                watch.end_watch()
                watches.remove(watch)


def _last_append_ms(partition: Partition) -> int:
    log = partition.log
    return log.append_times(log.log_end_offset - 1).last_ms if log.log_end_offset > log.local_start_offset else 0
