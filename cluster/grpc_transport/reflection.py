"""gRPC's reflection service, which lets tools such as grpcurl list the API."""

from collections.abc import AsyncIterator, Iterable
from typing import Any

from grpc_reflection.v1alpha import reflection
from grpc_reflection.v1alpha.reflection_pb2 import ServerReflectionRequest

from ottla.cluster.grpc_transport.health import REQUEST_BYTES_MAX
from ottla.cluster.grpc_transport.server_call import IncomingCall
from ottla.cluster.limits.request_decoding import decode_request

METHOD = "ServerReflectionInfo"
PATHS = tuple(f"/grpc.reflection.{version}.ServerReflection/{METHOD}" for version in ("v1", "v1alpha"))
"""The messages of both versions are the same bytes."""


class Reflection:
    """Describes some services, from the descriptors that this process has loaded."""

    def __init__(self, services: Iterable[str]) -> None:
        self._servicer: Any = reflection.aio.ReflectionServicer((*services, reflection.SERVICE_NAME))

    async def describe(self, call: IncomingCall) -> None:
        """Answer each request of a stream. Raises OttlaError for an invalid one."""
        async for response in self._servicer.ServerReflectionInfo(_requests(call), None):
            await call.write(response.SerializeToString())


async def _requests(call: IncomingCall) -> AsyncIterator[ServerReflectionRequest]:
    while (data := await call.read(REQUEST_BYTES_MAX)) is not None:
        yield await decode_request(ServerReflectionRequest, data)
