"""Guards of the requests of group members, and of those that describe and delete groups."""

from collections.abc import Mapping
from typing import Any

from ottla.cluster.event_loop.yield_budget import YieldBudget, collect_in_pieces
from ottla.cluster.listeners.assignments import visible_assignment
from ottla.cluster.listeners.kafka.classic_descriptions import DescribedConsumerGroup
from ottla.cluster.listeners.kafka.group_versions import MANY_KEYS, TRANSACTION_KEY
from ottla.cluster.listeners.kafka.guards.guarded_request import GuardedRequest, KafkaGuard
from ottla.cluster.listeners.kafka.request import error_fields
from ottla.cluster.security.authorization.authorizer import AuthorizationError
from ottla.cluster.security.authorization.request_access import THE_CLUSTER, RequestAccess
from ottla.cluster.security.authorization.requirements import GROUP, TOPIC, TRANSACTIONAL_ID
from ottla.wire.consumer_protocol import ConsumerProtocolSubscription, read
from ottla.wire.messages import consumer_group_describe as consumer_groups
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse
from ottla.wire.messages.delete_groups import DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse
from ottla.wire.messages.describe_groups import DescribedGroup, DescribeGroupsRequest, DescribeGroupsResponse
from ottla.wire.messages.find_coordinator import Coordinator, FindCoordinatorRequest, FindCoordinatorResponse
from ottla.wire.messages.heartbeat import HeartbeatResponse
from ottla.wire.messages.join_group import JoinGroupResponse
from ottla.wire.messages.leave_group import LeaveGroupResponse
from ottla.wire.messages.list_groups import ListGroupsRequest, ListGroupsResponse
from ottla.wire.messages.sync_group import SyncGroupResponse
from ottla.wire.schema import Response


def _member(response_type: type[Response], **fields: Any) -> KafkaGuard:
    """Return a guard for a member's request. A refusal has the error code, these `fields`, and defaults."""

    async def guard(guarded: GuardedRequest, request: Any) -> Response:
        error = guarded.access.denial(GROUP, request.group_id)
        if error is not None:
            return response_type(**{"error_code": error.code, **fields})
        response: Response = await guarded.pass_on(request)
        return response

    return guard


async def _consumer_heartbeat(guarded: GuardedRequest, request: ConsumerGroupHeartbeatRequest) -> Response:
    access = guarded.access
    error = access.denial(GROUP, request.group_id) or await access.first_denial(
        TOPIC, request.subscribed_topic_names or ()
    )
    if error is not None:
        return ConsumerGroupHeartbeatResponse(**error_fields(error))
    response: ConsumerGroupHeartbeatResponse = await guarded.pass_on(request)
    if response.assignment is not None:
        response.assignment.topic_partitions = await access.visible_items(
            response.assignment.topic_partitions, lambda topic: (TOPIC, guarded.topic_name(topic.topic_id) or "")
        )
    return response


async def _find_coordinator(guarded: GuardedRequest, request: FindCoordinatorRequest) -> Response:
    kind = TRANSACTIONAL_ID if request.key_type == TRANSACTION_KEY else GROUP
    if guarded.client.api_version < MANY_KEYS and (error := guarded.access.denial(kind, request.key)) is not None:
        return FindCoordinatorResponse(node_id=-1, port=-1, **error_fields(error))
    request.coordinator_keys, denied = await guarded.access.split_items(
        request.coordinator_keys, lambda key: (kind, key)
    )
    response: FindCoordinatorResponse = await guarded.pass_on(request)
    response.coordinators += await collect_in_pieces(
        Coordinator(key=key, node_id=-1, port=-1, **error_fields(error)) for key, error in denied
    )
    return response


async def _describe_groups(guarded: GuardedRequest, request: DescribeGroupsRequest) -> Response:
    request.groups, denied = await guarded.access.split_items(request.groups, lambda name: (GROUP, name))
    response: DescribeGroupsResponse = await guarded.pass_on(request)
    groups, yield_budget = [], YieldBudget()
    for group in response.groups:
        await yield_budget.pause()
        group.authorized_operations = guarded.access.operations(GROUP, group.group_id, group.authorized_operations)
        if isinstance(group, DescribedConsumerGroup):
            group = await _hide_topics(guarded.access.as_request("ConsumerGroupDescribe"), group, yield_budget)
        groups.append(group)
    refused = (DescribedGroup(group_id=name, **error_fields(error)) for name, error in denied)
    response.groups = (*groups, *await collect_in_pieces(refused))
    return response


