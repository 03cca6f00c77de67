"""Clients for the topics of an app that use Ottla's SDK, over gRPC."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

from ottla.chaos.apps.ports import Acknowledgement
from ottla.chaos.clients.ports import POLL_S
from ottla.client.admin import Admin
from ottla.client.batches import Delivery
from ottla.client.consumer import Consumer
from ottla.client.errors import UndeliveredError
from ottla.client.offsets import OffsetSpec
from ottla.client.producer import Producer
from ottla.client.records import ConsumerRecord, TopicPartition


class SdkAppProducer:
    """Implements AppProducer."""

    def __init__(self, producer: Producer) -> None:
        self._producer = producer

    async def send_record(
        self, topic: str, key: bytes, value: bytes, headers: Sequence[tuple[str, bytes]]
    ) -> Acknowledgement:
        return partial(_position_of, await self._producer.send(topic, value, key=key, headers=headers))


async def _position_of(delivery: Delivery) -> tuple[int, int]:
    stored = await delivery
    return stored.partition, stored.offset


class SdkAppReader:
    """Implements AppReader."""

    def __init__(self, consumer: Consumer, uncommitted: Consumer, admin: Admin) -> None:
        self._consumer, self._uncommitted, self._admin = consumer, uncommitted, admin

    async def high_watermarks(self, partitions: Sequence[TopicPartition]) -> dict[TopicPartition, int]:
        ends = await self._uncommitted.offsets(dict.fromkeys(partitions, OffsetSpec.LATEST))
        return {partition: end.offset for partition, end in ends.items()}

    def assign(self, offsets: dict[TopicPartition, int]) -> None:
        self._consumer.assign(offsets)
        for partition, offset in offsets.items():
            self._consumer.seek(partition, offset)

    async def poll_records(self) -> list[ConsumerRecord]:
        return await self._consumer.poll(POLL_S)

    def position(self, partition: TopicPartition) -> int:
        position = self._consumer.position(partition)
        return -1 if position is None else position

    async def groups(self) -> list[str]:
        return [group.group_id for group in await self._admin.groups()]

    async def members(self, group: str) -> set[str]:
        return {member.member_id for member in (await self._admin.describe_group(group)).members}

    async def committed(self, group: str, partitions: Sequence[TopicPartition]) -> dict[int, int]:
        offsets = await self._admin.group_offsets(group, partitions)
        return {
            topic_partition.partition: commit.offset
            for topic_partition, commit in offsets.items()
            if commit is not None
        }


@asynccontextmanager
async def sdk_clients(bootstrap: str) -> AsyncIterator[tuple[SdkAppProducer, SdkAppReader]]:
    """Connect a producer and a reader."""
    uncommitted = Consumer(bootstrap, isolation_level="read_uncommitted", resolve_claim_checks=False)
    async with Consumer(bootstrap, resolve_claim_checks=False) as consumer, uncommitted, Admin(bootstrap) as admin:
        producer = await Producer(bootstrap).start()
        try:
            yield SdkAppProducer(producer), SdkAppReader(consumer, uncommitted, admin)
        finally:
            # Records are left only after an interruption, and they are promised nothing.
            with suppress(TimeoutError, UndeliveredError):
                async with asyncio.timeout(POLL_S):
                    await producer.stop()
