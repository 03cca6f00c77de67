"""A transactional producer that uses Ottla's SDK, over gRPC."""

import asyncio
import random
from collections.abc import Sequence
from contextlib import suppress

from ottla.chaos.clients.ports import NotSentError
from ottla.chaos.history import TransactionWrite
from ottla.chaos.transactions.ports import CALL_TIMEOUT_S, ProcessorSetup
from ottla.client.consumer import Consumer
from ottla.client.errors import ClientError, UndeliveredError, UnknownCommitError
from ottla.client.producer import Producer
from ottla.client.records import TopicPartition
from ottla.client.transactions.transaction import Transaction


class SdkTransactionalProducer:
    """Implements TransactionalProducer. It enters and leaves the SDK's block by hand, so that a kill leaves it open."""

    def __init__(self, setup: ProcessorSetup) -> None:
        client, rng = setup.client, random.Random(setup.client.seed)
        self._input = TopicPartition(client.topic, setup.partition)
        self._producer = Producer(
            client.bootstrap,
            transactional_id=setup.transactional_id,
            transaction_timeout_ms=round(1000 * setup.workload.timeout_seconds),
            delivery_timeout_s=CALL_TIMEOUT_S,
            max_block_s=CALL_TIMEOUT_S,
            rng=rng,
        )
        self._consumer = Consumer(client.bootstrap, group_id=client.group, enable_auto_commit=False, rng=rng)
        self._transaction: Transaction | None = None

    async def connect(self) -> None:
        await self._producer.start()
        await self._consumer.start()

    async def kill(self) -> None:
        with suppress(TimeoutError, UndeliveredError):
            async with asyncio.timeout(0):
                await self._producer.stop()
        await self._consumer.stop()

    async def committed_offset(self) -> int:
        committed = (await self._consumer.committed([self._input]))[self._input]
        return 0 if committed is None else committed.offset

    async def begin_transaction(self) -> None:
        self._consumer.assign([])
        self._transaction = await self._producer.transaction(self._consumer).__aenter__()

    async def send_records(self, writes: Sequence[TransactionWrite]) -> list[int]:
        assert self._transaction is not None
        deliveries = [
            await self._transaction.send(topic, value.encode(), key=key.encode() or None, partition=partition)
            for topic, partition, value, key, _ in writes
        ]
        return [metadata.offset for metadata in await asyncio.gather(*deliveries)]

    async def send_offset(self, offset: int) -> None:
        """Set the consumer's position, which the commit sends."""
        self._consumer.assign([self._input])
        self._consumer.pause(self._input)
        self._consumer.seek(self._input, offset)

    async def end_transaction(self, *, commit: bool) -> None:
        transaction, self._transaction = self._transaction, None
        if transaction is None:
            raise ClientError("the transaction could not begin or commit")
        try:
            await transaction.__aexit__(None, None if commit else RuntimeError("the processor aborts"), None)
        except UnknownCommitError:
            raise
        except ClientError as error:
            # The SDK promises that the transaction has no effect.
            raise NotSentError(str(error)) from error