async def _hide_topics(access: RequestAccess, group: DescribedGroup, yield_budget: YieldBudget) -> DescribedGroup:
    """Apply the rule of `_without_hidden_topics` to a KIP-848 group in DescribeGroups."""
    for member in group.members:
        await yield_budget.pause()
        subscription = read(ConsumerProtocolSubscription, member.member_metadata)
        if await access.first_denial(TOPIC, subscription.topics) is not None:
            error = AuthorizationError.of_group_topic(access.caller, group.group_id)
            return DescribedGroup(group_id=group.group_id, **error_fields(error))
        member.member_assignment = await visible_assignment(access, member.member_assignment)
    return group


async def _describe_consumer_groups(
    guarded: GuardedRequest, request: consumer_groups.ConsumerGroupDescribeRequest
) -> Response:
    request.group_ids, denied = await guarded.access.split_items(request.group_ids, lambda name: (GROUP, name))
    response: consumer_groups.ConsumerGroupDescribeResponse = await guarded.pass_on(request)
    groups, yield_budget = [], YieldBudget()
    for group in response.groups:
        await yield_budget.pause()
        groups.append(await _without_hidden_topics(guarded.access, group, yield_budget))
    refused = (consumer_groups.DescribedGroup(group_id=name, **error_fields(error)) for name, error in denied)
    response.groups = (*groups, *await collect_in_pieces(refused))
    return response


async def _without_hidden_topics(
    access: RequestAccess, group: consumer_groups.DescribedGroup, yield_budget: YieldBudget
) -> consumer_groups.DescribedGroup:
    """Refuse a group that subscribes to a hidden topic by name. Leave out hidden topics of a regular expression."""
    for member in group.members:
        await yield_budget.pause()
        if await access.first_denial(TOPIC, member.subscribed_topic_names) is not None:
            error = AuthorizationError.of_group_topic(access.caller, group.group_id)
            return consumer_groups.DescribedGroup(group_id=group.group_id, **error_fields(error))
        for assignment in (member.assignment, member.target_assignment):
            assignment.topic_partitions = await access.visible_items(
                assignment.topic_partitions, lambda topic: (TOPIC, topic.topic_name)
            )
    group.authorized_operations = access.operations(GROUP, group.group_id, group.authorized_operations)
    return group


async def _list_groups(guarded: GuardedRequest, request: ListGroupsRequest) -> Response:
    response: ListGroupsResponse = await guarded.pass_on(request)
    if not guarded.access.has_right(*THE_CLUSTER):
        response.groups = await guarded.access.visible_items(response.groups, lambda group: (GROUP, group.group_id))
    return response


async def _delete_groups(guarded: GuardedRequest, request: DeleteGroupsRequest) -> Response:
    request.groups_names, denied = await guarded.access.split_items(
        dict.fromkeys(request.groups_names), lambda name: (GROUP, name)
    )
    response: DeleteGroupsResponse = await guarded.pass_on(request)
    response.results += await collect_in_pieces(
        DeletableGroupResult(group_id=name, error_code=error.code) for name, error in denied
    )
    return response


GUARDS: Mapping[str, KafkaGuard] = {
    "JoinGroup": _member(JoinGroupResponse, protocol_name=""),
    "SyncGroup": _member(SyncGroupResponse),
    "Heartbeat": _member(HeartbeatResponse),
    "LeaveGroup": _member(LeaveGroupResponse),
    "ConsumerGroupHeartbeat": _consumer_heartbeat,
    "FindCoordinator": _find_coordinator,
    "DescribeGroups": _describe_groups,
    "ConsumerGroupDescribe": _describe_consumer_groups,
    "ListGroups": _list_groups,
    "DeleteGroups": _delete_groups,
}
