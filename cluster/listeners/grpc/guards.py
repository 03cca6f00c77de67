"""The guards of ottla.v1. A call with a result for each item is refused item by item; denied items come last."""

from collections.abc import Callable, Coroutine, Iterable, Mapping
from typing import Any

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.groups.kind import CONSUMER
from ottla.cluster.listeners.assignments import visible_assignment
from ottla.cluster.listeners.grpc.errors import to_proto
from ottla.cluster.security.authorization.authorizer import AuthorizationError
from ottla.cluster.security.authorization.request_access import THE_CLUSTER, RequestAccess, Resource
from ottla.cluster.security.authorization.requirements import GROUP, TOPIC, TRANSACTIONAL_ID
from ottla.v1 import admin_pb2, groups_pb2, messaging_pb2

CallHandler = Callable[[Any], Coroutine[Any, Any, Any]]
"""Answers a request, which must contain only what the caller may do."""
GrpcGuard = Callable[[RequestAccess, Any, CallHandler], Coroutine[Any, Any, Any]]
"""Answers a call: it refuses what the caller may not do, and passes on the rest. Raises AuthorizationError."""

CONFIG_RESOURCE_TYPES = {admin_pb2.RESOURCE_TYPE_TOPIC: TOPIC, admin_pb2.RESOURCE_TYPE_GROUP: GROUP}


async def whole_cluster(access: RequestAccess, request: Any, handler: CallHandler) -> Any:
    """Guard a call that needs only a right for the cluster."""
    access.require(*THE_CLUSTER)
    return await handler(request)


async def all_topics(access: RequestAccess, request: Any, handler: CallHandler) -> Any:
    """Refuse the whole call if one of its topics is denied."""
    if (error := await access.first_denial(TOPIC, (publish.topic for publish in request.publishes))) is not None:
        raise error
    return await handler(request)


async def one_topic(access: RequestAccess, request: Any, handler: CallHandler) -> Any:
    """Check the request's topic."""
    access.require(TOPIC, request.topic)
    return await handler(request)


async def conditional(access: RequestAccess, request: Any, handler: CallHandler) -> Any:
    """Check the rights to write and to read, because a conflict reveals which keys a topic has."""
    access.require(TOPIC, request.publish.topic)
    access.as_request("Read").require(TOPIC, request.publish.topic)
    return await handler(request)


async def atomic_conditional(
    access: RequestAccess, request: messaging_pb2.PublishAtomicConditionalRequest, handler: CallHandler
) -> Any:
    """Refuse the whole call if one of its topics is denied."""
    if (error := await access.first_denial(TOPIC, (publish.topic for publish in request.others))) is not None:
        raise error
    return await conditional(access, request, handler)


async def cancel_scheduled(
    access: RequestAccess, request: messaging_pb2.CancelScheduledRequest, handler: CallHandler
) -> Any:
    """Check the topic. Who may write it may cancel single records, but not those of everybody."""
    (access.as_request("DeleteRecords") if request.all else access).require(TOPIC, request.topic)
    return await handler(request)


async def count_scheduled(
    access: RequestAccess, request: messaging_pb2.CountScheduledRequest, handler: CallHandler
) -> Any:
    """Refuse the whole call if it names a denied topic, and leave out other denied topics."""
    if error := await access.first_denial(TOPIC, request.topics):
        raise error
    response: messaging_pb2.CountScheduledResponse = await handler(request)
    _retain_items(response.topics, await access.visible_items(response.topics, _topic_of))
    return response


async def pull_group(
    access: RequestAccess, request: messaging_pb2.PullRequest | messaging_pb2.AcknowledgeRequest, handler: CallHandler
) -> Any:
    """Check the group. Its coordinator checks the topics, which a request need not name."""
    access.require(GROUP, request.group)
    return await handler(request)


async def init_producer_id(access: RequestAccess, request: Any, handler: CallHandler) -> Any:
    """Check the transactional id, or without one the right to write idempotently."""
    name = request.transactional_id
    error = access.denial(TRANSACTIONAL_ID, name) if name else access.producer_id_denial()
    if error is not None:
        raise error
    return await handler(request)


async def end_transaction(access: RequestAccess, request: Any, handler: CallHandler) -> Any:
    """Check the producer's transactional id."""
    access.require(TRANSACTIONAL_ID, request.producer.transactional_id)
    return await handler(request)


def _retain_items(repeated: Any, items: Iterable[Any]) -> None:
    """Replace the items of a repeated field with some of them. Removed messages stay valid."""
    remaining = list(items)
    if len(remaining) < len(repeated):
        del repeated[:]
        repeated.extend(remaining)


