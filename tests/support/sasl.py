"""A Kafka listener with SASL, and a raw client."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any
from unittest.mock import Mock

from ottla.cluster.client_traffic import ClientTraffic
from ottla.cluster.listeners.kafka.apis.dispatcher import ApiDispatcher
from ottla.cluster.listeners.kafka.request import Client, api
from ottla.cluster.listeners.kafka.server import KafkaLimits
from ottla.cluster.security.authentication.settings import SaslSettings
from ottla.cluster.settings.security_protocols import SecurityProtocol
from ottla.wire.api_versions import MESSAGES
from ottla.wire.codec import decode, encode
from ottla.wire.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from ottla.wire.messages.sasl_authenticate import SaslAuthenticateRequest, SaslAuthenticateResponse
from ottla.wire.messages.sasl_handshake import SaslHandshakeRequest, SaslHandshakeResponse
from ottla.wire.schema import Request, Response
from tests.cluster.security.authentication.logins_lab import LoginsLab
from tests.support.kafka_connection import LENGTH, framed
from tests.support.listeners import kafka_listener, without_tls
from tests.support.timeouts import LIMIT_S

QUICK = SaslSettings(("PLAIN", "SCRAM-SHA-256"), failure_delay_ms=0, login_timeout_ms=int(2000 * LIMIT_S))
ANNA = b"\0anna\0anna-secret"


class Wire:
    """A client's connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    async def frame(self) -> bytes:
        return await self.reader.readexactly(LENGTH.unpack(await self.reader.readexactly(4))[0])

    async def call[R: Response](self, request: Request, kind: type[R], version: int = 1) -> R:
        self.writer.write(framed(request.API_KEY, version, 1, bytes(encode(request, version, False)), flexible=False))
        return decode(kind, version, False, memoryview(await self.frame())[4:])

    async def handshake(self, mechanism: str = "PLAIN", version: int = 1) -> int:
        return (await self.call(SaslHandshakeRequest(mechanism=mechanism), SaslHandshakeResponse, version)).error_code

    async def send(self, message: bytes) -> SaslAuthenticateResponse:
        return await self.call(SaslAuthenticateRequest(auth_bytes=message), SaslAuthenticateResponse)

    async def log_in(self, message: bytes = ANNA, mechanism: str = "PLAIN") -> SaslAuthenticateResponse:
        assert await self.handshake(mechanism) == 0
        return await self.send(message)

    async def work(self, group: str = "g") -> None:
        await self.call(HeartbeatRequest(group_id=group), HeartbeatResponse)

    async def rest(self) -> bytes:
        """Wait until the node closes the connection."""
        with suppress(ConnectionError):
            return await self.reader.read()
        return b""


class SaslLab(LoginsLab):
    """A listener whose handlers only note the principals that reach them."""

    def __init__(self, settings: SaslSettings, limits: KafkaLimits) -> None:
        super().__init__(settings)
        security = without_tls(SecurityProtocol.SASL_PLAINTEXT, settings)
        security.authenticator = self.authenticator
        self.listener = kafka_listener(limits, security=security)
        self.served: list[str] = []
        self.wires: list[Wire] = []
        self.handlers: Any = Mock()
        kinds: Any = {each.API_KEY: each for each in Request.__subclasses__()}
        apis = dict(api(kinds.get(key, HeartbeatRequest), Mock()) for key in MESSAGES)
        apis |= dict([api(HeartbeatRequest, self._heartbeat)])
        self.dispatcher = ApiDispatcher(
            self.handlers, self.handlers, apis, self.metadata, self.handlers, lambda: 0, ClientTraffic()
        )

    async def _heartbeat(self, client: Client, _request: HeartbeatRequest) -> HeartbeatResponse:
        self.served.append(client.caller.principal)
        return HeartbeatResponse()

    async def connect(self, host: str = "127.0.0.1") -> Wire:
        self.wires.append(Wire(*await asyncio.open_connection("127.0.0.1", self.listener.port, local_addr=(host, 0))))
        return self.wires[-1]


@asynccontextmanager
async def sasl_lab(settings: SaslSettings = QUICK, limits: KafkaLimits | None = None) -> AsyncIterator[SaslLab]:
    lab = SaslLab(settings, limits or KafkaLimits())
    async with asyncio.timeout(LIMIT_S), asyncio.TaskGroup() as tasks:
        tasks.create_task(lab.listener.run(lab.dispatcher))
        await lab.listener.opened.wait()
        try:
            yield lab
        finally:
            for wire in lab.wires:
                wire.writer.close()
            lab.listener.close()
