"""Committed offsets over the Kafka protocol. Requests have topic names, or topic ids since version 10 (KIP-848)."""

from collections.abc import Mapping
from functools import partial
from uuid import UUID

from ottla.cluster.event_loop.yield_budget import YieldBudget, collect_in_pieces, group_in_pieces
from ottla.cluster.groups.offsets import CommittedOffset, OffsetPartition
from ottla.cluster.listeners.kafka.group_versions import GROUP_ERROR_FROM, MANY_GROUPS, TOPIC_IDS
from ottla.cluster.listeners.kafka.guards.offsets import refused_commit, refused_fetch
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.groups import UNSTABLE_OFFSET, GroupService
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata_cache import Metadata
from ottla.wire.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetCommitResponseTopic,
)
from ottla.wire.messages.offset_delete import (
    OffsetDeleteRequest,
    OffsetDeleteResponse,
    OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
)
from ottla.wire.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
)

MISSING_GROUP_FROM = 9


class KafkaGroupOffsets:
    """Commits, reads and deletes the offsets of groups.

    `metadata` translates topic ids to names.
    """

    def __init__(self, groups: GroupService, metadata: Metadata) -> None:
        self._groups = groups
        self._metadata = metadata

    async def commit(self, client: Client, request: OffsetCommitRequest) -> OffsetCommitResponse:
        """Answer OffsetCommit. Before version 9, clients get ILLEGAL_GENERATION instead of GROUP_ID_NOT_FOUND."""
        if client.api_version < TOPIC_IDS:
            response = await self._groups.commit(client.caller, request)
            if client.api_version < MISSING_GROUP_FROM:
                for partition in await collect_in_pieces(
                    partition for topic in response.topics for partition in topic.partitions
                ):
                    if partition.error_code == ErrorCode.GROUP_ID_NOT_FOUND:
                        partition.error_code = ErrorCode.ILLEGAL_GENERATION
            return response
        unknown: list[OffsetCommitResponseTopic] = []
        known: list[OffsetCommitRequestTopic] = []
        yield_budget = YieldBudget()
        for topic in request.topics:
            await yield_budget.pause()
            name = self._name(topic.topic_id)
            if name is not None:
                topic.name = name
                known.append(topic)
            else:
                unknown.append(await refused_commit(topic, ErrorCode.UNKNOWN_TOPIC_ID, yield_budget))
        request.topics = tuple(known)
        response = await self._groups.commit(client.caller, request)
        response.topics += tuple(unknown)
        return response

    def _name(self, topic_id: UUID | None) -> str | None:
        topic = None if topic_id is None else self._metadata.image.topics_by_id.get(topic_id)
        return None if topic is None else topic.name

    async def fetch(self, client: Client, request: OffsetFetchRequest) -> OffsetFetchResponse:
        """Answer OffsetFetch, for several groups since version 8."""
        await self._groups.confirm_coordinators()
        if client.api_version >= MANY_GROUPS:
            by_id = client.api_version >= TOPIC_IDS
            yield_budget = YieldBudget()
            groups = [
                await self._fetch_group(
                    client.caller, group, yield_budget, by_id=by_id, require_stable=request.require_stable
                )
                for group in request.groups
            ]
            return OffsetFetchResponse(groups=tuple(groups))
        requested = None
        if request.topics is not None:
            requested = await collect_in_pieces(
                OffsetPartition(topic.name, index) for topic in request.topics for index in topic.partition_indexes
            )
        try:
            offsets = self._groups.positions(
                client.caller, request.group_id, requested, require_stable=request.require_stable
            )
        except OttlaError as error:
            return _failed(request, error, client.api_version)
        return OffsetFetchResponse(
            topics=tuple(
                OffsetFetchResponseTopic(
                    name=name,
                    partitions=tuple(
                        OffsetFetchResponsePartition(
                            partition_index=index,
                            committed_offset=position.offset,
                            committed_leader_epoch=position.leader_epoch,
                            metadata=position.metadata,
                            error_code=_code(position),
                        )
                        for index, position in positions
                    ),
                )
                for name, positions in _by_topic(offsets).items()
            )
        )

    async def _fetch_group(
        self,
        caller: Caller,
        group: OffsetFetchRequestGroup,
        yield_budget: YieldBudget,
        *,
        by_id: bool,
        require_stable: bool,
    ) -> OffsetFetchResponseGroup:
        await yield_budget.pause()
        ids: dict[str, UUID | None] = {}
        unknown: list[OffsetFetchResponseTopics] = []
        requested: list[OffsetPartition] | None = None
        if group.topics is not None:
            requested = []
            for topic in group.topics:
                await yield_budget.pause()
                name = self._name(topic.topic_id) if by_id else topic.name
                if name is None:
                    unknown.append(await refused_fetch(topic, ErrorCode.UNKNOWN_TOPIC_ID, yield_budget))
                    continue
                ids[name] = topic.topic_id
                requested += await collect_in_pieces(
                    (OffsetPartition(name, index) for index in topic.partition_indexes), yield_budget
                )
        try:
            offsets = self._groups.positions(
                caller,
                group.group_id,
                requested,
                member_id=group.member_id,
                member_epoch=group.member_epoch,
                require_stable=require_stable,
            )
        except OttlaError as error:
            return OffsetFetchResponseGroup(group_id=group.group_id, error_code=error.code)
        topics = self._metadata.image.topics_by_name
        if by_id and requested is None:
            # The response needs an id for each topic, and a deleted topic no longer has one.
            offsets = {key: offset for key, offset in offsets.items() if key.topic in topics}
            ids = {key.topic: topics[key.topic].topic_id for key in offsets}
        by_topic: dict[str, list[OffsetFetchResponsePartitions]] = {}
        for key, position in offsets.items():
            await yield_budget.pause()
            by_topic.setdefault(key.topic, []).append(
                OffsetFetchResponsePartitions(
                    partition_index=key.partition,
                    committed_offset=position.offset,
                    committed_leader_epoch=position.leader_epoch,
                    metadata=position.metadata,
                    error_code=_code(position),
                )
            )
        known = (
            OffsetFetchResponseTopics(name=name, topic_id=ids.get(name), partitions=tuple(partitions))
            for name, partitions in by_topic.items()
        )
        return OffsetFetchResponseGroup(
            group_id=group.group_id, topics=(*unknown, *await collect_in_pieces(known, yield_budget))
        )

    async def delete(self, client: Client, request: OffsetDeleteRequest) -> OffsetDeleteResponse:
        """Answer OffsetDelete."""
        requested = await collect_in_pieces(
            OffsetPartition(topic.name, partition.partition_index)
            for topic in request.topics
            for partition in topic.partitions
        )
        try:
            outcome = await self._groups.delete_offsets(client.caller, request.group_id, requested)
        except OttlaError as error:
            return OffsetDeleteResponse(error_code=error.code)
        topics = await group_in_pieces(
            (topic, OffsetDeleteResponsePartition(partition_index=index, error_code=refusal.code if refusal else 0))
            for (topic, index), refusal in outcome.items()
        )
        return OffsetDeleteResponse(
            topics=await collect_in_pieces(
                OffsetDeleteResponseTopic(name=name, partitions=tuple(partitions))
                for name, partitions in topics.items()
            )
        )


def _code(position: CommittedOffset) -> ErrorCode:
    return ErrorCode.UNSTABLE_OFFSET_COMMIT if position is UNSTABLE_OFFSET else ErrorCode.NONE


def _by_topic(offsets: Mapping[OffsetPartition, CommittedOffset]) -> dict[str, list[tuple[int, CommittedOffset]]]:
    topics: dict[str, list[tuple[int, CommittedOffset]]] = {}
    for key, position in offsets.items():
        topics.setdefault(key.topic, []).append((key.partition, position))
    return topics


def _failed(request: OffsetFetchRequest, error: OttlaError, version: int) -> OffsetFetchResponse:
    """Return an error for the group. Version 1 has no field for it, so every partition has the error."""
    if version >= GROUP_ERROR_FROM:
        return OffsetFetchResponse(error_code=error.code)
    refused = partial(OffsetFetchResponsePartition, committed_offset=-1, metadata="", error_code=error.code)
    return OffsetFetchResponse(
        topics=tuple(
            OffsetFetchResponseTopic(
                name=topic.name, partitions=tuple(refused(partition_index=index) for index in topic.partition_indexes)
            )
            for topic in request.topics or ()
        )
    )
