"""Group administration over the Kafka protocol: finds, describes, lists and deletes groups."""

from functools import partial

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.groups.errors import GroupIdNotFoundError
from ottla.cluster.groups.kind import GroupView
from ottla.cluster.listeners.kafka.addresses import kafka_endpoint
from ottla.cluster.listeners.kafka.classic_descriptions import as_classic_group
from ottla.cluster.listeners.kafka.group_versions import GROUP_KEY, MANY_KEYS, TRANSACTION_KEY
from ottla.cluster.listeners.kafka.request import Client, error_fields
from ottla.cluster.services.coordinator_locator import CoordinatorLocator
from ottla.cluster.services.groups import GroupService
from ottla.cluster.transactions.service import TransactionService
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata_cache import Metadata
from ottla.wire.messages.delete_groups import DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse
from ottla.wire.messages.describe_groups import (
    DescribedGroup,
    DescribedGroupMember,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
)
from ottla.wire.messages.find_coordinator import Coordinator, FindCoordinatorRequest, FindCoordinatorResponse
from ottla.wire.messages.list_groups import ListedGroup, ListGroupsRequest, ListGroupsResponse

NOT_FOUND_IS_AN_ERROR = 6
# Bit n stands for Kafka's AclOperation n: READ, DELETE, DESCRIBE.
GROUP_OPERATIONS = sum(1 << bit for bit in (3, 6, 8))
OPERATIONS_OMITTED = -(2**31)
DEAD = "Dead"


class KafkaGroupAdmin:
    """Answers the group requests of Kafka's tools: find, list, describe, delete.

    `metadata` provides the addresses of coordinators and the names of topics.
    """

    def __init__(
        self, groups: GroupService, location: CoordinatorLocator, metadata: Metadata, transactions: TransactionService
    ) -> None:
        self._groups = groups
        self._locators: dict[int, CoordinatorLocator | TransactionService] = {
            GROUP_KEY: location,
            TRANSACTION_KEY: transactions,
        }
        self._metadata = metadata

    async def find(self, client: Client, request: FindCoordinatorRequest) -> FindCoordinatorResponse:
        """Answer FindCoordinator, for several keys since version 4."""
        if client.api_version >= MANY_KEYS:
            coordinators = []
            yield_budget = YieldBudget()
            for key in request.coordinator_keys:
                await yield_budget.pause()
                coordinators.append(await self._find(client, key, request))
            return FindCoordinatorResponse(coordinators=tuple(coordinators))
        coordinator = await self._find(client, request.key, request)
        return FindCoordinatorResponse(
            error_code=coordinator.error_code,
            error_message=coordinator.error_message,
            node_id=coordinator.node_id,
            host=coordinator.host,
            port=coordinator.port,
        )

    async def _find(self, client: Client, key: str, request: FindCoordinatorRequest) -> Coordinator:
        failure = partial(Coordinator, key=key, node_id=-1, port=-1)
        if request.key_type not in self._locators:
            return failure(error_code=ErrorCode.INVALID_REQUEST)
        try:
            node_id = await self._locators[request.key_type].coordinator(client.caller, key)
        except OttlaError as error:
            return failure(**error_fields(error))
        endpoint = kafka_endpoint(self._metadata.image, node_id, client.caller.listener)
        if endpoint is None:
            message = f"node {node_id} has no Kafka listener"
            return failure(error_code=ErrorCode.COORDINATOR_NOT_AVAILABLE, error_message=message)
        return Coordinator(key=key, node_id=node_id, host=endpoint.host, port=endpoint.port)

    async def describe(self, client: Client, request: DescribeGroupsRequest) -> DescribeGroupsResponse:
        """Answer DescribeGroups. Before version 6 an unknown group has the state Dead instead of an error."""
        groups = []
        yield_budget = YieldBudget()
        for group_id in request.groups:
            await yield_budget.pause()
            try:
                view = self._groups.describe(client.caller, group_id)
                group = (
                    _described(view) if isinstance(view, GroupView) else as_classic_group(view, self._metadata.image)
                )
            except GroupIdNotFoundError as error:
                group = DescribedGroup(group_id=group_id, group_state=DEAD)
                if client.api_version >= NOT_FOUND_IS_AN_ERROR:
                    group.error_code, group.error_message = error.code, str(error)
            except OttlaError as error:
                group = DescribedGroup(group_id=group_id, **error_fields(error))
            if request.include_authorized_operations and not group.error_code:
                group.authorized_operations = GROUP_OPERATIONS
            groups.append(group)
        return DescribeGroupsResponse(groups=tuple(groups))

    async def list_all(self, _client: Client, request: ListGroupsRequest) -> ListGroupsResponse:
        """Answer ListGroups with the groups that this broker coordinates."""
        try:
            groups = await self._groups.list_all()
        except OttlaError as error:
            return ListGroupsResponse(error_code=error.code)
        states = {state.lower() for state in request.states_filter}
        types = {group_type.lower() for group_type in request.types_filter}
        return ListGroupsResponse(
            groups=tuple(
                [
                    ListedGroup(
                        group_id=group.group_id,
                        protocol_type=group.protocol_type,
                        group_state=group.state,
                        group_type=group.group_type,
                    )
                    async for group, _ in in_slices(groups)
                    if (not states or group.state.lower() in states)
                    and (not types or group.group_type.lower() in types)
                ]
            )
        )

    async def delete(self, client: Client, request: DeleteGroupsRequest) -> DeleteGroupsResponse:
        """Answer DeleteGroups."""
        results = []
        yield_budget = YieldBudget()
        for group_id in dict.fromkeys(request.groups_names):
            await yield_budget.pause()
            code = ErrorCode.NONE
            try:
                await self._groups.delete(client.caller, group_id)
            except OttlaError as error:
                code = error.code
            results.append(DeletableGroupResult(group_id=group_id, error_code=code))
        return DeleteGroupsResponse(results=tuple(results))


def _described(group: GroupView) -> DescribedGroup:
    return DescribedGroup(
        group_id=group.group_id,
        group_state=group.state,
        protocol_type=group.protocol_type,
        protocol_data=group.protocol,
        members=tuple(
            DescribedGroupMember(
                member_id=member.member_id,
                group_instance_id=member.instance_id,
                client_id=member.client_id,
                client_host=member.host,
                member_metadata=member.metadata,
                member_assignment=member.assignment,
            )
            for member in group.members
        ),
    )
