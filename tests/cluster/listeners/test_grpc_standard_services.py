"""Health and reflection on a gRPC listener."""

import grpc.aio
import pytest
from grpc_health.v1.health_pb2 import HealthCheckRequest, HealthCheckResponse
from grpc_health.v1.health_pb2_grpc import HealthStub
from grpc_reflection.v1alpha.reflection_pb2 import ServerReflectionRequest, ServerReflectionResponse

from ottla.cluster.listeners.grpc.table import SERVICES
from tests.support.grpc_listeners import serving
from tests.support.listeners import without_tls


@pytest.mark.parametrize("version", ["v1", "v1alpha"])
async def test_reflection_lists_and_describes_the_services(version):
    path = f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo"
    requests = [
        ServerReflectionRequest(list_services=""),
        ServerReflectionRequest(file_containing_symbol="ottla.v1.MessagingService"),
    ]
    async with serving(without_tls()) as listener, grpc.aio.insecure_channel(f"127.0.0.1:{listener.port}") as channel:
        ask = channel.stream_stream(
            path, ServerReflectionRequest.SerializeToString, ServerReflectionResponse.FromString
        )
        listed, described = [response async for response in ask(iter(requests))]
    assert {service.name for service in listed.list_services_response.service} > set(SERVICES)
    assert b"PublishRequest" in described.file_descriptor_response.file_descriptor_proto[0]


async def test_a_health_watch_reports_each_change():
    async with serving(without_tls()) as listener, grpc.aio.insecure_channel(f"127.0.0.1:{listener.port}") as channel:
        watch = HealthStub(channel).Watch(HealthCheckRequest())
        assert (await watch.read()).status == HealthCheckResponse.NOT_SERVING
        for _ in range(2):
            listener.serving(True)
        assert (await watch.read()).status == HealthCheckResponse.SERVING
        listener.stopping()
        listener.serving(True)
        assert (await watch.read()).status == HealthCheckResponse.NOT_SERVING