async def _take_denied(
    access: RequestAccess, repeated: Any, resource_of: Callable[[Any], Resource]
) -> list[tuple[Any, AuthorizationError]]:
    """Remove the denied items from a repeated field, and return them with their errors."""
    allowed, denied = await access.split_items(repeated, resource_of)
    _retain_items(repeated, allowed)
    return denied


async def _add_denied(
    results: Any, denied: Iterable[tuple[Any, AuthorizationError]], fields_of: Callable[[Any], Mapping[str, Any]]
) -> None:
    """Add a result for each denied item, with the identifying fields that `fields_of` returns."""
    yield_budget = YieldBudget()
    for item, error in denied:
        await yield_budget.pause()
        results.add(error=to_proto(error), **fields_of(item))


def _per_item(
    items: str, resource_of: Callable[[Any], Resource], results: str, fields_of: Callable[[Any], Mapping[str, Any]]
) -> GrpcGuard:
    """Return a guard that checks the request's list `items`, and adds denials to the response's list `results`."""

    async def guard(access: RequestAccess, request: Any, handler: CallHandler) -> Any:
        denied = await _take_denied(access, getattr(request, items), resource_of)
        response = await handler(request)
        await _add_denied(getattr(response, results), denied, fields_of)
        return response

    return guard


def _configured(resource: admin_pb2.ConfigResource) -> Resource:
    kind = CONFIG_RESOURCE_TYPES.get(resource.type)
    return THE_CLUSTER if kind is None else (kind, resource.name)


def _topic_of(item: Any) -> Resource:
    return TOPIC, item.topic


def _partition_of(item: Any) -> Mapping[str, Any]:
    return {"topic": item.topic, "partition": item.partition}


def _per_group(results: str, **fields: Any) -> GrpcGuard:
    return _per_item("group_ids", lambda name: (GROUP, name), results, lambda name: {"group_id": name, **fields})


_per_new_topic = _per_item("topics", lambda topic: (TOPIC, topic.name), "topics", lambda topic: {"name": topic.name})


async def create_topics(access: RequestAccess, request: admin_pb2.CreateTopicsRequest, handler: CallHandler) -> Any:
    """Check each topic, unless the caller has the right for the cluster."""
    return await (handler(request) if access.has_right(*THE_CLUSTER) else _per_new_topic(access, request, handler))


async def get_metadata(access: RequestAccess, request: admin_pb2.GetMetadataRequest, handler: CallHandler) -> Any:
    """Refuse denied topics that the request names, and leave out other denied topics and settings."""
    # The empty name stands for no topic, and an empty list for all.
    names = filter(None, dict.fromkeys(request.topics))
    allowed, denied = await access.split_items(names, lambda name: (TOPIC, name))
    if denied:
        request = admin_pb2.GetMetadataRequest(topics=["", *allowed], catch_up=request.catch_up)
    response: admin_pb2.GetMetadataResponse = await handler(request)
    if not request.topics:
        _retain_items(response.topics, await access.visible_items(response.topics, lambda topic: (TOPIC, topic.name)))
    configs, yield_budget = access.as_request("DescribeConfigs"), YieldBudget()
    for topic in response.topics:
        await yield_budget.pause()
        if topic.configs and not configs.has_right(TOPIC, topic.name):
            topic.ClearField("configs")
    await _add_denied(response.topics, denied, lambda name: {"name": name})
    return response


def _in_group(response_type: Any, guard: GrpcGuard) -> GrpcGuard:
    """Return a guard that first checks the request's group, for a response with a field `error`."""

    async def group_guard(access: RequestAccess, request: Any, handler: CallHandler) -> Any:
        error = access.denial(GROUP, request.group_id)
        return await guard(access, request, handler) if error is None else response_type(error=to_proto(error))

    return group_guard


async def _pass_on(_access: RequestAccess, request: Any, handler: CallHandler) -> Any:
    return await handler(request)


async def _heartbeat(
    access: RequestAccess, request: groups_pb2.ConsumerGroupHeartbeatRequest, handler: CallHandler
) -> Any:
    error = await access.first_denial(TOPIC, request.topics)
    if error is not None:
        return groups_pb2.ConsumerGroupHeartbeatResponse(error=to_proto(error))
    response: groups_pb2.ConsumerGroupHeartbeatResponse = await handler(request)
    _retain_items(response.assignment, await access.visible_items(response.assignment, _topic_of))
    return response


