"""The Kafka listener of a simulated broker. Only its sockets are simulated."""

import asyncio
from typing import Any

from ottla.cluster.counters import RequestDurations
from ottla.cluster.listeners.kafka.apis.table import dispatcher
from ottla.cluster.listeners.kafka.connection import KafkaConnection
from ottla.cluster.listeners.kafka.server import KafkaLimits, KafkaServer
from ottla.cluster.node.broker import Broker
from ottla.cluster.node.listener_services import kafka_services
from ottla.cluster.settings.endpoints import Endpoint
from ottla.cluster.settings.memory_shares import divide_memory

KAFKA, KAFKA_PORT = "KAFKA", 9092


class SimSocket(asyncio.Transport):
    """One end of a connection."""

    def __init__(self) -> None:
        super().__init__()
        self.sent: asyncio.Queue[bytes] = asyncio.Queue()
        """What is on its way to the other end. Empty bytes end the connection."""
        self.reading = asyncio.Event()
        self.reading.set()
        self._is_closing = False

    def write(self, data: Any) -> None:
        if data:
            self.sent.put_nowait(bytes(data))

    def close(self) -> None:
        self._is_closing = True
        self.sent.put_nowait(b"")

    def is_closing(self) -> bool:
        return self._is_closing

    def pause_reading(self) -> None:
        self.reading.clear()

    def resume_reading(self) -> None:
        self.reading.set()

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing: the simulated kernel takes all data at once."""


class SimKafkaListener(KafkaServer):
    """Serves the connections that `SimChannels` opens."""

    def __init__(self, broker: Broker, advertised: dict[str, Endpoint]) -> None:
        super().__init__(
            advertised[KAFKA], KafkaLimits.of(broker.config, divide_memory(None, 0, ())), RequestDurations()
        )
        self._broker = broker
        self._services = kafka_services(broker, broker.environment, advertised, RequestDurations())

    async def open_when_unfenced(self) -> None:
        """Serve until cancelled."""
        await self._broker.lease.unfenced.wait()
        self._broker.readiness.opened()
        await self.run(dispatcher(self._services, self.unsent))

    async def serve_socket(self, socket: SimSocket, received: asyncio.StreamReader) -> None:
        """Pass the received bytes to a new connection until they end."""
        connection = KafkaConnection(self)
        connection.connection_made(socket)
        try:
            while (data := await received.read(len(self.scratch))) and not socket.is_closing():
                while data:
                    await socket.reading.wait()
                    buffer = connection.get_buffer(-1)
                    part, data = data[: len(buffer)], data[len(buffer) :]
                    buffer[: len(part)] = part
                    connection.buffer_updated(len(part))
        finally:
            connection.connection_lost(None)
