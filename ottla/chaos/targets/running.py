"""The base class of targets that were running before the test."""

import asyncio

from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.targets.kafka_admin import KafkaTargetAdmin
from ottla.chaos.targets.ports import TargetAdmin
from ottla.client.errors import NoBrokerError
from ottla.client.kafka.client import REQUEST_TIMEOUT_S, KafkaSockets
from ottla.client.kafka.listeners import address_of, grpc_address
from ottla.client.kafka.login import logged_in
from ottla.wire.errors import WireError


class RunningTarget:
    """Implements SharedTarget, and the parts of ChaosTarget that do not depend on how faults are injected."""

    sockets: KafkaSockets | None = None
    watches: tuple[str, ...] = ()

    def __init__(self, kafka: str, grpc: str) -> None:
        self.kafka, self.grpc = kafka, grpc
        self.is_ottla = bool(grpc)
        self.ids: tuple[int, ...] = ()
        self._admin = KafkaTargetAdmin(kafka)
        self.admin: TargetAdmin = self._admin

    async def open(self) -> None:
        brokers = (await self._admin.client.refresh_metadata(())).brokers
        self.ids = tuple(sorted(self._admin.client.addresses))
        if not self.is_ottla:
            try:
                async with asyncio.timeout(REQUEST_TIMEOUT_S), logged_in(address_of(brokers[0])) as listener:
                    self.is_ottla = bool(await grpc_address(listener, brokers[:1]))
            except OSError, EOFError, WireError, NoBrokerError:
                # Such a cluster gets the longer limits of Apache Kafka. The health check reports a broker that is down.
                self.is_ottla = False

    async def close(self) -> None:
        self._admin.client.close()

    async def under_replicated_partitions(self) -> set[str]:
        return await self._admin.under_replicated_partitions()

    def has_joined(self, node: int) -> bool:
        return node in self.ids

    async def watch(self, recorder: HistoryRecorder) -> None:
        """Do nothing: the test has no access to the processes."""
