"""The cases of Ottla's two Python SDKs, and of the Kafka libraries that they are compared with."""

import asyncio
from itertools import islice

import aiokafka
import confluent_kafka

import ottla
from benchmarks.interfaces.trial import LIBRDKAFKA_QUEUE, PARTITIONS, Trial, new_name
from ottla import sync

WARM_UP = b"warm-up"


async def send(trial: Trial, delay: float | None = None) -> None:
    """Send all records, and wait for them at the end."""
    topic, keys = await asyncio.to_thread(trial.new_topic), trial.new_keys()
    async with ottla.Producer(trial.access) as producer:
        await producer.send_and_wait(topic, WARM_UP, delay=delay)
        with trial.timed():
            for key in keys:
                await producer.send(topic, trial.value, key=key, delay=delay)
            await producer.flush()


def send_blocking(trial: Trial, delay: float | None = None, topic: str = "") -> None:
    """Do the same as `send`."""
    topic, keys = topic or trial.new_topic(), trial.new_keys()
    with sync.Producer(trial.access) as producer:
        producer.send_and_wait(topic, WARM_UP, key=WARM_UP, delay=delay)
        with trial.timed():
            for key in keys:
                producer.send(topic, trial.value, key=key, delay=delay)
            producer.flush()


async def send_with_aiokafka(trial: Trial, *, waits: bool = False) -> None:
    """Do the same as `send` or `send_and_wait`, with the same guarantees."""
    topic, keys = await asyncio.to_thread(trial.new_topic), trial.new_keys()
    async with aiokafka.AIOKafkaProducer(bootstrap_servers=trial.kafka, enable_idempotence=True) as producer:
        await producer.send_and_wait(topic, WARM_UP)
        with trial.timed():
            for key in keys:
                await (producer.send_and_wait if waits else producer.send)(topic, trial.value, key=key)
            await producer.flush()


async def send_and_wait(trial: Trial) -> None:
    """Send each record when the one before is stored."""
    topic = await asyncio.to_thread(trial.new_topic)
    async with ottla.Producer(trial.access) as producer:
        await producer.send_and_wait(topic, WARM_UP)
        with trial.timed():
            for key in trial.new_keys():
                await (await producer.send(topic, trial.value, key=key))


def send_and_wait_blocking(trial: Trial) -> None:
    """Do the same as `send_and_wait`."""
    topic = trial.new_topic()
    with sync.Producer(trial.access) as producer:
        producer.send_and_wait(topic, WARM_UP)
        with trial.timed():
            for key in trial.new_keys():
                producer.send(topic, trial.value, key=key).result()


async def consume(trial: Trial) -> None:
    """Read in a new group. The time begins with the first record."""
    async with ottla.Consumer(trial.access, group_id=new_name()) as consumer:
        await consumer.subscribe([trial.filled])
        await _iterate(trial, consumer)


async def consume_with_aiokafka(trial: Trial) -> None:
    """Do the same as `consume`."""
    async with aiokafka.AIOKafkaConsumer(
        trial.filled, bootstrap_servers=trial.kafka, group_id=new_name(), auto_offset_reset="earliest"
    ) as consumer:
        await _iterate(trial, consumer)


async def _iterate(trial: Trial, consumer: ottla.Consumer) -> None:
    records, left = aiter(consumer), trial.count
    await anext(records)
    with trial.timed():
        async for _ in records:
            if not (left := left - 1):
                break


def consume_blocking(trial: Trial) -> None:
    """Do the same as `consume`."""
    with sync.Consumer(trial.access, group_id=new_name()) as consumer:
        consumer.subscribe([trial.filled])
        next(records := iter(consumer))
        with trial.timed():
            for _ in islice(records, trial.count):
                pass


def consume_with_confluent(trial: Trial) -> None:
    """Do the same as `consume`."""
    settings = {"bootstrap.servers": trial.kafka, "group.id": new_name(), "auto.offset.reset": "earliest"}
    with confluent_kafka.Consumer(settings | dict([LIBRDKAFKA_QUEUE])) as consumer:
        consumer.subscribe([trial.filled])
        consumer.poll()
        with trial.timed():
            for _ in range(trial.count):
                consumer.poll()


