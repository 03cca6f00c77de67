"""DescribeAcls, CreateAcls and DeleteAcls."""

from itertools import groupby

from ottla.cluster.event_loop.yield_budget import YieldBudget, collect_in_pieces, map_in_pieces
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.services.acls import AclService
from ottla.errors import OttlaError
from ottla.kraft.metadata.acls import Acl, AclFields
from ottla.wire.codec import encoded
from ottla.wire.messages.create_acls import AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse
from ottla.wire.messages.delete_acls import (
    DeleteAclsFilter,
    DeleteAclsFilterResult,
    DeleteAclsMatchingAcl,
    DeleteAclsRequest,
    DeleteAclsResponse,
)
from ottla.wire.messages.describe_acls import (
    AclDescription,
    DescribeAclsRequest,
    DescribeAclsResource,
    DescribeAclsResponse,
)


class KafkaAcls:
    """Translates the ACL requests of the Kafka protocol for the service.

    A short request may concern thousands of ACLs, so these are encoded in pieces before the response is.
    """

    def __init__(self, acls: AclService) -> None:
        self._acls = acls

    async def describe_acls(self, client: Client, request: DescribeAclsRequest) -> DescribeAclsResponse:
        """Answer DescribeAcls."""
        try:
            matches = await self._acls.describe_acls(_filter(request))
        except OttlaError as error:
            return DescribeAclsResponse(error_code=error.code, error_message=str(error))
        form = client.api_version, client.api_version >= DescribeAclsResponse.FLEXIBLE
        resources, yield_budget = [], YieldBudget()
        for (kind, pattern_type, name), acls in groupby(matches, lambda acl: acl.pattern):
            entries = await collect_in_pieces((encoded(_described(acl), *form) for acl in acls), yield_budget)
            resource = DescribeAclsResource(
                resource_type=kind, resource_name=name, pattern_type=pattern_type, acls=entries
            )
            resources.append(encoded(resource, *form))
        return DescribeAclsResponse(resources=tuple(resources))

    async def create_acls(self, client: Client, request: CreateAclsRequest) -> CreateAclsResponse:
        """Answer CreateAcls. Invalid ACLs are refused one by one, and the others are created."""
        creations = await map_in_pieces(request.creations, self._creation)
        outcome = AclCreationResult()
        try:
            await self._acls.create_acls(
                client.caller, (creation for creation in creations if isinstance(creation, Acl)), None
            )
        except OttlaError as error:
            outcome = AclCreationResult(error_code=error.code, error_message=str(error))
        return CreateAclsResponse(
            results=tuple(outcome if isinstance(creation, Acl) else creation for creation in creations)
        )

    def _creation(self, creation: AclCreation) -> Acl | AclCreationResult:
        try:
            self._acls.require_authorizer()
            return AclFields(
                creation.resource_type,
                creation.resource_pattern_type,
                creation.resource_name,
                creation.principal,
                creation.host,
                creation.operation,
                creation.permission_type,
            ).to_acl()
        except OttlaError as error:
            return AclCreationResult(error_code=error.code, error_message=str(error))

    async def delete_acls(self, client: Client, request: DeleteAclsRequest) -> DeleteAclsResponse:
        """Answer DeleteAcls with the deleted ACLs of each filter."""
        deletions = await map_in_pieces(request.filters, self._deletion)
        filters = [deletion for deletion in deletions if isinstance(deletion, AclFields)]
        try:
            deleted = iter(await self._acls.delete_acls(client.caller, filters, None))
        except OttlaError as error:
            refused = DeleteAclsFilterResult(error_code=error.code, error_message=str(error))
            return DeleteAclsResponse(filter_results=(refused,) * len(deletions))
        form = client.api_version, client.api_version >= DeleteAclsResponse.FLEXIBLE
        results, yield_budget = [], YieldBudget()
        for deletion in deletions:
            await yield_budget.pause()
            if isinstance(deletion, AclFields):
                acls = await collect_in_pieces((encoded(_deleted(acl), *form) for acl in next(deleted)), yield_budget)
                results.append(DeleteAclsFilterResult(matching_acls=acls))
            else:
                results.append(deletion)
        return DeleteAclsResponse(filter_results=tuple(results))

    def _deletion(self, message: DeleteAclsFilter) -> AclFields | DeleteAclsFilterResult:
        fields = _filter(message)
        try:
            fields.check_filter()
        except OttlaError as error:
            return DeleteAclsFilterResult(error_code=error.code, error_message=str(error))
        return fields


def _filter(message: DescribeAclsRequest | DeleteAclsFilter) -> AclFields:
    return AclFields(
        message.resource_type_filter,
        message.pattern_type_filter,
        message.resource_name_filter,
        message.principal_filter,
        message.host_filter,
        message.operation,
        message.permission_type,
    )


def _described(acl: Acl) -> AclDescription:
    principal, host, operation, permission = acl.entry
    return AclDescription(principal=principal, host=host, operation=operation, permission_type=permission)


def _deleted(acl: Acl) -> DeleteAclsMatchingAcl:
    (kind, pattern_type, name), (principal, host, operation, permission) = acl
    return DeleteAclsMatchingAcl(
        resource_type=kind,
        resource_name=name,
        pattern_type=pattern_type,
        principal=principal,
        host=host,
        operation=operation,
        permission_type=permission,
    )
