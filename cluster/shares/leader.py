"""Serves one share-partition on the leader of its partition: loads the state, expires locks, and stores changes."""

import asyncio
import logging
from typing import NamedTuple

from msgspec.structs import replace

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.counters import ShareCounters
from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.event_loop.retry import RetryTimeoutError, retry_with_backoff
from ottla.cluster.groups.settings_source import GroupSettingsSource
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.peers.network import PeerGoneError
from ottla.cluster.peers.rpc import RpcEndpoint
from ottla.cluster.replication.partition import Partition
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.fetch import Isolation
from ottla.cluster.services.metadata_view import MetadataView
from ottla.cluster.services.offsets import OffsetQuery, OffsetService
from ottla.cluster.shares.core.coordinator import ReadState, StateVersion, StoredState, WriteState
from ottla.cluster.shares.core.errors import TooManySharePartitionsError, UnknownSharePartitionError
from ottla.cluster.shares.core.partition import InFlight, SharePartition
from ottla.cluster.shares.core.records import SharePartitionKey, ShareSnapshot
from ottla.cluster.shares.messages import Action, AskIntent, Intent, SharePartitionOffsets
from ottla.common.callbacks import Callbacks
from ottla.common.clock import Clock
from ottla.common.concurrency import wait_for_event
from ottla.common.rounds import SMALL_SHARE, RoundLimiter
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.recovery import LEADER_EPOCHS
from ottla.kraft.metadata.share_config import ShareSettings
from ottla.kraft.metadata.topic_names import SHARE_STATE_TOPIC
from ottla.storage.leader_epochs import LeaderEpochs

WRITE_TIMEOUT_S = 5.0
"""How long a request waits for its write. Kafka's share.coordinator.write.timeout.ms."""
STALLED_MS = 1_000
"""While a write has taken longer, no records are acquired: they would hold up those of other partitions."""
IDLE_MS = 60_000
"""A share-partition without locks, delays and requests leaves the memory after this time."""
EPOCHS_MAX = 8
"""The leader epochs that a snapshot has, to find where the log of an uncleanly elected leader differs."""

Outcome = asyncio.Future[OttlaError | None]
"""Completes with None when something is stored, or with the reason why that is not known."""


class LeaderDependencies(NamedTuple):
    """What the share-partitions of a broker have in common."""

    states: RpcEndpoint[ReadState | WriteState, StoredState]
    intents: RpcEndpoint[AskIntent, Intent]
    offsets: OffsetService
    metadata_view: MetadataView
    settings: GroupSettingsSource
    clock: Clock
    counters: ShareCounters
    limited_log: RateLimitedLogger
    load_starts: RoundLimiter
    """Limits the loads that begin in one iteration of the event loop: one request may need thousands."""


