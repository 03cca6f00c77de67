"""Guards of the requests for committed offsets: the right for the group comes first, then that for each topic."""

from collections.abc import Iterable, Mapping
from typing import Any

from ottla.cluster.event_loop.yield_budget import YieldBudget, collect_in_pieces
from ottla.cluster.listeners.kafka.group_versions import GROUP_ERROR_FROM, MANY_GROUPS, TOPIC_IDS
from ottla.cluster.listeners.kafka.guards.guarded_request import GuardedRequest, KafkaGuard
from ottla.cluster.security.authorization.requirements import GROUP, TOPIC
from ottla.errors import ErrorCode
from ottla.wire.messages import offset_commit as commit
from ottla.wire.messages import offset_delete as delete
from ottla.wire.messages import offset_fetch as fetch
from ottla.wire.schema import Response


async def _split_topics[TopicT: Any](
    guarded: GuardedRequest, topics: Iterable[TopicT], yield_budget: YieldBudget
) -> tuple[tuple[TopicT, ...], list[tuple[TopicT, ErrorCode]]]:
    """Return the allowed topics, and the others with their error codes. They have a name or, later, an id."""
    allowed, refused = [], []
    for topic in topics:
        await yield_budget.pause()
        name = guarded.topic_name(topic.topic_id) if guarded.client.api_version >= TOPIC_IDS else topic.name
        if name is None:
            refused.append((topic, ErrorCode.UNKNOWN_TOPIC_ID))
        elif (error := guarded.access.denial(TOPIC, name)) is not None:
            refused.append((topic, error.code))
        else:
            allowed.append(topic)
    return tuple(allowed), refused


async def _commit(guarded: GuardedRequest, request: commit.OffsetCommitRequest) -> Response:
    response, yield_budget = commit.OffsetCommitResponse(), YieldBudget()
    error = guarded.access.denial(GROUP, request.group_id)
    if error is not None:
        refused = [(topic, error.code) for topic in request.topics]
    else:
        request.topics, refused = await _split_topics(guarded, request.topics, yield_budget)
        response = await guarded.pass_on(request)
    response.topics += tuple([await refused_commit(topic, code, yield_budget) for topic, code in refused])
    return response


async def refused_commit(
    topic: commit.OffsetCommitRequestTopic, code: ErrorCode, yield_budget: YieldBudget
) -> commit.OffsetCommitResponseTopic:
    """Return the same error for each partition of a topic in OffsetCommit."""
    await yield_budget.pause()
    results = (
        commit.OffsetCommitResponsePartition(partition_index=partition.partition_index, error_code=code)
        for partition in topic.partitions
    )
    partitions = await collect_in_pieces(results, yield_budget)
    return commit.OffsetCommitResponseTopic(name=topic.name, topic_id=topic.topic_id, partitions=partitions)


async def _delete(guarded: GuardedRequest, request: delete.OffsetDeleteRequest) -> Response:
    error = guarded.access.denial(GROUP, request.group_id)
    if error is not None:
        return delete.OffsetDeleteResponse(error_code=error.code)
    topics, yield_budget = [], YieldBudget()
    request.topics, refused = await _split_topics(guarded, request.topics, yield_budget)
    response: delete.OffsetDeleteResponse = await guarded.pass_on(request)
    for topic, code in refused:
        await yield_budget.pause()
        results = (
            delete.OffsetDeleteResponsePartition(partition_index=partition.partition_index, error_code=code)
            for partition in topic.partitions
        )
        partitions = await collect_in_pieces(results, yield_budget)
        topics.append(delete.OffsetDeleteResponseTopic(name=topic.name, partitions=partitions))
    response.topics += tuple(topics)
    return response


async def _fetch(guarded: GuardedRequest, request: fetch.OffsetFetchRequest) -> Response:
    if guarded.client.api_version < MANY_GROUPS:
        return await _fetch_one_group(guarded, request)
    request.groups, denied = await guarded.access.split_items(request.groups, lambda entry: (GROUP, entry.group_id))
    refusals, yield_budget = [], YieldBudget()
    for group in request.groups:
        await yield_budget.pause()
        refused: list[tuple[fetch.OffsetFetchRequestTopics, ErrorCode]] = []
        if group.topics is not None:
            group.topics, refused = await _split_topics(guarded, group.topics, yield_budget)
        refusals.append(refused)
    response: fetch.OffsetFetchResponse = await guarded.pass_on(request)
    for group, result, refused in zip(request.groups, response.groups, refusals, strict=True):
        await yield_budget.pause()
        if group.topics is None:
            result.topics = await guarded.access.visible_items(result.topics, lambda topic: (TOPIC, topic.name))
        result.topics += tuple([await refused_fetch(topic, code, yield_budget) for topic, code in refused])
    response.groups += await collect_in_pieces(
        fetch.OffsetFetchResponseGroup(group_id=entry.group_id, error_code=error.code) for entry, error in denied
    )
    return response


async def refused_fetch(
    topic: fetch.OffsetFetchRequestTopics, code: ErrorCode, yield_budget: YieldBudget
) -> fetch.OffsetFetchResponseTopics:
    """Return the same error for each partition of a topic in OffsetFetch, since its version with many groups."""
    await yield_budget.pause()
    results = (
        fetch.OffsetFetchResponsePartitions(partition_index=index, committed_offset=-1, metadata="", error_code=code)
        for index in topic.partition_indexes
    )
    partitions = await collect_in_pieces(results, yield_budget)
    return fetch.OffsetFetchResponseTopics(name=topic.name, topic_id=topic.topic_id, partitions=partitions)


async def _fetch_one_group(guarded: GuardedRequest, request: fetch.OffsetFetchRequest) -> Response:
    response, yield_budget = fetch.OffsetFetchResponse(), YieldBudget()
    error = guarded.access.denial(GROUP, request.group_id)
    if error is not None:
        if guarded.client.api_version >= GROUP_ERROR_FROM:
            return fetch.OffsetFetchResponse(error_code=error.code)
        refused = [(topic, error.code) for topic in request.topics or ()]
    elif request.topics is None:
        all_offsets: fetch.OffsetFetchResponse = await guarded.pass_on(request)
        all_offsets.topics = await guarded.access.visible_items(all_offsets.topics, lambda topic: (TOPIC, topic.name))
        return all_offsets
    else:
        request.topics, refused = await _split_topics(guarded, request.topics, yield_budget)
        response = await guarded.pass_on(request)
    topics = []
    for topic, code in refused:
        await yield_budget.pause()
        results = (
            fetch.OffsetFetchResponsePartition(partition_index=index, committed_offset=-1, metadata="", error_code=code)
            for index in topic.partition_indexes
        )
        partitions = await collect_in_pieces(results, yield_budget)
        topics.append(fetch.OffsetFetchResponseTopic(name=topic.name, partitions=partitions))
    response.topics += tuple(topics)
    return response


GUARDS: Mapping[str, KafkaGuard] = {"OffsetCommit": _commit, "OffsetFetch": _fetch, "OffsetDelete": _delete}
