"""The leader's state of one partition: ISR, high watermark, and which replicas may join or must leave.

Pure: offsets, epochs and the time come in, decisions go out. An ISR change is proposed to the controller and is in
flight (`PendingExpand`, `PendingShrink`) until the metadata log confirms it. Meanwhile the *maximal* ISR, the union
of the committed and the proposed one, determines the high watermark, because either may turn out to be in effect
(KAFKA-13091; model: Kafka's Partition.scala).
"""

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

import msgspec

from ottla.kraft.metadata.degradation import needed_replicas


class DegradedFollowers(NamedTuple):
    """The brokers that would delay the commits of a leader."""

    avoided: frozenset[int] = frozenset()
    """They are in an ISR only if it has too few other members."""
    unreachable: frozenset[int] = frozenset()
    """The avoided ones whose links to the leader are broken."""
    stopping: frozenset[int] = frozenset()
    """Brokers that wait for permission to stop. An ISR cannot count on them."""


NONE_DEGRADED = DegradedFollowers()


class CommittedIsr(msgspec.Struct, frozen=True):
    """The ISR matches the metadata log; no change is in flight."""

    isr: frozenset[int]

    @property
    def maximal(self) -> frozenset[int]:
        """Return every replica that may be in the ISR."""
        return self.isr


class PendingExpand(msgspec.Struct, frozen=True):
    """A replica was proposed as a new member and already counts for the high watermark."""

    isr: frozenset[int]
    joining: int

    @property
    def maximal(self) -> frozenset[int]:
        """Return the committed members and the one that may have joined."""
        return self.isr | {self.joining}

    @property
    def proposed(self) -> frozenset[int]:
        """Return the ISR proposed to the controller."""
        return self.isr | {self.joining}


class PendingShrink(msgspec.Struct, frozen=True):
    """Replicas were proposed for removal and count until the removal is committed."""

    isr: frozenset[int]
    leaving: frozenset[int]

    @property
    def maximal(self) -> frozenset[int]:
        """Return the committed members: none of them has left yet."""
        return self.isr

    @property
    def proposed(self) -> frozenset[int]:
        """Return the ISR proposed to the controller."""
        return self.isr - self.leaving


IsrState = CommittedIsr | PendingExpand | PendingShrink


class FollowerProgress(msgspec.Struct):
    """The leader's view of one follower."""

    end_offset: int = -1
    """The first offset that the follower does not hold durably; -1 before its first message in this epoch. It decreases
    only with a new broker epoch.
    """
    caught_up_ms: int = 0
    """When it last held everything that the leader had at that time."""
    broker_epoch: int = -1
    """Its incarnation, so that a restarted follower cannot join on its past progress (KIP-903)."""
    mark_offset: int = -1
    """The leader's log end at `mark_ms`. A follower that reaches it was caught up at that time, even if the log has
    grown since, as it always has under constant load.
    """
    mark_ms: int = 0
    no_room: bool = False
    """It has reported a full disk and has not subscribed with room for records since."""
    local_start_offset: int = 0
    """Its log start when it subscribed. This is above the leader's if the leader has missed a deletion."""
    durable_start_offset: int = 0
    """It has stored the deletion of the records before this offset."""
    lagged_ms: int = 0
    """When the leader last proposed to remove it from the ISR because of its lag."""
    sent_offset: int = 0
    """The end of the last records that it was sent, even if their stream has broken; 0 if it has refused them."""

    def note_position(self, log_end_offset: int, now_ms: int) -> None:
        """Update the lag after `end_offset` has moved while the leader's log ends at `log_end_offset`."""
        if self.end_offset >= log_end_offset:
            self.caught_up_ms = now_ms
        elif self.mark_offset >= 0:
            if self.end_offset < self.mark_offset:
                return
            self.caught_up_ms = max(self.caught_up_ms, self.mark_ms)
        self.mark_offset, self.mark_ms = log_end_offset, now_ms


class FollowerState(msgspec.Struct):
    """A follower's view of one leader epoch. leader_id is -1 while there is no leader."""

    leader_id: int
    leader_epoch: int
    high_watermark: int
    """It decreases only with the log end. Unlike a leader's, it may advance beyond the durable end."""


class ElectedState(FollowerState):
    """The replica is the leader in the metadata, but may not lead yet (`uploaded_end`). Others see no leader."""


