"""Guards of the requests that change topics, and of those for settings. Each item is refused by itself."""

from collections.abc import Mapping
from typing import Any

from ottla.cluster.event_loop.yield_budget import YieldBudget, collect_in_pieces
from ottla.cluster.listeners.kafka.guards.guarded_request import GuardedRequest, KafkaGuard
from ottla.cluster.listeners.kafka.request import error_fields
from ottla.cluster.security.authorization.request_access import THE_CLUSTER, Resource
from ottla.cluster.security.authorization.requirements import GROUP, TOPIC
from ottla.errors import ErrorCode
from ottla.wire.messages import alter_configs, describe_configs, incremental_alter_configs
from ottla.wire.messages.create_partitions import (
    CreatePartitionsRequest,
    CreatePartitionsResponse,
    CreatePartitionsTopicResult,
)
from ottla.wire.messages.create_topics import CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse
from ottla.wire.messages.delete_topics import DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse
from ottla.wire.schema import KafkaMessage, Response

CONFIG_RESOURCE_TYPES = {2: TOPIC, 32: GROUP}
"""The resources with ACLs of their own, by their numbers in requests for settings."""


async def _create_topics(guarded: GuardedRequest, request: CreateTopicsRequest) -> Response:
    access = guarded.access
    results: tuple[CreatableTopicResult, ...] = ()
    if not access.has_right(*THE_CLUSTER):
        request.topics, denied = await access.split_items(request.topics, lambda topic: (TOPIC, topic.name))
        results = await collect_in_pieces(
            CreatableTopicResult(name=topic.name, **error_fields(error)) for topic, error in denied
        )
    response: CreateTopicsResponse = await guarded.pass_on(request)
    configs, yield_budget = access.as_request("DescribeConfigs"), YieldBudget()
    for topic in response.topics:
        await yield_budget.pause()
        if not topic.error_code and not configs.has_right(TOPIC, topic.name):
            topic.topic_config_error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
            topic.configs, topic.num_partitions, topic.replication_factor = (), -1, -1
    response.topics += results
    return response


async def _delete_topics(guarded: GuardedRequest, request: DeleteTopicsRequest) -> Response:
    request.topic_names, denied = await guarded.access.split_items(request.topic_names, lambda name: (TOPIC, name))
    refused = list(
        await collect_in_pieces(DeletableTopicResult(name=name, **error_fields(error)) for name, error in denied)
    )
    allowed, yield_budget = [], YieldBudget()
    for topic in request.topics:
        await yield_budget.pause()
        name = guarded.topic_name(topic.topic_id) if topic.name is None else topic.name
        if name is None:
            refused.append(DeletableTopicResult(topic_id=topic.topic_id, error_code=ErrorCode.UNKNOWN_TOPIC_ID))
        elif (error := guarded.access.denial(TOPIC, name)) is None:
            allowed.append(topic)
        elif topic.name is not None or guarded.access.as_request("Metadata").has_right(TOPIC, name):
            refused.append(DeletableTopicResult(name=name, topic_id=topic.topic_id, **error_fields(error)))
        else:
            # The message would name the topic.
            refused.append(DeletableTopicResult(topic_id=topic.topic_id, error_code=error.code))
    request.topics = tuple(allowed)
    response: DeleteTopicsResponse = await guarded.pass_on(request)
    response.responses += tuple(refused)
    return response


async def _create_partitions(guarded: GuardedRequest, request: CreatePartitionsRequest) -> Response:
    request.topics, denied = await guarded.access.split_items(request.topics, lambda topic: (TOPIC, topic.name))
    response: CreatePartitionsResponse = await guarded.pass_on(request)
    response.results += await collect_in_pieces(
        CreatePartitionsTopicResult(name=topic.name, **error_fields(error)) for topic, error in denied
    )
    return response


def _configs(results: str, result_type: type[KafkaMessage]) -> KafkaGuard:
    """Return a guard for a request for settings. It adds each denial as a `result_type` to the field `results`."""

    async def guard(guarded: GuardedRequest, request: Any) -> Response:
        request.resources, denied = await guarded.access.split_items(request.resources, _configured)
        response: Response = await guarded.pass_on(request)
        fields = (
            {"resource_type": resource.resource_type, "resource_name": resource.resource_name, **error_fields(error)}
            for resource, error in denied
        )
        refused = await collect_in_pieces(result_type(**values) for values in fields)
        setattr(response, results, getattr(response, results) + refused)
        return response

    return guard


def _configured(resource: Any) -> Resource:
    kind = CONFIG_RESOURCE_TYPES.get(resource.resource_type)
    return THE_CLUSTER if kind is None else (kind, resource.resource_name)


GUARDS: Mapping[str, KafkaGuard] = {
    "CreateTopics": _create_topics,
    "DeleteTopics": _delete_topics,
    "CreatePartitions": _create_partitions,
    "DescribeConfigs": _configs("results", describe_configs.DescribeConfigsResult),
    "AlterConfigs": _configs("responses", alter_configs.AlterConfigsResourceResponse),
    "IncrementalAlterConfigs": _configs("responses", incremental_alter_configs.AlterConfigsResourceResponse),
}
