"""Creates, resets and deletes the states of share-partitions for the groups that this broker coordinates.

A group records a partition as initializing before its state is created or changed, and as initialized afterwards. So a
member only gets a partition whose start offset is stored, and the group knows of every state that it has.
"""

import asyncio
import random
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from itertools import batched
from uuid import UUID
from weakref import WeakValueDictionary

from msgspec.structs import replace

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.coordinators import Coordinators
from ottla.cluster.groups.share.state import NO_GROUP, SharePartitions
from ottla.cluster.peers.network import PeerGoneError
from ottla.cluster.peers.rpc import RpcEndpoint
from ottla.cluster.services.metadata_view import MetadataView
from ottla.cluster.shares.core.errors import TooManySharePartitionsError
from ottla.cluster.shares.core.group_requests import BeginChange, StatesDeleted, StatesStored
from ottla.cluster.shares.core.records import SharePartitionKey
from ottla.cluster.shares.leader import WRITE_TIMEOUT_S
from ottla.cluster.shares.messages import Action, AskIntent, Intent, LoadSharePartition, SharePartitionOffsets
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import UnknownTopicError

INITIALIZE_S = 1.0
"""How long a heartbeat waits for the start offsets of new partitions. Later heartbeats bring the others."""
PARTITIONS_PER_STEP = 200
"""The number of requests to leaders that are in flight at once."""

GroupShard = CoordinatorShard[Coordinator]
Results = dict[SharePartitionKey, SharePartitionOffsets | OttlaError]


