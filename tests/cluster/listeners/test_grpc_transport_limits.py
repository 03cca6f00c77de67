"""The limits that a listener leaves to gRPC's core."""

from typing import Any

import grpc

from ottla.cluster.listeners.grpc.server import ServerFactory
from tests.support.grpc_servers import BOTH_SERVERS, running_server, unary


async def echo(request: bytes, _context: Any) -> bytes:
    return request


@BOTH_SERVERS
async def test_metadata_is_always_accepted_below_16_kib_and_never_above(new_server: ServerFactory) -> None:
    async with running_server(new_server, {"Echo": unary(echo)}) as running:
        method = running.connect().unary_unary("/test/Echo")
        for size, code in ((15 << 10, grpc.StatusCode.OK), (16 << 10, grpc.StatusCode.RESOURCE_EXHAUSTED)):
            assert {await method(b"", metadata=[("authorization", size * "a")]).code() for _ in range(10)} == {code}
