"""Group membership over the Kafka protocol."""

from ottla.cluster.coordination.errors import CoordinatorLoadInProgressError
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.groups.member_connections import MemberConnections
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.listeners.kafka.request import Client, Connection
from ottla.cluster.services.groups import GroupService
from ottla.common.callbacks import Callbacks
from ottla.common.clock import Clock
from ottla.errors import ErrorCode, OttlaError
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse
from ottla.wire.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from ottla.wire.messages.join_group import JoinGroupRequest, JoinGroupResponse
from ottla.wire.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse
from ottla.wire.messages.sync_group import SyncGroupRequest, SyncGroupResponse

MANY_MEMBERS_FROM = 3
MEMBER_ID_REQUIRED_FROM = 4
PROTOCOL_MAY_BE_NULL_FROM = 7
MEMBER_MAKES_ID_FROM = 1


class KafkaGroups:
    """Answers the requests of group members, with errors as response codes. `clock` must be monotonic."""

    def __init__(self, groups: GroupService, clock: Clock) -> None:
        self._groups = groups
        self._now_ms = clock.now_ms
        self._connections = MemberConnections()
        self.on_connection_lost: Callbacks[Connection] = Callbacks()

    def connection_lost(self, connection: Connection) -> None:
        """Report the members of a closed connection as disconnected."""
        for disconnection in self._connections.connection_lost(connection):
            self._groups.absent(disconnection)
        self.on_connection_lost.run(connection)

    def _track_connection(self, client: Client, group_id: str, member_id: str, heartbeat_ms: int | None = None) -> None:
        if client.connection is not None:
            self._connections.record_request(client.connection, group_id, member_id, heartbeat_ms)
            if client.connection.gone:
                # The connection closed while the request was being processed.
                self.connection_lost(client.connection)

    async def join(self, client: Client, request: JoinGroupRequest) -> JoinGroupResponse:
        """Answer JoinGroup."""
        member = MemberClient(
            client.caller.client_id,
            f"/{client.caller.host}",
            knows_member_id_required=client.api_version >= MEMBER_ID_REQUIRED_FROM,
        )
        # A waiting member can only be identified if it already has an id.
        self._track_connection(client, request.group_id, request.member_id)
        try:
            response = await self._groups.join(client.caller, request, member)
        except OttlaError as error:
            response = JoinGroupResponse(error_code=error.code, member_id=request.member_id, protocol_name=None)
        if response.protocol_name is None and client.api_version < PROTOCOL_MAY_BE_NULL_FROM:
            response.protocol_name = ""
        if response.error_code in (ErrorCode.NONE, ErrorCode.MEMBER_ID_REQUIRED):
            self._track_connection(client, request.group_id, response.member_id)
        return response

    async def sync(self, client: Client, request: SyncGroupRequest) -> SyncGroupResponse:
        """Answer SyncGroup."""
        self._track_connection(client, request.group_id, request.member_id)
        try:
            return await self._groups.sync(client.caller, request)
        except CoordinatorLoadInProgressError:
            # Clients do not expect this error here. The generation that they wait for is lost, so they join again.
            return SyncGroupResponse(error_code=ErrorCode.REBALANCE_IN_PROGRESS)
        except OttlaError as error:
            return SyncGroupResponse(error_code=error.code)

    async def heartbeat(self, client: Client, request: HeartbeatRequest) -> HeartbeatResponse:
        """Answer Heartbeat."""
        self._track_connection(client, request.group_id, request.member_id, self._now_ms())
        try:
            return await self._groups.heartbeat(client.caller, request)
        except CoordinatorLoadInProgressError:
            # Clients do not expect this error here: aiokafka would leave the group permanently. The next heartbeat gets
            # the result.
            return HeartbeatResponse()
        except OttlaError as error:
            return HeartbeatResponse(error_code=error.code)

    async def leave(self, client: Client, request: LeaveGroupRequest) -> LeaveGroupResponse:
        """Answer LeaveGroup."""
        if client.api_version < MANY_MEMBERS_FROM and not request.member_id:
            return LeaveGroupResponse(error_code=ErrorCode.UNKNOWN_MEMBER_ID)
        yield_budget = YieldBudget()
        for member_id in (request.member_id, *(member.member_id for member in request.members)):
            await yield_budget.pause()
            self._connections.left(request.group_id, member_id)
        try:
            return await self._groups.leave(client.caller, request)
        except OttlaError as error:
            return LeaveGroupResponse(error_code=error.code)

    async def consumer_heartbeat(
        self, client: Client, request: ConsumerGroupHeartbeatRequest
    ) -> ConsumerGroupHeartbeatResponse:
        """Answer ConsumerGroupHeartbeat."""
        member = MemberClient(
            client.caller.client_id,
            f"/{client.caller.host}",
            makes_member_id=client.api_version >= MEMBER_MAKES_ID_FROM,
        )
        try:
            response = await self._groups.consumer_heartbeat(client.caller, request, member)
        except OttlaError as error:
            return ConsumerGroupHeartbeatResponse(error_code=error.code, error_message=str(error))
        self.heartbeat_answered(client, request.group_id, response.member_id or request.member_id, request.member_epoch)
        return response

    def heartbeat_answered(self, client: Client, group_id: str, member_id: str, member_epoch: int) -> None:
        """Track the connection of a member of a KIP-848 group or a share group, unless it has left."""
        if member_epoch < 0:
            self._connections.left(group_id, member_id)
        else:
            self._track_connection(client, group_id, member_id)
