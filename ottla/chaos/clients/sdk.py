"""Clients that use Ottla's SDK, over gRPC."""

import asyncio
import random
from collections.abc import Mapping, Sequence
from contextlib import suppress

from ottla.chaos.clients.ports import POLL_S, ClientSetup, MemberPositions, NotSentError, as_text
from ottla.chaos.clients.settings import consumer_settings, producer_settings
from ottla.chaos.history import Polled
from ottla.client.consumer import Consumer
from ottla.client.errors import ClientError, UndeliveredError
from ottla.client.offsets import OffsetSpec
from ottla.client.producer import Producer
from ottla.client.records import TopicPartition


class SdkWorkloadProducer:
    """Implements WorkloadProducer."""

    def __init__(self, setup: ClientSetup) -> None:
        self._topic = setup.topic
        self._timestamp_ms = setup.timestamp_ms
        self._padding = setup.padding
        self._producer = Producer(setup.bootstrap, rng=random.Random(setup.seed), **producer_settings(setup))
        # The SDK keeps the order in which calls of `send` return.
        self._sending = asyncio.Lock()

    async def connect(self) -> None:
        await self._producer.start()
        await self._producer.learn_of(self._topic)

    async def disconnect(self) -> None:
        # Records are left only after an interruption. The history has them with an unknown result.
        with suppress(TimeoutError, UndeliveredError):
            async with asyncio.timeout(POLL_S):
                await self._producer.stop()

    async def send_value(self, partition: int, value: str) -> int:
        try:
            async with self._sending:
                sent = await self._producer.send(
                    self._topic,
                    value.encode(),
                    partition=partition,
                    headers=self._padding,
                    timestamp_ms=self._timestamp_ms(),
                )
        except ClientError as error:
            raise NotSentError(str(error)) from error
        return (await sent).offset


class SdkWorkloadConsumer:
    """Implements FinalReader, and the SDK's RebalanceListener."""

    def __init__(self, setup: ClientSetup, positions: MemberPositions) -> None:
        self._setup = setup
        self._positions = positions
        self._partitions = [TopicPartition(setup.topic, index) for index in range(setup.partitions)]
        self._consumer = Consumer(
            setup.bootstrap, group_id=setup.group or None, rng=random.Random(setup.seed), **consumer_settings(setup)
        )

    async def connect(self) -> None:
        await self._consumer.start()
        if self._setup.group:
            await self._consumer.subscribe(self._setup.topic, listener=self)
        else:
            self._consumer.assign(self._partitions)

    async def disconnect(self) -> None:
        await self._consumer.stop()

    def on_assigned(self, partitions: Sequence[TopicPartition]) -> None:
        self._positions.assigned(partition.partition for partition in partitions)

    def on_revoked(self, partitions: Sequence[TopicPartition]) -> None:
        self._positions.revoked(partition.partition for partition in partitions)

    async def poll_values(self) -> list[Polled]:
        return [
            (record.partition, record.offset, as_text(record.value)) for record in await self._consumer.poll(POLL_S)
        ]

    async def commit_offsets(self, offsets: Mapping[int, int]) -> None:
        await self._consumer.commit({self._partitions[index]: offset for index, offset in offsets.items()})

    async def end_offsets(self) -> list[int]:
        ends = await self._consumer.offsets(dict.fromkeys(self._partitions, OffsetSpec.LATEST))
        return [ends[partition].offset for partition in self._partitions]
