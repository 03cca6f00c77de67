"""Asks all coordinators where their groups are in some topics."""

import asyncio
import sys
from collections.abc import Collection, Mapping, Sequence
from uuid import UUID

from msgspec import Struct

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.groups.coordinators import Coordinators
from ottla.cluster.messaging.finished.positions import (
    GroupPosition,
    SurveyedTopic,
    finished,
    group_positions,
    share_position,
)
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcEndpoint, RpcMethod
from ottla.cluster.replication.partition import Partition
from ottla.cluster.services.delete_records import FindFinished, Finished
from ottla.cluster.shares.core.coordinator import ReadState, StoredState, WriteState
from ottla.cluster.shares.core.records import SharePartitionKey
from ottla.common.concurrency import map_at_once, run_to_their_ends
from ottla.common.formats import LEVEL_9
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError, PolicyViolationError
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC, is_internal
from ottla.kraft.metadata_cache import Metadata

SURVEY_S = 5.0
READS_AT_ONCE = 200

Positions = Mapping[tuple[UUID, int], Sequence[GroupPosition]]
"""By topic id and partition."""


class AskPositions(Struct, frozen=True):
    """Asks a node about the groups in some partitions of `__consumer_offsets`, all of which it must lead."""

    shards: Sequence[int]
    topics: Mapping[str, SurveyedTopic]


class KnownPositions(Struct, frozen=True):
    """The lowest position of each partition and leader epoch, and the keys under which share groups have theirs."""

    lowest: Sequence[GroupPosition]
    shared: Sequence[SharePartitionKey]


GROUP_POSITIONS: RpcMethod[AskPositions, KnownPositions] = RpcMethod(
    "GroupPositions", AskPositions, KnownPositions, TrafficClass.CLIENTS
)


class GroupSurvey:
    """Finds the positions of all groups, and answers for those that this node coordinates."""

    def __init__(
        self,
        coordinators: Coordinators,
        share_states: RpcEndpoint[ReadState | WriteState, StoredState],
        metadata: Metadata,
        lease: BrokerLease,
        rpc: PeerRpc,
    ) -> None:
        self._coordinators = coordinators
        self._share_states = share_states
        self._metadata = metadata
        self._lease = lease
        self._nodes = rpc.register(GROUP_POSITIONS, self)

    def for_one_request(self) -> FindFinished:
        """Return a function that asks the coordinators once for each topic, however many partitions it gets."""
        known, lock = dict[str, Positions | OttlaError](), asyncio.Lock()

        async def find(partition: Partition) -> Finished:
            check_has_jobs(partition)
            async with lock:
                if partition.topic not in known:
                    try:
                        known[partition.topic] = await self.positions([partition.topic])
                    except OttlaError as error:
                        known[partition.topic] = error
            if isinstance(positions := known[partition.topic], OttlaError):
                raise positions
            return finished_in(partition, positions)

        return find

    async def positions(self, names: Collection[str]) -> Positions:
        """Return the positions in these topics. Raises InvalidRequestError below metadata level 9, and
        CoordinatorNotAvailableError unless all of them are known.
        """
        if self._metadata.image.metadata_level < LEVEL_9:
            raise InvalidRequestError(
                "deleting finished records needs metadata level 9: see `ottla cluster describe` and "
                "docs/operations/upgrades.md"
            )
        try:
            async with asyncio.timeout(SURVEY_S):
                found = await self._ask_coordinators(names)
        except (OttlaError, TimeoutError) as error:
            # The reason may name a group that the client has no right to see.
            raise CoordinatorNotAvailableError(
                "the positions of some groups are unknown at the moment, so nothing was deleted: try again, and see "
                "`ottla cluster check`"
            ) from error
        by_partition: dict[tuple[UUID, int], list[GroupPosition]] = {}
        for position in found:
            by_partition.setdefault((position.topic_id, position.partition), []).append(position)
        return by_partition

    async def _ask_coordinators(self, names: Collection[str]) -> list[GroupPosition]:
        image = self._metadata.image
        if image.restore.key and not image.restore.is_complete:
            raise CoordinatorNotAvailableError("the groups are being restored")
        if (offsets_topic := image.topic(OFFSETS_TOPIC)) is None:
            return []
        existing = filter(None, map(image.topic, names))
        topics = {topic.name: SurveyedTopic(topic.topic_id, len(topic.partitions)) for topic in existing}
        shards: dict[int, list[int]] = {}
        for number, registration in offsets_topic.partitions.items():
            shards.setdefault(registration.leader, []).append(number)
        answers = await run_to_their_ends(
            self._nodes.call(node_id, AskPositions(numbers, topics), SURVEY_S) for node_id, numbers in shards.items()
        )

        async def read(key: SharePartitionKey) -> GroupPosition:
            return share_position(key, (await self._share_states.call_target_once(ReadState(key), SURVEY_S)).snapshot)

        shared = await map_at_once(read, [key for answer in answers for key in answer.shared], READS_AT_ONCE)
        return [*(position for answer in answers for position in answer.lowest), *shared]

    async def handle_rpc(self, request: AskPositions) -> KnownPositions:
        """Answer for the groups of this node. Raises CoordinatorError."""
        # A replaced coordinator would not know of a new group, or of a reset.
        await self._lease.confirm_roles()
        lowest, shared = dict[tuple[UUID, int, int], GroupPosition](), list[SharePartitionKey]()
        yield_budget = YieldBudget()
        for number in request.shards:
            shard = self._coordinators.shard_at(number)
            for group in shard.require_loaded().group_ids():
                for position in list(group_positions(shard.require_loaded(), group, request.topics)):
                    if isinstance(position, SharePartitionKey):
                        shared.append(position)
                    else:
                        key = position.topic_id, position.partition, position.leader_epoch
                        if key not in lowest or position.offset < lowest[key].offset:
                            lowest[key] = position
                await yield_budget.pause()
        return KnownPositions(list(lowest.values()), shared)


def check_has_jobs(partition: Partition) -> None:
    """Raise PolicyViolationError if the partition's records are needed although they were read."""
    if is_internal(partition.topic):
        raise PolicyViolationError(f"{partition.topic} is a group's own topic, whose records no commit finishes")
    if partition.log.config.compacts:
        raise PolicyViolationError(f"{partition.topic} is compacted, so its records are state that nobody finishes")


def finished_in(partition: Partition, positions: Positions) -> Finished:
    """Return how far all groups have finished a replica."""

    def common_end(epoch: int) -> int:
        is_intact = epoch >= partition.unclean_epoch
        return sys.maxsize if is_intact else partition.log.end_offset_for_epoch(epoch).end_offset

    return finished(
        positions.get(partition.identity, ()), range(partition.start_offset, partition.high_watermark), common_end
    )
