"""Runs librdkafka's transactional producer in a child process, so that the test can kill it with SIGKILL."""

from collections.abc import Sequence

from ottla.chaos.clients.kafka_process import KafkaProcess, process_settings
from ottla.chaos.history import TransactionWrite
from ottla.chaos.transactions.ports import CALL_TIMEOUT_S, ProcessorSetup


class KafkaTransactionalProducer:
    """Implements TransactionalProducer."""

    def __init__(self, setup: ProcessorSetup) -> None:
        self._input = setup.client.topic, setup.partition
        common = process_settings(setup.client.bootstrap)
        timeout_ms = round(1000 * setup.workload.timeout_seconds)
        producer = common | {"transactional.id": setup.transactional_id, "transaction.timeout.ms": timeout_ms}
        consumer = common | {"group.id": setup.client.group, "enable.auto.commit": False}
        self._settings = producer, consumer
        self._process = KafkaProcess("transactions", CALL_TIMEOUT_S)

    async def connect(self) -> None:
        await self._process.call("connect", *self._settings)

    async def kill(self) -> None:
        await self._process.kill()

    async def committed_offset(self) -> int:
        return int(await self._process.call("committed_offset", *self._input))

    async def begin_transaction(self) -> None:
        await self._process.call("begin")

    async def send_records(self, writes: Sequence[TransactionWrite]) -> list[int]:
        return list(await self._process.call("send_records", writes))

    async def send_offset(self, offset: int) -> None:
        await self._process.call("send_offset", *self._input, offset)

    async def end_transaction(self, *, commit: bool) -> None:
        await self._process.call("commit" if commit else "abort")