_per_commit = _per_item("offsets", _topic_of, "offsets", _partition_of)


async def commit_offsets(access: RequestAccess, request: groups_pb2.CommitOffsetsRequest, handler: CallHandler) -> Any:
    """Check the group, and then the topic of each offset."""
    error = access.denial(GROUP, request.group_id)
    if error is None:
        return await _per_commit(access, request, handler)
    response = groups_pb2.CommitOffsetsResponse()
    await _add_denied(response.offsets, ((offset, error) for offset in request.offsets), _partition_of)
    return response


async def _fetch_offsets(access: RequestAccess, request: groups_pb2.FetchOffsetsRequest, handler: CallHandler) -> Any:
    """Refuse the whole call for a denied topic: an offset has no field for an error."""
    named = () if request.all else (partition.topic for partition in request.partitions)
    error = await access.first_denial(TOPIC, named)
    if error is not None:
        return groups_pb2.FetchOffsetsResponse(error=to_proto(error))
    response: groups_pb2.FetchOffsetsResponse = await handler(request)
    if request.all:
        _retain_items(response.offsets, await access.visible_items(response.offsets, _topic_of))
    return response


async def list_groups(access: RequestAccess, request: groups_pb2.ListGroupsRequest, handler: CallHandler) -> Any:
    """Leave out denied groups, unless the caller has the right for the cluster."""
    sees_all = access.has_right(*THE_CLUSTER)
    response: groups_pb2.ListGroupsResponse = await handler(request)
    if not sees_all:
        _retain_items(
            response.groups, await access.visible_items(response.groups, lambda group: (GROUP, group.group_id))
        )
    return response


_per_description = _per_group("groups")


async def describe_groups(
    access: RequestAccess, request: groups_pb2.DescribeGroupsRequest, handler: CallHandler
) -> Any:
    """Check each group, and hide the denied topics of its members."""
    response: groups_pb2.DescribeGroupsResponse = await _per_description(access, request, handler)
    yield_budget = YieldBudget()
    for group in response.groups:
        await yield_budget.pause()
        if group.type == CONSUMER:
            await _hide_topics(access.as_request("ConsumerGroupDescribe"), group, yield_budget)
    return response


async def _hide_topics(access: RequestAccess, group: groups_pb2.DescribedGroup, yield_budget: YieldBudget) -> None:
    """Refuse a group that subscribes to a hidden topic by name. Leave out hidden topics of a regular expression."""
    for member in group.members:
        await yield_budget.pause()
        if await access.first_denial(TOPIC, member.subscribed_topics) is not None:
            error = AuthorizationError.of_group_topic(access.caller, group.group_id)
            group.CopyFrom(groups_pb2.DescribedGroup(group_id=group.group_id, error=to_proto(error)))
            return
        member.assignment = await visible_assignment(access, member.assignment)
        member.target_assignment = await visible_assignment(access, member.target_assignment)


async def one_transactional_id(access: RequestAccess, request: Any, handler: CallHandler) -> Any:
    """Check the request's transactional id."""
    access.require(TRANSACTIONAL_ID, request.transactional_id)
    return await handler(request)


async def one_group(access: RequestAccess, request: Any, handler: CallHandler) -> Any:
    """Check the request's group."""
    access.require(GROUP, request.group_id)
    return await handler(request)


async def group_positions(access: RequestAccess, request: Any, handler: CallHandler) -> Any:
    """Refuse the whole call if its group or one of its topics is denied."""
    access.require(GROUP, request.group_id)
    if error := await access.first_denial(TOPIC, (position.topic for position in request.positions)):
        raise error
    return await handler(request)


delete_topics = _per_item("names", lambda name: (TOPIC, name), "topics", lambda name: {"name": name})
describe_configs = _per_item("resources", _configured, "resources", lambda resource: {"resource": resource})
alter_configs = _per_item(
    "changes", lambda change: _configured(change.resource), "resources", lambda change: {"resource": change.resource}
)
find_coordinator = _per_group("coordinators", node_id=-1)
consumer_group_heartbeat = _in_group(groups_pb2.ConsumerGroupHeartbeatResponse, _heartbeat)
leave_group = _in_group(groups_pb2.LeaveGroupResponse, _pass_on)
fetch_offsets = _in_group(groups_pb2.FetchOffsetsResponse, _fetch_offsets)
delete_offsets = _in_group(
    groups_pb2.DeleteOffsetsResponse, _per_item("partitions", _topic_of, "offsets", _partition_of)
)
delete_groups = _per_group("groups")