class LeaderState(msgspec.Struct):
    """The state of one leader epoch of one partition, from election to replacement."""

    node_id: int
    leader_epoch: int
    partition_epoch: int
    """It only grows."""
    replicas: tuple[int, ...]
    isr_state: IsrState
    epoch_start_offset: int
    high_watermark: int
    """It never decreases, and advances only to an offset that every member of the maximal ISR holds durably."""
    own_end_offset: int
    """The leader's durable end. It never decreases, but may begin below the inherited high watermark."""
    min_insync_replicas: int
    followers: dict[int, FollowerProgress] = msgspec.field(default_factory=dict)
    """The other replicas, and every other node that has sent a message in this leader epoch.

    A new replica may know its assignment before the leader does, and its first message may be the only one for long.
    Removing a replica starts a new leader epoch, so every node that sends in this one is or becomes a replica.
    """
    is_held: bool = False
    """The high watermark stands still for the moment in which a restore point notes the ends of the logs."""
    awaited: frozenset[int] = frozenset()
    """Followers that count for the high watermark although they are not in the ISR: see `needed`."""
    deleted_offset: int = 0
    """A client has deleted the records before it in this epoch. No follower joins the ISR while it still has them."""

    @classmethod
    def elected(
        cls,
        *,
        node_id: int,
        leader_epoch: int,
        partition_epoch: int,
        replicas: Iterable[int],
        isr: Iterable[int],
        log_end_offset: int,
        flushed_offset: int,
        high_watermark: int,
        min_insync_replicas: int,
        now_ms: int,
    ) -> LeaderState:
        """Start a new epoch: follower positions are unknown, and each has the full lag time to report."""
        state = cls(
            node_id=node_id,
            leader_epoch=leader_epoch,
            partition_epoch=partition_epoch,
            replicas=tuple(replicas),
            isr_state=CommittedIsr(frozenset(isr)),
            epoch_start_offset=log_end_offset,
            high_watermark=high_watermark,
            own_end_offset=flushed_offset,
            min_insync_replicas=min_insync_replicas,
        )
        state._add_new_followers(now_ms)
        return state

    @property
    def isr(self) -> frozenset[int]:
        """Return the committed ISR."""
        return self.isr_state.isr

    @property
    def in_flight(self) -> bool:
        """Return whether an ISR change waits for the controller."""
        return not isinstance(self.isr_state, CommittedIsr)

    @property
    def has_enough_replicas(self) -> bool:
        """Return whether acks=all is accepted: `min.insync.replicas` members are in the committed ISR."""
        return len(self.isr_state.isr) >= self.effective_min_isr

    @property
    def effective_min_isr(self) -> int:
        """Return `min.insync.replicas`, capped at the number of replicas (KIP-966)."""
        return min(self.min_insync_replicas, len(self.replicas))

    def metadata_changed(
        self, *, partition_epoch: int, replicas: Iterable[int], isr: Iterable[int], now_ms: int
    ) -> bool:
        """Apply a newer committed state of the same leader epoch; an older one is ignored.

        Returns whether the high watermark moved.
        """
        if partition_epoch <= self.partition_epoch:
            return False
        self.partition_epoch = partition_epoch
        self.replicas = tuple(replicas)
        self.isr_state = CommittedIsr(frozenset(isr))
        self._add_new_followers(now_ms)
        return self.advance_high_watermark()

    def flushed(self, own_end_offset: int) -> bool:
        """Record the durable end of the leader's own log. Returns whether the high watermark moved."""
        if own_end_offset <= self.own_end_offset:
            return False
        self.own_end_offset = own_end_offset
        return self.advance_high_watermark()

    def follower_acked(
        self, replica: int, end_offset: int, *, log_end_offset: int, broker_epoch: int, now_ms: int
    ) -> bool:
        """Record that a follower holds everything below `end_offset` durably.

        Returns whether the high watermark moved. A new broker epoch resets the progress: the restarted follower may
        have lost records (KIP-903).
        """
        progress = self.followers.get(replica)
        if progress is None:
            progress = self.followers[replica] = FollowerProgress(caught_up_ms=now_ms)
        if broker_epoch < progress.broker_epoch:
            return False
        if broker_epoch > progress.broker_epoch:
            progress.broker_epoch = broker_epoch
            progress.end_offset = progress.mark_offset = -1
            progress.sent_offset = 0
        progress.end_offset = max(progress.end_offset, end_offset)
        progress.note_position(log_end_offset, now_ms)
        return self.advance_high_watermark()

    def may_join(self, eligible: Callable[[int, int], bool], degraded: DegradedFollowers = NONE_DEGRADED) -> int | None:
        """Return the replica to propose as a new ISR member, if one has caught up and nothing is in flight.

        A follower may join once it holds the high watermark and the start of this leader epoch. Before that, its log
        may still differ from ours or lack records that a consumer has read (KAFKA-7128).

        A follower that was removed for its lag must also have caught up since. The high watermark may have stood still,
        and a silent follower would then join and leave without end.

        Args:
            eligible: (node id, broker epoch) -> whether that incarnation is alive and not shutting down (KIP-841).
        """
        if self.in_flight:
            return None
        required_offset = max(self.high_watermark, self.epoch_start_offset)
        for replica in sorted(set(self.replicas) - self.isr_state.isr):
            progress = self.followers.get(replica)
            if progress is None:
                continue
            if progress.end_offset < required_offset or progress.no_room or progress.caught_up_ms < progress.lagged_ms:
                continue
            if progress.durable_start_offset < self.deleted_offset:
                continue
            if replica in degraded.unreachable or (replica in degraded.avoided and self.can_spare(degraded, self.isr)):
                continue
            if eligible(replica, progress.broker_epoch):
                return replica
        return None

    def dispensable(self, degraded: DegradedFollowers, leaving: frozenset[int]) -> frozenset[int]:
        """Return the degraded ISR members if all of them can be removed in addition to `leaving`, otherwise none.

        One that stayed would delay every commit anyway.
        """
        members = (self.isr & degraded.avoided) - leaving
        return (
            members if members and not self.in_flight and self.can_spare(degraded, self.isr - leaving) else frozenset()
        )

    def needed(
        self, degraded: DegradedFollowers, eligible: Callable[[int, int], bool], caught_up_since_ms: int
    ) -> frozenset[int]:
        """Return the degraded followers that the ISR needs back, and that lag no more than a member may.

        The high watermark must wait for them: under constant load, a slow follower would never reach it.
        """
        if self.can_spare(degraded, self.isr):
            return frozenset()
        return frozenset(
            replica
            for replica in degraded.avoided - degraded.unreachable - self.isr
            if replica in self.replicas
            and (progress := self.followers[replica]).end_offset >= self.epoch_start_offset
            and progress.caught_up_ms >= caught_up_since_ms
            and not progress.no_room
            and eligible(replica, progress.broker_epoch)
        )

    def can_spare(self, degraded: DegradedFollowers, isr: frozenset[int]) -> bool:
        """Return whether this ISR has enough members that it can count on."""
        members = isr - degraded.avoided - degraded.stopping
        full = sum(self.followers[member].no_room for member in members if member != self.node_id)
        return len(members) - full >= needed_replicas(self.min_insync_replicas, len(self.replicas))

    def propose_join(self, replica: int) -> Mapping[int, int]:
        """Mark the expansion as in flight. Returns the proposal: node id -> broker epoch (-1 for the leader itself)."""
        assert isinstance(self.isr_state, CommittedIsr), "one ISR change at a time"
        self.isr_state = PendingExpand(self.isr, replica)
        return self._with_epochs(self.isr_state.proposed)

    def lagging(self, log_end_offset: int, lag_time_max_ms: int, now_ms: int) -> frozenset[int]:
        """Return ISR members that have not caught up within `replica.lag.time.max.ms`."""
        if self.in_flight:
            return frozenset()
        return frozenset(
            replica
            for replica, progress in self.followers.items()
            if replica in self.isr
            and progress.end_offset < log_end_offset
            and now_ms - progress.caught_up_ms > lag_time_max_ms
        )

    def note_lag(self, replicas: Iterable[int], now_ms: int) -> None:
        """Record that these followers leave the ISR because they have fallen behind."""
        for replica in replicas:
            self.followers[replica].lagged_ms = now_ms

    def ineligible(self, eligible: Callable[[int, int], bool]) -> frozenset[int]:
        """Return ISR members that have sent messages in this epoch but are no longer eligible (as in `may_join`)."""
        if self.in_flight:
            return frozenset()
        return frozenset(
            replica
            for replica, progress in self.followers.items()
            if replica in self.isr and progress.broker_epoch >= 0 and not eligible(replica, progress.broker_epoch)
        )

    def follower_has_room(self, replica: int, *, room: bool) -> None:
        """Record whether a follower has disk space for more records."""
        progress = self.followers.get(replica)
        if progress is not None:
            progress.no_room = not room

    def follower_starts_at(self, replica: int, local_start_offset: int) -> None:
        """Record the first offset that a follower can serve to consumers."""
        if replica in self.followers:
            self.followers[replica].local_start_offset = local_start_offset

    @property
    def replicated_start_offset(self) -> int:
        """The offset up to which every follower in the maximal ISR has stored the deletions of this epoch."""
        followers = self.isr_state.maximal - {self.node_id}
        return min((self.followers[replica].durable_start_offset for replica in followers), default=self.deleted_offset)

    def follower_was_sent(self, replica: int, end_offset: int) -> None:
        """Record the end of the records that a follower must store soon."""
        if replica in self.followers:
            self.followers[replica].sent_offset = end_offset

    def without_room(self, leaving: frozenset[int]) -> frozenset[int]:
        """Return ISR members with full disks, as many as can be removed in addition to `leaving`.

        Removals below `min.insync.replicas` would gain nothing: those members have the lag time to free some space.
        """
        if self.in_flight:
            return frozenset()
        remaining = self.isr - leaving
        full = sorted(member for member in remaining if member in self.followers and self.followers[member].no_room)
        return frozenset(full[: max(0, len(remaining) - self.effective_min_isr)])

    def propose_leave(self, leaving: frozenset[int]) -> Mapping[int, int]:
        """Mark the shrink as in flight. Returns the proposal: node id -> broker epoch (-1 for the leader itself)."""
        assert isinstance(self.isr_state, CommittedIsr), "one ISR change at a time"
        assert self.node_id not in leaving, "a leader never removes itself"
        self.isr_state = PendingShrink(self.isr, leaving)
        return self._with_epochs(self.isr_state.proposed)

    def proposal_refused(self, partition_epoch: int) -> bool:
        """Drop the proposal made at `partition_epoch`: the controller refused it, and it was sent only once.

        A proposal with an unknown outcome must stay in flight. Returns whether the high watermark moved.
        """
        if partition_epoch != self.partition_epoch or not self.in_flight:
            return False
        self.isr_state = CommittedIsr(self.isr)
        return self.advance_high_watermark()

    def withdrawal(self) -> Mapping[int, int]:
        """Return the proposal that voids the one in flight: the committed ISR (node id -> broker epoch)."""
        return self._with_epochs(self.isr)

    def caught_up_when_appending(self, log_end_offset: int, now_ms: int) -> None:
        """Mark followers that hold the whole log as caught up until now. Called before the log grows."""
        for progress in self.followers.values():
            if progress.end_offset >= log_end_offset:
                progress.caught_up_ms = now_ms

    def _with_epochs(self, members: Iterable[int]) -> Mapping[int, int]:
        return {
            member: self.followers[member].broker_epoch if member in self.followers else -1
            for member in sorted(members)
        }

    def _add_new_followers(self, now_ms: int) -> None:
        for replica in self.replicas:
            if replica != self.node_id and replica not in self.followers:
                self.followers[replica] = FollowerProgress(caught_up_ms=now_ms)

    def advance_high_watermark(self) -> bool:
        """Set the high watermark to the smallest durable end in the maximal ISR and `awaited`; it never decreases.

        It does not move while it `is_held`, or while fewer than `min.insync.replicas` are in sync (KIP-966): records
        that only one node holds would be lost with it.
        """
        if self.is_held:
            return False
        if not self.has_enough_replicas:
            return False
        lowest = self.own_end_offset
        for replica in self.isr_state.maximal:
            if replica != self.node_id:
                lowest = min(lowest, self.followers[replica].end_offset)
        for replica in self.awaited:
            lowest = min(lowest, self.followers[replica].end_offset)
        if lowest <= self.high_watermark:
            return False
        self.high_watermark = lowest
        return True