async def handle(trial: Trial) -> None:
    """Call a handler with each record."""
    app, left = ottla.App(new_name(), bootstrap=trial.access), trial.count
    has_begun, has_ended = asyncio.Event(), asyncio.Event()

    @app.listen(trial.filled)
    async def count(_body: bytes) -> None:
        nonlocal left
        has_begun.set()
        if not (left := left - 1):
            has_ended.set()

    async with app:
        await has_begun.wait()
        with trial.timed():
            await has_ended.wait()


async def open_table(trial: Trial) -> None:
    """Read a topic into a table."""
    topic = await asyncio.to_thread(trial.new_topic)
    await asyncio.to_thread(send_blocking, trial, None, topic)
    table = ottla.Table(topic, trial.access)
    with trial.timed():
        await table.start()
    await table.stop()


async def update_table(trial: Trial, *, at_once: bool) -> None:
    """Write each key with a compare-and-set."""
    async with ottla.Table(await asyncio.to_thread(trial.new_topic), trial.access) as table:
        await table.update(WARM_UP, lambda _: WARM_UP)
        updates = [table.update(key, lambda _: trial.value) for key in trial.new_keys()]
        with trial.timed():
            for update in [asyncio.gather(*updates)] if at_once else updates:
                await update


def update_table_blocking(trial: Trial) -> None:
    """Do the same as `update_table`, for one key after another."""
    with sync.Table(trial.new_topic(), trial.access) as table:
        table.update(WARM_UP, lambda _: WARM_UP)
        with trial.timed():
            for key in trial.new_keys():
                table.update(key, lambda _: trial.value)


async def get(trial: Trial) -> None:
    """Read one key after another. The time begins when the partitions have their indexes."""
    async with ottla.State(trial.filled, trial.access) as state:
        for partition in range(PARTITIONS):
            await state.get(WARM_UP, partition=partition)
        with trial.timed():
            for key in trial.new_keys():
                assert await state.get(key) == trial.value


def get_blocking(trial: Trial) -> None:
    """Do the same as `get`."""
    with sync.State(trial.filled, trial.access) as state:
        for partition in range(PARTITIONS):
            state.get(WARM_UP, partition=partition)
        with trial.timed():
            for key in trial.new_keys():
                assert state.get(key) == trial.value


async def update_state(trial: Trial, *, with_job: bool = False, at_once: bool = False) -> None:
    """Write each key with a compare-and-set."""
    topic, jobs = [await asyncio.to_thread(trial.new_topic) for _ in range(2)]
    result = ottla.Change(trial.value).send(jobs, trial.value) if with_job else trial.value
    async with ottla.State(topic, trial.access) as state:
        await state.update(WARM_UP, lambda _: result)
        updates = [state.update(key, lambda _: result) for key in trial.new_keys()]
        with trial.timed():
            for update in [asyncio.gather(*updates)] if at_once else updates:
                await update


def update_state_blocking(trial: Trial) -> None:
    """Do the same as `update_state` with a job, for one key after another."""
    change = ottla.Change(trial.value).send(trial.new_topic(), trial.value)
    with sync.State(trial.new_topic(), trial.access) as state:
        state.update(WARM_UP, lambda _: change)
        with trial.timed():
            for key in trial.new_keys():
                state.update(key, lambda _: change)


async def transact(trial: Trial) -> None:
    """Write each pair of records to two topics in a transaction."""
    topics = [await asyncio.to_thread(trial.new_topic) for _ in range(2)]
    async with ottla.Producer(trial.access, transactional_id=new_name()) as producer:
        with trial.timed():
            for key in trial.new_keys()[::2]:
                async with producer.transaction() as transaction:
                    for topic in topics:
                        await transaction.send(topic, trial.value, key=key)


def transact_blocking(trial: Trial) -> None:
    """Do the same as `transact`."""
    topics = trial.new_topic(), trial.new_topic()
    with sync.Producer(trial.access, transactional_id=new_name()) as producer, trial.timed():
        for key in trial.new_keys()[::2]:
            with producer.transaction() as transaction:
                for topic in topics:
                    transaction.send(topic, trial.value, key=key)
