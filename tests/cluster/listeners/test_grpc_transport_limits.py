"""The limits that a listener leaves to gRPC's core."""

import asyncio
import struct
from typing import Any

import grpc

from ottla.cluster.counters import GrpcQueueCounters
from ottla.cluster.listeners.grpc.server import ServerFactory, choose_server
from ottla.cluster.settings.node_config import load
from tests.support.grpc_servers import BOTH_SERVERS, running_server, unary

SETTINGS_INITIAL_WINDOW_SIZE = 4


async def echo(request: bytes, _context: Any) -> bytes:
    return request


@BOTH_SERVERS
async def test_metadata_is_always_accepted_below_16_kib_and_never_above(new_server: ServerFactory) -> None:
    async with running_server(new_server, {"Echo": unary(echo)}) as running:
        method = running.connect().unary_unary("/test/Echo")
        for size, code in ((15 << 10, grpc.StatusCode.OK), (16 << 10, grpc.StatusCode.RESOURCE_EXHAUSTED)):
            assert {await method(b"", metadata=[("authorization", size * "a")]).code() for _ in range(10)} == {code}


async def test_clients_get_the_configured_window() -> None:
    new_server = await choose_server(load(None, {}, [f"grpc.min.window.bytes={4 << 20}"]), GrpcQueueCounters())
    async with running_server(new_server, {}) as running:
        reader, writer = await asyncio.open_connection(*running.address.split(":"))
        frame_header = await reader.readexactly(9)
        settings = dict(struct.iter_unpack(">HI", await reader.readexactly(int.from_bytes(frame_header[:3]))))
        writer.transport.abort()
    assert settings[SETTINGS_INITIAL_WINDOW_SIZE] == 4 << 20
