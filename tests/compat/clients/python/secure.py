"""One record over SASL_SSL: `python -m ...python.secure CLIENT BOOTSTRAP CA USER PASSWORD TOPIC`. Prints the value that
it has read. Each client is imported only for its own run, because Quix Streams has an environment of its own.
"""

import asyncio
import ssl
import sys
from typing import Any, NamedTuple

VALUE = b"secret"


class Login(NamedTuple):
    """The arguments. The group has the name of the topic."""

    bootstrap: str
    ca: str
    user: str
    password: str
    topic: str

    def librdkafka(self) -> dict[str, Any]:
        return {
            "bootstrap.servers": self.bootstrap,
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": self.ca,
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": self.user,
            "sasl.password": self.password,
        }

    def keywords(self) -> dict[str, Any]:
        return {
            "bootstrap_servers": self.bootstrap.split(","),
            "security_protocol": "SASL_SSL",
            "ssl_context": ssl.create_default_context(cafile=self.ca),
            "sasl_mechanism": "SCRAM-SHA-512",
            "sasl_plain_username": self.user,
            "sasl_plain_password": self.password,
        }


def confluent(login: Login) -> Any:
    from confluent_kafka import Consumer, Producer

    producer = Producer({**login.librdkafka(), "enable.idempotence": True})
    producer.produce(login.topic, VALUE)
    producer.flush()
    consumer = Consumer({**login.librdkafka(), "group.id": login.topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([login.topic])
    return consumer.consume(1)[0].value()


def kafka_python(login: Login) -> Any:
    from kafka import KafkaConsumer, KafkaProducer

    KafkaProducer(**login.keywords()).send(login.topic, VALUE).get()
    return next(
        KafkaConsumer(login.topic, group_id=login.topic, auto_offset_reset="earliest", **login.keywords())
    ).value


async def aio(login: Login) -> Any:
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

    async with AIOKafkaProducer(**login.keywords()) as producer:
        await producer.send_and_wait(login.topic, VALUE)
    group = {"group_id": login.topic, "auto_offset_reset": "earliest"}
    async with AIOKafkaConsumer(login.topic, **group, **login.keywords()) as consumer:
        return (await consumer.getone()).value


async def faststream(login: Login) -> Any:
    from faststream.kafka import KafkaBroker
    from faststream.security import SASLScram256

    security = SASLScram256(login.user, login.password, ssl_context=ssl.create_default_context(cafile=login.ca))
    broker = KafkaBroker(login.bootstrap.split(","), security=security, logger=None)
    read: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

    @broker.subscriber(login.topic, group_id=login.topic, auto_offset_reset="earliest")
    async def receive(value: bytes) -> None:
        read.set_result(value)

    async with broker:
        await broker.start()
        await broker.publish(VALUE, login.topic)
        return await read


def quix(login: Login) -> Any:
    from quixstreams import Application
    from quixstreams.kafka.configuration import ConnectionConfig

    connection = ConnectionConfig.from_librdkafka_dict(login.librdkafka())
    app = Application(connection, consumer_group=login.topic, auto_offset_reset="earliest", loglevel="ERROR")
    with app.get_producer() as producer:
        producer.produce(login.topic, VALUE)
    with app.get_consumer() as consumer:
        consumer.subscribe([login.topic])
        return consumer.poll().value()


if __name__ == "__main__":
    found = globals()[sys.argv[1]](Login(*sys.argv[2:]))
    print((asyncio.run(found) if asyncio.iscoroutine(found) else found).decode())
