"""The share coordinator: it stores the snapshots in one partition of `__share_group_state`.

Its only write is a compare-and-set. So of two leaders that have read the same state, only one can act on it, and a
request that arrives late changes nothing.
"""

import random
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple
from uuid import UUID

from msgspec import Struct

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.coordination.step import CoordinatorStep, PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.limits.share_limit import ShareLimit
from ottla.cluster.shares.core.errors import FencedStateEpochError, TooManySharePartitionsError
from ottla.cluster.shares.core.records import SharePartitionKey, ShareSnapshot, ShareStateRecord, decode_record
from ottla.kraft.metadata.config_engine import INT32_MAX

STATES_MAX = 20_000
"""The most share-partitions of one coordinator."""
STATES_PER_STEP = 200
"""The number of states that are decoded or deleted at once."""

ShareStep = CoordinatorStep[ShareStateRecord]


class StateVersion(NamedTuple):
    """Identifies what a key holds. A key without a state has the snapshot epoch -1."""

    state_epoch: int
    snapshot_epoch: int

    def successor(self) -> StateVersion:
        """Return the version of the next snapshot."""
        return StateVersion(self.state_epoch, (self.snapshot_epoch + 1) % INT32_MAX)


class StoredState(Struct, frozen=True, array_like=True):
    """The committed state of a key, if it has one, and the version that the next write must name."""

    version: StateVersion
    snapshot: ShareSnapshot | None


class ShareCoordinator:
    """Holds the committed snapshots. Refusals are raised before anything changes."""

    def __init__(self, rng: random.Random) -> None:
        self.snapshots: dict[SharePartitionKey, ShareSnapshot] = {}
        self.limit = ShareLimit[SharePartitionKey](STATES_MAX, "a share coordinator", "share-partitions")
        """It also counts the states that are being created."""
        self._writing: set[SharePartitionKey] = set()
        self._undecoded: dict[bytes, bytes] = {}
        self._next_state_epoch = rng.randrange(INT32_MAX)
        """It changes with each deletion and each coordinator, so a late write cannot bring a deleted state back."""

    def state_of(self, key: SharePartitionKey) -> StoredState:
        """Return what a key holds."""
        snapshot = self.snapshots.get(key)
        if snapshot is None:
            return StoredState(StateVersion(self._next_state_epoch, -1), None)
        return StoredState(StateVersion(snapshot.state_epoch, snapshot.snapshot_epoch), snapshot)

    def write(self, key: SharePartitionKey, expected: StateVersion, snapshot: ShareSnapshot | None) -> ShareStep:
        """Replace the expected version with a snapshot, or delete it. A repetition of the last write succeeds.

        Raises FencedStateEpochError, TooManySharePartitionsError, and CoordinatorNotAvailableError until an earlier
        write of the key is committed.
        """
        if key in self._writing:
            raise CoordinatorNotAvailableError(f"the state of {key.coordinator_key} is being written: try again")
        stored = self.state_of(key)
        if snapshot is not None and snapshot == stored.snapshot:
            return ShareStep()
        has_newer_leader = stored.snapshot and snapshot and stored.snapshot.leader_epoch > snapshot.leader_epoch
        if expected != stored.version or has_newer_leader:
            raise FencedStateEpochError(f"the state of {key.coordinator_key} has changed since it was read")
        if stored.snapshot is None and snapshot is not None:
            if refusal := self.limit.refusal(snapshot.owner):
                raise TooManySharePartitionsError(f"share group {key.group_id} cannot start a partition, as {refusal}")
            self.limit.count(key, snapshot.owner)
        return self._store([ShareStateRecord(key, snapshot)])

    def delete_topics(self, topic_ids: Collection[UUID]) -> ShareStep:
        """Delete some of the states of deleted topics."""
        keys = (key for key in self.snapshots if key.topic_id in topic_ids and key not in self._writing)
        return self._store([ShareStateRecord(key, None) for key in islice(keys, STATES_PER_STEP)])

    def _store(self, records: list[ShareStateRecord]) -> ShareStep:
        keys = [record.key for record in records]
        self._writing.update(keys)

        def end_write(_cause: object = None) -> ShareStep:
            self._writing.difference_update(keys)
            for key in keys:
                if key not in self.snapshots:
                    self.limit.discard(key)
            return ShareStep()

        return ShareStep(records, on_commit=end_write, on_failure=end_write)

    def replay(self, records: Sequence[ShareStateRecord]) -> None:
        """Apply committed records."""
        for key, snapshot in records:
            if snapshot is None:
                self.snapshots.pop(key, None)
                self.limit.discard(key)
                self._next_state_epoch = (self._next_state_epoch + 1) % INT32_MAX
            else:
                self.snapshots[key] = snapshot
                self.limit.count(key, snapshot.owner)

    def read(self, key: bytes, value: bytes | None, _now: Timestamps) -> None:
        """Load one record. Only the last one of each key is decoded, in `read_all`."""
        if value is None:
            self._undecoded.pop(key, None)
        else:
            self._undecoded[key] = value

    def read_all(self) -> Iterator[None]:
        """Decode the loaded records in steps."""
        while self._undecoded:
            key, snapshot = decode_record(*self._undecoded.popitem())
            self.replay([ShareStateRecord(key, snapshot)])
            if len(self.snapshots) % STATES_PER_STEP == 0 or len(snapshot.batches) > STATES_PER_STEP:
                yield

    def loaded(self, _now: Timestamps) -> ShareStep:
        """Start serving."""
        return ShareStep()

    def expire(self, _key: str, _now: Timestamps) -> ShareStep:
        """Do nothing: a state has no timeout."""
        return ShareStep()

    def next_deadline_ms(self, _key: str) -> None:
        """Return None: a state has no timeout."""

    def deadlines(self) -> Iterable[tuple[str, int]]:
        """Return nothing: a state has no timeout."""
        return ()


class _StateRequest(Struct, frozen=True, array_like=True, tag=True):
    share_partition: SharePartitionKey

    @property
    def key(self) -> str:
        """Return the key that chooses the coordinator."""
        return self.share_partition.coordinator_key


class ReadState(_StateRequest, frozen=True):
    """Read the state of a share-partition. The answer may be outdated, in which case the next write fails."""

    def decide(
        self, coordinator: ShareCoordinator, pending_reply: PendingReply[StoredState], _now: Timestamps
    ) -> ShareStep:
        """Answer with the committed state."""
        return ShareStep().answer(pending_reply, coordinator.state_of(self.share_partition))


class WriteState(_StateRequest, frozen=True):
    """Replace or delete the state of a share-partition, if it has the expected version."""

    expected: StateVersion
    snapshot: ShareSnapshot | None

    def decide(
        self, coordinator: ShareCoordinator, pending_reply: PendingReply[StoredState], _now: Timestamps
    ) -> ShareStep:
        """Store the snapshot. The answer has only the new version."""
        step = coordinator.write(self.share_partition, self.expected, self.snapshot)
        return step.answer(pending_reply, StoredState(self.expected.successor(), None))


class DeleteTopicStates(Struct, frozen=True):
    """Delete states of deleted topics. The answer says whether there were any; repeat it until there are none."""

    topic_ids: Collection[UUID]
    key: str = ""

    def decide(self, coordinator: ShareCoordinator, pending_reply: PendingReply[bool], _now: Timestamps) -> ShareStep:
        """Store the tombstones."""
        step = coordinator.delete_topics(self.topic_ids)
        return step.answer(pending_reply, bool(step.records))
