"""Guards of the requests that need a right for the cluster, and of that for producer ids."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from ottla.cluster.event_loop.yield_budget import YieldBudget, collect_in_pieces
from ottla.cluster.listeners.kafka.guards.guarded_request import GuardedRequest, KafkaGuard
from ottla.cluster.listeners.kafka.request import error_fields
from ottla.cluster.security.authorization.authorizer import AuthorizationError
from ottla.cluster.security.authorization.request_access import THE_CLUSTER
from ottla.cluster.security.authorization.requirements import TRANSACTIONAL_ID
from ottla.wire.messages import alter_client_quotas as quotas
from ottla.wire.messages import alter_user_scram_credentials as scram
from ottla.wire.messages import create_acls, delete_acls, elect_leaders
from ottla.wire.messages.alter_partition_reassignments import AlterPartitionReassignmentsResponse
from ottla.wire.messages.describe_acls import DescribeAclsResponse
from ottla.wire.messages.describe_client_quotas import DescribeClientQuotasResponse
from ottla.wire.messages.describe_log_dirs import DescribeLogDirsResponse
from ottla.wire.messages.describe_quorum import DescribeQuorumResponse
from ottla.wire.messages.describe_user_scram_credentials import DescribeUserScramCredentialsResponse
from ottla.wire.messages.init_producer_id import InitProducerIdRequest, InitProducerIdResponse
from ottla.wire.messages.list_config_resources import ListConfigResourcesResponse
from ottla.wire.messages.list_partition_reassignments import ListPartitionReassignmentsResponse
from ottla.wire.messages.unregister_broker import UnregisterBrokerResponse
from ottla.wire.schema import Request, Response


def _request_guard(refuse: Callable[[Any, AuthorizationError], Awaitable[Response]]) -> KafkaGuard:
    """Return a guard that allows or refuses the whole request."""

    async def guard(guarded: GuardedRequest, request: Request) -> Response:
        error = guarded.access.denial(*THE_CLUSTER)
        response: Response = await (guarded.pass_on(request) if error is None else refuse(request, error))
        return response

    return guard


def _one_error(response_type: type[Response]) -> KafkaGuard:
    """Return a guard for a response that has one error code for the whole request."""

    async def refuse(_request: Request, error: AuthorizationError) -> Response:
        fields = error_fields(error).items()
        return response_type(**{name: value for name, value in fields if name in response_type.__struct_fields__})

    return _request_guard(refuse)


async def _create_acls(request: create_acls.CreateAclsRequest, error: AuthorizationError) -> Response:
    refused = create_acls.AclCreationResult(**error_fields(error))
    return create_acls.CreateAclsResponse(results=(refused,) * len(request.creations))


async def _delete_acls(request: delete_acls.DeleteAclsRequest, error: AuthorizationError) -> Response:
    refused = delete_acls.DeleteAclsFilterResult(**error_fields(error))
    return delete_acls.DeleteAclsResponse(filter_results=(refused,) * len(request.filters))


async def _alter_credentials(request: scram.AlterUserScramCredentialsRequest, error: AuthorizationError) -> Response:
    users = dict.fromkeys(
        [change.name for change in request.deletions] + [change.name for change in request.upsertions]
    )
    fields = error_fields(error)
    results = (scram.AlterUserScramCredentialsResult(user=user, **fields) for user in users)
    return scram.AlterUserScramCredentialsResponse(results=await collect_in_pieces(results))


async def _alter_quotas(request: quotas.AlterClientQuotasRequest, error: AuthorizationError) -> Response:
    entries, fields, yield_budget = [], error_fields(error), YieldBudget()
    for entry in request.entries:
        await yield_budget.pause()
        parts = (
            quotas.ResponseEntityData(entity_type=part.entity_type, entity_name=part.entity_name)
            for part in entry.entity
        )
        entries.append(quotas.ResponseEntryData(entity=await collect_in_pieces(parts, yield_budget), **fields))
    return quotas.AlterClientQuotasResponse(entries=tuple(entries))


async def _elect_leaders(request: elect_leaders.ElectLeadersRequest, error: AuthorizationError) -> Response:
    """Refuse each partition, too: version 0 has no error for the whole request."""
    results, yield_budget = [], YieldBudget()
    for topic in request.topic_partitions or ():
        await yield_budget.pause()
        refused = (
            elect_leaders.PartitionResult(partition_id=index, error_code=error.code) for index in topic.partitions
        )
        partitions = await collect_in_pieces(refused, yield_budget)
        results.append(elect_leaders.ReplicaElectionResult(topic=topic.topic, partition_result=partitions))
    return elect_leaders.ElectLeadersResponse(error_code=error.code, replica_election_results=tuple(results))


async def _init_producer_id(guarded: GuardedRequest, request: InitProducerIdRequest) -> Response:
    if request.transactional_id is None:
        error = guarded.access.producer_id_denial()
    else:
        error = guarded.access.denial(TRANSACTIONAL_ID, request.transactional_id)
    if error is not None:
        return InitProducerIdResponse(error_code=error.code, producer_epoch=-1)
    response: Response = await guarded.pass_on(request)
    return response


GUARDS: Mapping[str, KafkaGuard] = {
    "AlterPartitionReassignments": _one_error(AlterPartitionReassignmentsResponse),
    "DescribeAcls": _one_error(DescribeAclsResponse),
    "DescribeClientQuotas": _one_error(DescribeClientQuotasResponse),
    "DescribeLogDirs": _one_error(DescribeLogDirsResponse),
    "DescribeQuorum": _one_error(DescribeQuorumResponse),
    "DescribeUserScramCredentials": _one_error(DescribeUserScramCredentialsResponse),
    "ListConfigResources": _one_error(ListConfigResourcesResponse),
    "ListPartitionReassignments": _one_error(ListPartitionReassignmentsResponse),
    "UnregisterBroker": _one_error(UnregisterBrokerResponse),
    "AlterClientQuotas": _request_guard(_alter_quotas),
    "AlterUserScramCredentials": _request_guard(_alter_credentials),
    "CreateAcls": _request_guard(_create_acls),
    "DeleteAcls": _request_guard(_delete_acls),
    "ElectLeaders": _request_guard(_elect_leaders),
    "InitProducerId": _init_producer_id,
}
