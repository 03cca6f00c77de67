"""Runs librdkafka or aiokafka in one of the roles of ../roles.py. Arguments: CLIENT BOOTSTRAP ROLE TOPIC [ARGUMENT]."""

import asyncio
import json
import sys
from collections.abc import Awaitable, Callable
from typing import Any

import aiokafka
import aiokafka.admin
import aiokafka.errors
from confluent_kafka import (
    AcknowledgeType,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    ShareConsumer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, OffsetSpec
from confluent_kafka.cimpl import NewTopic

ERRORS = KafkaException, aiokafka.errors.KafkaError, TimeoutError


def report(**fields: object) -> None:
    print(json.dumps(fields), flush=True)


async def serve(handle: Callable[[str], Awaitable[int]]) -> None:
    while line := (await asyncio.to_thread(sys.stdin.readline)).strip():
        try:
            report(offset=await handle(line), value=line)
        except ERRORS as error:
            report(error=repr(error))


class Librdkafka:
    """Its calls block, which is harmless because the event loop has no other task."""

    def __init__(self, bootstrap: str, topic: str) -> None:
        self._settings: dict[str, Any] = {"bootstrap.servers": bootstrap}
        self._topic = topic

    async def read(self, offset: str) -> None:
        consumer = Consumer(self._settings | {"group.id": "unused", "enable.auto.commit": False})
        consumer.assign([TopicPartition(self._topic, 0, int(offset))])
        self._poll(consumer)

    async def consume(self, group: str) -> None:
        consumer = Consumer(self._settings | {"group.id": group, "auto.offset.reset": "earliest"})
        consumer.subscribe([self._topic])
        self._poll(consumer)

    def _poll(self, consumer: Consumer) -> None:
        while (message := consumer.poll()) is not None:
            if message.error():
                report(error=str(message.error()))
            else:
                report(offset=message.offset(), value=(message.value() or b"").decode())

    async def share(self, group: str, mode: str) -> None:
        assert mode == "batch_optimized", "this client has no other acquire mode, and cannot renew locks"
        settings = {"group.id": group, "share.acknowledgement.mode": "explicit", "max.poll.records": 2}
        consumer = ShareConsumer(self._settings | settings)
        consumer.subscribe([self._topic])
        while True:
            messages = consumer.poll(1)
            for message in messages:
                assert not message.error(), message.error()
                value = (message.value() or b"").decode()
                consumer.acknowledge(message, AcknowledgeType[value.upper()])
                for error in filter(None, consumer.commit_sync().values()):
                    raise error
                count = message.delivery_count()
                report(offset=message.offset(), value=value, delivery_count=count, poll_size=len(messages))

    async def produce(self) -> None:
        producer = Producer(self._settings)

        async def send(value: str) -> int:
            errors: list[KafkaError | None] = []
            producer.produce(self._topic, value, on_delivery=lambda error, _: errors.append(error))
            producer.flush()
            if errors != [None]:
                raise KafkaException(*errors)
            return 0

        await serve(send)

    async def admin(self) -> None:
        admin, partition = AdminClient(self._settings), TopicPartition(self._topic, 0)

        async def administer(name: str) -> int:
            nonlocal admin
            try:
                admin.create_topics([NewTopic(name, 1, 2)])[name].result()
                query = {partition: OffsetSpec.latest()}
                if (end := admin.list_offsets(query)[partition].result().offset) >= 0:
                    return int(end)
                raise KafkaException(f"the end offset is {end}")
            except KafkaException:
                # This client would wait for the dead node again, with Apache Kafka too.
                admin = AdminClient(self._settings)
                raise

        await serve(administer)


class Aiokafka:
    """Its admin client cannot list offsets, so the role `admin` asks a consumer."""

    def __init__(self, bootstrap: str, topic: str) -> None:
        self._settings = {"bootstrap_servers": bootstrap}
        self._partition = aiokafka.TopicPartition(topic, 0)

    async def read(self, offset: str) -> None:
        async with self._consumer(isolation_level="read_committed") as consumer:
            consumer.assign([self._partition])
            if int(offset) >= 0:
                consumer.seek(self._partition, int(offset))
            await self._poll(consumer)

    async def consume(self, group: str) -> None:
        async with self._consumer(self._partition.topic, group_id=group) as consumer:
            await self._poll(consumer)

    def _consumer(self, *topics: str, **settings: str) -> aiokafka.AIOKafkaConsumer:
        return aiokafka.AIOKafkaConsumer(*topics, auto_offset_reset="earliest", **self._settings, **settings)

    async def _poll(self, consumer: aiokafka.AIOKafkaConsumer) -> None:
        async for record in consumer:
            report(offset=record.offset, value=record.value.decode())

    async def produce(self) -> None:
        async def send(value: str) -> int:
            return int((await producer.send_and_wait(self._partition.topic, value.encode())).offset)

        async with aiokafka.AIOKafkaProducer(**self._settings) as producer:
            await serve(send)

    async def admin(self) -> None:
        admin = aiokafka.admin.AIOKafkaAdminClient(**self._settings)

        async def administer(name: str) -> int:
            nonlocal admin
            try:
                await admin.start()
                response = await admin.create_topics([aiokafka.admin.NewTopic(name, 1, 2)])
            except ERRORS:
                # This client would wait for the dead controller again, with Apache Kafka too.
                await admin.close()
                admin = aiokafka.admin.AIOKafkaAdminClient(**self._settings)
                raise
            if code := response.topic_errors[0][1]:
                raise aiokafka.errors.for_code(code)
            return int((await consumer.end_offsets([self._partition]))[self._partition])

        async with self._consumer() as consumer:
            await serve(administer)


if __name__ == "__main__":
    client, servers, role, topic_name, *arguments = sys.argv[1:]
    asyncio.run(
        getattr({"librdkafka": Librdkafka, "aiokafka": Aiokafka}[client](servers, topic_name), role)(*arguments)
    )
