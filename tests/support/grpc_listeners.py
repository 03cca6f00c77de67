"""A gRPC listener that tells its callers who they are, and clients for it."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import grpc
import grpc.aio

from ottla.cluster.counters import GrpcQueueCounters
from ottla.cluster.grpc_transport.framing import frame
from ottla.cluster.grpc_transport.headers import request_headers
from ottla.cluster.grpc_transport.http2 import Http2
from ottla.cluster.listeners.grpc.server import GrpcListener
from ottla.cluster.settings.endpoints import Endpoint
from ottla.v1.admin_pb2 import DescribeClusterResponse
from tests.cluster.security.authentication.logins_lab import LoginsLab, basic
from tests.support.dispatchers import open_dispatcher
from tests.support.grpc_servers import OWN_CONNECTION, SHARES
from tests.support.timeouts import LIMIT_S
from tests.support.tls_listeners import HOST, secured

DESCRIBE, HEALTH = "/ottla.v1.AdminService/DescribeCluster", "/grpc.health.v1.Health/Check"
BOB = basic("bob", "bob-secret")


async def _name_caller(_request, call):
    return DescribeClusterResponse(cluster_id=f"{call.caller.principal} at {call.caller.host}")


@asynccontextmanager
async def serving(security, shares=SHARES):
    listener = GrpcListener(Endpoint("GRPC", HOST, 0), security, shares, GrpcQueueCounters())
    await listener.start([SimpleNamespace(DescribeCluster=_name_caller)], open_dispatcher())
    try:
        async with asyncio.timeout(LIMIT_S):
            yield listener
    finally:
        await listener.close()


def with_logins(certs, *settings, protocol="SASL_SSL"):
    """Return the security of a listener whose login timeout outlasts a test, and its users."""
    security = secured(certs, "GRPC", f"listener.security.protocol.map=GRPC:{protocol}", *settings)
    security.sasl = security.sasl._replace(login_timeout_ms=int(2000 * LIMIT_S))
    lab = LoginsLab(security.sasl)
    security.authenticator = lab.authenticator
    return security, lab


def channel_to(listener, ca, pem=None, *options):
    credentials = grpc.ssl_channel_credentials(ca, pem, pem)
    return grpc.aio.secure_channel(f"{HOST}:{listener.port}", credentials, [*OWN_CONNECTION, *options])


async def status_of(channel, path, header="", request=b""):
    return await channel.unary_unary(path)(request, metadata=[("authorization", header)] if header else []).code()


@asynccontextmanager
async def plain_connection(listener, context=None, source=HOST):
    """Yield the reader and the writer of a client without a gRPC library."""
    reader, writer = await asyncio.open_connection(HOST, listener.port, ssl=context, local_addr=(source, 0))
    try:
        yield reader, writer
    finally:
        writer.transport.abort()


def bytes_of_calls(path, count, header=""):
    """Return all that a client sends for calls with empty requests. It may have only 100 before it reads."""
    client = Http2(is_client=True)
    for _ in range(count):
        headers = request_headers(path, HOST, (("authorization", header),), has_tls=False)
        client.send_data(client.send_request(headers), frame(b"")[:1], is_last=True)
    return client.take_output(1 << 20, None)