class SharePartitionLeader:
    """Owns a share-partition for a part of one leader epoch. It is loading, then serving, then closed.

    One write is in flight at a time, and the next one has all changes since. Acquisitions wait for a write, too,
    although no lock is stored: it proves that no other leader has taken over, which could have completed the records.
    """

    def __init__(self, key: SharePartitionKey, partition: Partition, node: LeaderDependencies) -> None:
        self.key = key
        self.partition = partition
        self.leader_epoch = partition.leader_epoch
        self.loaded: Outcome = asyncio.get_running_loop().create_future()
        self.error: OttlaError | None = None
        """Why it is closed."""
        self.on_change: Callbacks[()] = Callbacks()
        """Runs when a waiting fetch should look again."""
        self.bytes_per_offset: int | None = None
        """The average of the last read, from which the size of the next one follows."""
        self.used_ms = node.clock.now_ms()
        """The monotonic time of the last call of `records`."""
        self._node = node
        self._records: SharePartition | None = None
        self._stored: ShareSnapshot | None = None
        self._next_write: Outcome | None = None
        self._current_write: Outcome | None = None
        self._write_began_ms = 0
        self._wake = asyncio.Event()

    @property
    def _settings(self) -> ShareSettings:
        return self._node.settings.current().share_settings(self.key.group_id)

    @property
    def is_stalled(self) -> bool:
        """Whether the share coordinator has not answered for a while."""
        return self._current_write is not None and self._node.clock.now_ms() - self._write_began_ms > STALLED_MS

    @property
    def is_full(self) -> bool:
        """Whether released records keep new ones from being delivered."""
        return self._records is not None and self._records.is_full

    def records(self) -> SharePartition | None:
        """Return the locks as of now, or None unless it is serving. Call `store` after changing them."""
        records = self._records
        if records is not None:
            self.used_ms = self._node.clock.now_ms()
            records.settings = self._settings
            records.log_start_moved(self.partition.start_offset)
            records.expire(self.used_ms)
            if records.has_changes and self._next_write is None:
                self.store()
        return records

    def store(self) -> Outcome:
        """Store all changes so far. The write begins when the caller yields, so it takes further changes along."""
        assert self.error is None, "a closed share-partition has no records to change"
        if self._next_write is None:
            self._next_write = asyncio.get_running_loop().create_future()
            self._wake.set()
        return self._next_write

    def offsets(self) -> SharePartitionOffsets:
        """Return the stored progress of a loaded share-partition."""
        if self._stored is None:
            return SharePartitionOffsets()
        stored = self._stored
        if self.partition.start_offset > stored.start_offset and (records := self.records()) is not None:
            stored = replace(stored, start_offset=records.start_offset, batches=records.state_batches())
        lag = stored.lag(self.partition.high_watermark)
        return SharePartitionOffsets(stored.start_offset, self.leader_epoch, lag, stored.complete_count)

    def close(self, error: OttlaError) -> None:
        """Give up the locks and everything that is not stored. Waiting requests get the error."""
        if self.error is None:
            self.error, self._records = error, None
            for outcome in (self.loaded, self._current_write, self._next_write):
                if outcome is not None and not outcome.done():
                    outcome.set_result(error)
            self.on_change.run()

    async def run_share_partition(self, *, has_change: bool) -> None:
        """Load the state and serve, until it is idle or another leader has changed it. Cancel it after `close`."""
        self.partition.on_commit.add(self.on_change.run)
        try:
            await self._node.load_starts.next_round(SMALL_SHARE)
            await retry_with_backoff(
                lambda _: self._load(has_change=has_change),
                WRITE_TIMEOUT_S,
                retry_on=(ErrorCode.FENCED_STATE_EPOCH, ErrorCode.OFFSET_NOT_AVAILABLE),
            )
            self.loaded.set_result(None)
            await self._serve()
            self.close(self._unknown())
        except (RetryTimeoutError, OttlaError) as error:
            self.close(self._error_for_clients(error))
        finally:
            self.partition.on_commit.discard(self.on_change.run)

    def _error_for_clients(self, error: RetryTimeoutError | OttlaError) -> OttlaError:
        if isinstance(error, UnknownSharePartitionError):
            return error
        if isinstance(error, OttlaError) and error.code is ErrorCode.FENCED_STATE_EPOCH:
            return NotLeaderOrFollowerError(f"another leader of {self.partition.name} has changed the state: {error}")
        self._log(logging.WARNING, "share-partition not available", reason=str(error))
        if isinstance(error, OttlaError) and error.code is TooManySharePartitionsError.code:
            return error
        return CoordinatorNotAvailableError(f"group {self.key.group_id} cannot use {self.partition.name}: {error}")

    def _unknown(self) -> UnknownSharePartitionError:
        return UnknownSharePartitionError(f"share group {self.key.group_id} has no state for {self.partition.name}")

    def _log(self, level: int, event: str, **fields: object) -> None:
        self._node.limited_log.write(level, event, group=self.key.group_id, partition=self.partition.name, **fields)

    async def _load(self, *, has_change: bool) -> None:
        """Read the state, adjust it, and write it back. The write fences earlier leaders, and proves the read."""
        node = self._node
        if node.metadata_view.image.topic(SHARE_STATE_TOPIC) is None:
            # The read would create the topic, for any group id that a client sends.
            await self._ask_intent()
        state = await node.states.call_target(ReadState(self.key), WRITE_TIMEOUT_S)
        snapshot, intent = state.snapshot, Intent(Action.RESUME)
        if has_change or snapshot is None:
            intent = await self._ask_intent()
        if intent.action is Action.DELETE:
            await node.states.call_target(WriteState(self.key, state.version, None), WRITE_TIMEOUT_S)
            return
        if snapshot is None or intent.action is Action.RESET:
            records = SharePartition(self._settings, await self._start_offset(intent))
            snapshot = snapshot and replace(snapshot, given_up=(), given_up_wall_ms=0)
            self._log(
                logging.INFO, "share group starts", offset=records.start_offset, reason=intent.action.name.lower()
            )
        else:
            if snapshot.leader_epoch < self.leader_epoch:
                snapshot = self._without_lost_records(snapshot)
            records = SharePartition(self._settings, snapshot.start_offset, snapshot.batches)
        records.log_start_moved(self.partition.start_offset)
        if snapshot is None:
            state_epoch, snapshot_epoch = state.version
            snapshot = ShareSnapshot(snapshot_epoch, state_epoch, -1, -1, node.clock.wall_ms(), -1, owner=intent.owner)
        write, _ = self._write_request(records, replace(snapshot, epochs=self._epochs().entries()[-EPOCHS_MAX:]))
        await node.states.call_target(write, WRITE_TIMEOUT_S)
        self._records, self._stored = records, write.snapshot

    async def _ask_intent(self) -> Intent:
        intent = await self._node.intents.call_target(AskIntent(self.key), WRITE_TIMEOUT_S)
        if intent.action is Action.REFUSE:
            raise self._unknown()
        return intent

    async def _start_offset(self, intent: Intent) -> int:
        if intent.start_offset >= 0:
            return min(intent.start_offset, self.partition.log.log_end_offset)
        settings, offsets, partition = self._settings, self._node.offsets, self.partition
        if intent.action is Action.RESUME or settings.auto_offset_reset == "earliest":
            return partition.start_offset
        isolation = Isolation.READ_STABLE if settings.reads_committed else Isolation.READ_UNCOMMITTED
        # The end comes first: a record that arrives between the two lookups must not be skipped.
        end = await offsets.find(THIS_BROKER, partition.topic, self.key.partition, OffsetQuery.LATEST, -1, isolation)
        start = end
        if end.error is None and (duration_ms := settings.reset_duration_ms) is not None:
            since_ms = max(0, self._node.clock.wall_ms() - duration_ms)
            query = OffsetQuery.TIMESTAMP
            start = await offsets.find(THIS_BROKER, partition.topic, self.key.partition, query, since_ms, isolation)
        if start.error is not None:
            raise start.error
        return start.offset if start.offset >= 0 else end.offset

    def _without_lost_records(self, snapshot: ShareSnapshot) -> ShareSnapshot:
        """Return a state that delivers the records that have replaced lost ones, as a consumer does after KIP-320."""
        partition = self.partition
        # A restored partition continues far above its leader epochs, and does not know which of them were unclean.
        is_restored = self.leader_epoch - snapshot.leader_epoch > LEADER_EPOCHS // 2
        if is_restored or partition.unclean_epoch > snapshot.leader_epoch:
            # Without a common epoch, the two logs may differ at any offset.
            end_offset = max(partition.start_offset, self._epochs().common_end(snapshot.epochs))
        else:
            end_offset = partition.log.end_offset_for_epoch(snapshot.leader_epoch).end_offset
        if not 0 <= end_offset < snapshot.end_offset:
            return snapshot
        self._log(logging.WARNING, "share group was beyond the log", was=snapshot.end_offset, now=end_offset)
        return snapshot.truncated(end_offset)

    def _epochs(self) -> LeaderEpochs:
        """Return the leader epochs of the partition. A tiered log forgets those of its deleted segments."""
        log = self.partition.log
        uploaded = [
            (epoch, offset) for epoch, offset in self.partition.remote.epochs if offset < log.local_start_offset
        ]
        return LeaderEpochs([*uploaded, *log.state.epochs.entries()])

    async def _serve(self) -> None:
        """Expire locks and write, until the share-partition is idle. It returns at once after a deletion."""
        clock = self._node.clock
        while (records := self._records) is not None:
            records.expire(clock.now_ms())
            if records.has_changes or self._next_write is not None:
                await self._write(records)
                continue
            self._offer(records)
            is_used = records.first_deadline_ms is not None or len(self.on_change)
            if not is_used and clock.now_ms() - self.used_ms >= IDLE_MS:
                return
            wait_ms = IDLE_MS if records.first_deadline_ms is None else records.first_deadline_ms - clock.now_ms()
            self._wake.clear()
            await wait_for_event(self._wake, wait_ms / 1000 + 0.001)

    def _offer(self, records: SharePartition) -> None:
        """Wake the waiting fetches if a change has made records available."""
        if (offset := records.next_offset()) is not None and offset < self.partition.high_watermark:
            self.on_change.run()

    def _write_request(self, records: SharePartition, previous: ShareSnapshot) -> tuple[WriteState, list[InFlight]]:
        batches, over_limit = records.take_state()
        version = StateVersion(previous.state_epoch, previous.snapshot_epoch)
        snapshot = replace(
            previous,
            snapshot_epoch=version.successor().snapshot_epoch,
            leader_epoch=self.leader_epoch,
            start_offset=records.start_offset,
            written_wall_ms=self._node.clock.wall_ms(),
            batches=batches,
        ).with_given_up([range(each.first_offset, each.end_offset) for each in over_limit])
        return WriteState(self.key, version, snapshot), over_limit

    async def _write(self, records: SharePartition) -> None:
        """Repeat one write until it succeeds. Raises FencedStateEpochError and other errors that are permanent."""
        assert self._stored is not None
        self._current_write, self._next_write = self.store(), None
        self._write_began_ms = self._node.clock.now_ms()
        write, over_limit = self._write_request(records, self._stored)
        self._offer(records)
        while self._stored is not write.snapshot:
            try:
                await self._node.states.call_target(write, WRITE_TIMEOUT_S)
                self._stored = write.snapshot
            except PeerGoneError as error:
                self._log(logging.WARNING, "share state not stored yet", reason=str(error))
        self._current_write.set_result(None)
        self._current_write = None
        for first_offset, end_offset, _, deliveries, *_ in over_limit:
            self._node.counters.over_delivery_limit += end_offset - first_offset
            offsets = f"{first_offset}" if end_offset == first_offset + 1 else f"{first_offset}-{end_offset - 1}"
            self._log(logging.WARNING, "delivery limit reached: record archived", offset=offsets, deliveries=deliveries)
