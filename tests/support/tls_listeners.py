"""Listeners with TLS, and their clients."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import pytest
import uvloop

from ottla.certificates.certificate_folder import CertificateFolder
from ottla.cluster.client_traffic import ClientTraffic
from ottla.cluster.listeners.kafka.server import KafkaListener
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.node.node_security import NodeSecurity
from ottla.cluster.settings.node_config import load
from ottla.wire.headers import RequestHeader
from tests.support.listeners import kafka_listener
from tests.support.timeouts import LIMIT_S

HOST = "127.0.0.1"
REQUIRED = "ssl.client.auth=required"
LOOPS = pytest.mark.parametrize("loop", [asyncio, uvloop], ids=["asyncio", "uvloop"])


def settings_of(certs: CertificateFolder, name: str, *more: str) -> list[str]:
    usual = [f"{key}={value}" for key, value in certs.node_settings(1).items()]
    return [*usual, f"listener.security.protocol.map={name}:SSL", *more]


def secured(certs: CertificateFolder, name: str, *more: str) -> ListenerSecurity:
    return NodeSecurity(load(None, {}, settings_of(certs, name, *more))).listeners[name]


async def until(condition: Callable[[], object]) -> None:
    for _ in range(int(LIMIT_S * 200)):
        if condition():
            return
        await asyncio.sleep(0.005)
    raise AssertionError("the condition never held")


@asynccontextmanager
async def kafka(security: ListenerSecurity) -> AsyncIterator[KafkaListener]:
    """A listener that answers `?` with the principal, `!` with 30 MB, and everything else with the request."""

    async def serve(client: Any, _header: object, frame: memoryview, _mute: object) -> list[Any]:
        if len(frame) == 1:
            return [client.caller.principal.encode()] if bytes(frame) == b"?" else 30 * [bytes(1_000_000)]
        return [frame[:3], frame[3:]]

    dispatcher: Any = SimpleNamespace(
        clients=ClientTraffic(),
        header=lambda _: RequestHeader(12, 3, 1, "", 0),
        serve=serve,
        connection_lost=lambda _: None,
    )
    listener = kafka_listener(security=security)
    async with asyncio.timeout(LIMIT_S), asyncio.TaskGroup() as tasks:
        serving = tasks.create_task(listener.run(dispatcher))
        await listener.opened.wait()
        yield listener
        await until(lambda: not listener.connections)
        serving.cancel()


def framed(data: bytes) -> bytes:
    return len(data).to_bytes(4) + data
