"""gRPC's health service. It needs no login, and waits in no queue: a refused check could get the node restarted."""

import asyncio
from collections.abc import Iterable

from grpc import StatusCode
from grpc_health.v1.health_pb2 import HealthCheckRequest, HealthCheckResponse

from ottla.cluster.grpc_transport.headers import Status, StatusError
from ottla.cluster.grpc_transport.server_call import IncomingCall
from ottla.cluster.limits.request_decoding import decode_request

SERVICE = "grpc.health.v1.Health"
REQUEST_BYTES_MAX = 32 << 10
"""For this service and reflection, whose requests contain only a name."""


class Health:
    """Reports one state for the node and for all its services."""

    def __init__(self, services: Iterable[str], *, reads_requests: bool = True) -> None:
        """Without `reads_requests`, it knows every service: callers without a login must get no memory for requests."""
        self._reads_requests = reads_requests
        self._services = {"", *services}
        self._state = HealthCheckResponse(status=HealthCheckResponse.NOT_SERVING).status
        self._changed = asyncio.Event()

    def set_serving(self, is_serving: bool) -> None:
        """Set the state."""
        self._state = HealthCheckResponse.SERVING if is_serving else HealthCheckResponse.NOT_SERVING
        self._changed.set()
        self._changed = asyncio.Event()

    async def check(self, call: IncomingCall) -> bytes:
        """Serve `Check`. Raises OttlaError for an invalid request."""
        if not await self._asks_for_known_service(call):
            raise StatusError(Status(StatusCode.NOT_FOUND, "this node has no such service: ask without a name"))
        return HealthCheckResponse(status=self._state).SerializeToString()

    async def watch(self, call: IncomingCall) -> None:
        """Serve `Watch`. Raises OttlaError for an invalid request."""
        is_known, sent = await self._asks_for_known_service(call), None
        while True:
            if (state := self._state if is_known else HealthCheckResponse.SERVICE_UNKNOWN) == sent:
                await self._changed.wait()
            else:
                await call.write(HealthCheckResponse(status=(sent := state)).SerializeToString())

    async def _asks_for_known_service(self, call: IncomingCall) -> bool:
        if not self._reads_requests:
            return True
        request = await decode_request(HealthCheckRequest, await call.read(REQUEST_BYTES_MAX))
        return request.service in self._services