class GroupStates:
    """Tells the leaders of partitions what their states should be. One change of a group runs at a time."""

    def __init__(
        self,
        coordinators: Coordinators,
        metadata_view: MetadataView,
        lease: BrokerLease,
        rng: random.Random,
        loads: Callable[[], RpcEndpoint[LoadSharePartition, SharePartitionOffsets]],
    ) -> None:
        self.loads = loads
        """Returns the endpoint of the leaders, which are created later because they call this object."""
        self._coordinators = coordinators
        self._metadata_view = metadata_view
        self._lease = lease
        self._rng = rng
        self._locks = WeakValueDictionary[str, asyncio.Lock]()
        self._changes: dict[SharePartitionKey, tuple[GroupShard, Intent]] = {}
        self.deleting: set[str] = set()
        """The groups whose states are being deleted. No member may join, or the deletion would be refused halfway."""

    async def handle_rpc(self, request: AskIntent) -> Intent:
        """Tell a leader what to do with a state that it has read."""
        key = request.key
        # A replaced coordinator could undo what its successor has done.
        await self._lease.confirm_roles()
        shard = self._coordinators.shard(key.group_id)
        group = shard.require_loaded().groups.share.groups.get(key.group_id)
        state = NO_GROUP if group is None else group.committed
        if key in self._changes and self._changes[key][0] is shard:
            return replace(self._changes[key][1], owner=state.owner)
        topic = state.topics.get(key.topic_id)
        if topic is None or not (key.partition in topic.initialized or key.partition in topic.initializing):
            return Intent(Action.REFUSE)
        return Intent(Action.RESUME if key.partition in topic.initialized else Action.INITIALIZE, owner=state.owner)

    async def initialize(self, shard: GroupShard, group_id: str, partitions: SharePartitions) -> None:
        """Store the start offsets of as many of these partitions as is possible in a moment.

        Raises TooManySharePartitionsError, which no repetition ends.
        """
        results: Results = {}
        lock = self._locks.setdefault(group_id, asyncio.Lock())
        try:
            async with asyncio.timeout(INITIALIZE_S):
                await lock.acquire()
        except TimeoutError:
            return
        try:
            topics = shard.require_loaded().groups.share.current(group_id).topics
            keys = [
                key
                for key in keys_of(group_id, partitions)
                if key.topic_id in topics and key.partition in topics[key.topic_id].initializing
            ]
            # A random choice, so that unavailable partitions do not hold up the others forever.
            keys = self._rng.sample(keys, min(len(keys), PARTITIONS_PER_STEP))
            with suppress(TimeoutError):
                async with asyncio.timeout(INITIALIZE_S):
                    await self._load(keys, results, has_change=False)
            await shard.call_within(StatesStored(group_id, _succeeded(results)), WRITE_TIMEOUT_S)
        finally:
            lock.release()
        for result in results.values():
            if isinstance(result, OttlaError) and result.code is TooManySharePartitionsError.code:
                raise TooManySharePartitionsError(str(result))

    async def describe(self, keys: Collection[SharePartitionKey]) -> Results:
        """Return the progress in initialized partitions, as their leaders report it."""
        results: Results = {}
        await self._load(keys, results, has_change=False)
        return results

    async def reset(self, group_id: str, principal: str, offsets: Mapping[SharePartitionKey, int]) -> Results:
        """Set start offsets, and forget what was delivered. Raises NonEmptyGroupError, and other CoordinatorErrors."""
        shard = self._coordinators.shard(group_id)
        async with self._locks.setdefault(group_id, asyncio.Lock()):
            await shard.call_within(BeginChange(group_id, _by_topic(offsets), principal), WRITE_TIMEOUT_S)
            results = await self._change(shard, {key: Intent(Action.RESET, offsets[key]) for key in offsets})
            if stored := _succeeded(results):
                await shard.call_within(StatesStored(group_id, stored), WRITE_TIMEOUT_S)
        return results

    async def delete(self, group_id: str, topic_ids: Collection[UUID] | None = None) -> dict[UUID, OttlaError]:
        """Delete a group's states in some topics or in all, and return why some remain.

        Raises NonEmptyGroupError, GroupIdNotFoundError, and other CoordinatorErrors.
        """
        shard = self._coordinators.shard(group_id)
        async with self._locks.setdefault(group_id, asyncio.Lock()):
            state = shard.require_loaded().share_groups(group_id).current(group_id)
            topics = {key: topic for key, topic in state.topics.items() if topic_ids is None or key in topic_ids}
            partitions = {topic_id: topic.partitions for topic_id, topic in topics.items()}
            initialized = keys_of(group_id, {topic_id: topic.initialized for topic_id, topic in topics.items()})
            self.deleting.add(group_id)
            try:
                await shard.call_within(BeginChange(group_id, partitions, state.owner), WRITE_TIMEOUT_S)
                # A partition without a leader is found before anything is deleted.
                if not (errors := self._failed_topics(await self.describe(initialized))):
                    intents = dict.fromkeys(keys_of(group_id, partitions), Intent(Action.DELETE))
                    errors = self._failed_topics(await self._change(shard, intents))
                    await shard.call_within(StatesDeleted(group_id, partitions.keys() - errors.keys()), WRITE_TIMEOUT_S)
                    return errors
            finally:
                self.deleting.remove(group_id)
        unchanged = CoordinatorNotAvailableError("a partition of another topic is not available: try again")
        return dict.fromkeys(partitions, unchanged) | errors

    def _failed_topics(self, results: Results) -> dict[UUID, OttlaError]:
        """Return an error of each topic that exists. The share coordinators delete the states of the others."""
        return {
            key.topic_id: result
            for key, result in results.items()
            if isinstance(result, OttlaError) and key.topic_id in self._metadata_view.image.topics_by_id
        }

    async def delete_all(self, group_id: str) -> None:
        """Delete all states of a group, before the group itself. Raises the errors of `delete`."""
        if await self.delete(group_id):
            # The caller may have no right to know the topics.
            raise CoordinatorNotAvailableError(
                f"share group {group_id} has an unavailable partition: see `ottla cluster check`, and try again"
            )

    async def _change(self, shard: GroupShard, intents: Mapping[SharePartitionKey, Intent]) -> Results:
        results: Results = {}
        self._changes |= {key: (shard, intent) for key, intent in intents.items()}
        try:
            await self._load(intents, results, has_change=True)
        finally:
            for key in intents:
                del self._changes[key]
        return results

    async def _load(self, keys: Collection[SharePartitionKey], results: Results, *, has_change: bool) -> None:
        """Let the leaders load share-partitions, and add each result as it arrives."""

        async def load(key: SharePartitionKey) -> None:
            topic = self._metadata_view.image.topics_by_id.get(key.topic_id)
            try:
                if topic is None:
                    raise UnknownTopicError(f"no topic has the id {key.topic_id}")
                request = LoadSharePartition(key, topic.name, has_change)
                results[key] = await self.loads().call_target(request, WRITE_TIMEOUT_S, WRITE_TIMEOUT_S)
            except PeerGoneError as error:
                results[key] = CoordinatorNotAvailableError(f"{error}: try again")
            except OttlaError as error:
                results[key] = error

        ordered = list(keys)
        for part in batched(ordered, PARTITIONS_PER_STEP, strict=False):
            await asyncio.gather(*map(load, part))


def keys_of(group_id: str, partitions: SharePartitions) -> list[SharePartitionKey]:
    """Return the keys of a group's partitions."""
    return [
        SharePartitionKey(group_id, topic_id, number)
        for topic_id, numbers in partitions.items()
        for number in sorted(numbers)
    ]


def _by_topic(keys: Collection[SharePartitionKey]) -> dict[UUID, list[int]]:
    partitions: dict[UUID, list[int]] = {}
    for key in keys:
        partitions.setdefault(key.topic_id, []).append(key.partition)
    return partitions


def _succeeded(results: Results) -> dict[UUID, list[int]]:
    return _by_topic([key for key, result in results.items() if not isinstance(result, OttlaError)])
