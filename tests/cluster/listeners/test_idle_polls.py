"""Empty polls take a fast path that never misses new records."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack

from ottla.cluster.errors import UnknownTopicOrPartitionError
from ottla.cluster.listeners.kafka.server import KafkaListener
from ottla.cluster.replication.partition import Partition
from ottla.common.rounds import CALLBACKS_PER_ROUND
from ottla.errors import ErrorCode
from ottla.kraft.metadata.client_quotas import CLIENT_ID, CONSUMER_BYTE_RATE, entity
from ottla.kraft.metadata.records import QuotaEntity
from ottla.wire.headers import RequestHeader
from ottla.wire.messages.fetch import FetchResponse
from tests.cluster.replication.replicas import append, lead
from tests.support.fetch_service import leading
from tests.support.idle_consumer import LONG_S, Consumer, records, until_it_waits
from tests.support.kafka_connection import answers, connected, heartbeat, with_listener


class Looks:
    """Counts the requests that are decoded, and so miss the fast path."""

    def __init__(self, listener: KafkaListener) -> None:
        self.count = 0
        self._listener = listener
        self._header = listener.dispatcher.header
        listener.dispatcher.header = self._counted

    def _counted(self, frame: memoryview) -> RequestHeader:
        self.count += 1
        return self._header(frame)

    def wait_long(self) -> None:
        """Make the polls on the fast path wait for LONG_S, from the next one on."""
        (connection,) = self._listener._connections
        assert connection.idle_poll is not None
        connection.idle_poll.wait_s = LONG_S


def run(
    partition: Partition,
    use: Callable[[Consumer, Looks], Awaitable[None]],
    lookup: Callable[[str, int], Partition] | None = None,
    quotas: Mapping[QuotaEntity, Mapping[str, float]] | None = None,
) -> None:
    async def at_listener(listener: KafkaListener) -> None:
        async with connected(listener) as streams:
            await use(Consumer(*streams), Looks(listener))

    asyncio.run(with_listener(at_listener, lookup=lookup or (lambda *_: partition), limits_of_clients=quotas))


def error(found: FetchResponse) -> int:
    return found.responses[0].partitions[0].error_code


def test_a_repeated_idle_poll_gets_the_cached_response() -> None:
    async def use(consumer: Consumer, looks: Looks) -> None:
        first = await consumer.poll(1)
        for _ in range(5):
            assert await consumer.poll(1) == first
        assert looks.count == 1
        assert first.responses[0].partitions[0].high_watermark == 1
        assert not len(partition.on_commit)

    partition = leading(0, 10)
    run(partition, use)


def test_a_record_that_comes_while_a_poll_waits_ends_the_wait() -> None:
    async def use(consumer: Consumer, looks: Looks) -> None:
        await consumer.poll(1)
        looks.wait_long()
        consumer.call(1)
        await until_it_waits(partition)
        assert looks.count == 1
        append(partition, b"news")
        assert records(await consumer.answer())
        assert not len(partition.on_commit)
        assert not records(await consumer.poll(2))

    partition = leading(0, 10)
    run(partition, use)


def test_a_poll_that_ended_early_is_not_answered_again_at_its_timeout() -> None:
    async def use(consumer: Consumer, _looks: Looks) -> None:
        await consumer.poll(1, 50)
        consumer.call(1, 50)
        await until_it_waits(partition)
        append(partition, b"news")
        assert records(await consumer.answer())
        assert not records(await consumer.poll(2, 200))

    partition = leading(0, 10)
    run(partition, use)


def test_records_between_two_polls_are_returned_by_the_second() -> None:
    async def use(consumer: Consumer, looks: Looks) -> None:
        await consumer.poll(1)
        looks.wait_long()
        append(partition, b"news")
        assert records(await consumer.poll(1))

    partition = leading(0, 10)
    run(partition, use)


def test_a_poll_at_another_offset_gets_its_own_response() -> None:
    async def use(consumer: Consumer, looks: Looks) -> None:
        await consumer.poll(1)
        looks.wait_long()
        assert records(await consumer.poll(0))
        assert error(await consumer.poll(7)) == ErrorCode.OFFSET_OUT_OF_RANGE

    run(leading(0, 10), use)


def test_a_lost_leadership_is_told_before_and_during_the_wait() -> None:
    async def use(consumer: Consumer, looks: Looks) -> None:
        await consumer.poll(1)
        looks.wait_long()
        partition.become_follower(2, 2)
        assert error(await consumer.poll(1)) == ErrorCode.NOT_LEADER_OR_FOLLOWER
        lead(partition, 3, isr=(1,), min_isr=1)
        await consumer.poll(1)
        looks.wait_long()
        consumer.call(1)
        await until_it_waits(partition)
        partition.become_follower(2, 4)
        assert error(await consumer.answer()) == ErrorCode.NOT_LEADER_OR_FOLLOWER

    partition = leading(0, 10)
    run(partition, use)


def test_a_deleted_or_replaced_partition_is_detected() -> None:
    places = [leading(0, 10)]

    def lookup(topic: str, index: int) -> Partition:
        if not places:
            raise UnknownTopicOrPartitionError(f"there is no {topic}-{index}")
        return places[0]

    async def use(consumer: Consumer, looks: Looks) -> None:
        await consumer.poll(1)
        looks.wait_long()
        places[0] = leading(0, 10, 10)
        assert records(await consumer.poll(1))
        await consumer.poll(2)
        looks.wait_long()
        places.clear()
        assert error(await consumer.poll(2)) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

    run(places[0], use, lookup)


def test_a_session_goes_on_from_epoch_to_epoch() -> None:
    """Java's clients name their partitions once (KIP-227)."""

    async def use(consumer: Consumer, looks: Looks) -> None:
        session = (await consumer.poll(1, session=(0, 0))).session_id
        for epoch in range(1, 6):
            found = await consumer.poll(session=(session, epoch), named=False)
            assert (found.error_code, found.session_id, found.responses) == (0, session, ())
        assert looks.count == 2
        found = await consumer.poll(session=(session, 5), named=False)
        assert found.error_code == ErrorCode.INVALID_FETCH_SESSION_EPOCH
        looks_before = looks.count
        append(partition, b"news")
        assert records(await consumer.poll(session=(session, 6), named=False))
        assert looks.count == looks_before + 1

    partition = leading(0, 10)
    run(partition, use)


def test_a_changed_fetch_session_gets_a_fresh_response() -> None:
    async def use(consumer: Consumer, looks: Looks) -> None:
        session = (await consumer.poll(1, session=(0, 0))).session_id
        await consumer.poll(session=(session, 1), named=False)
        looks.wait_long()
        assert records(await consumer.poll(0, session=(session, 2)))
        assert records(await consumer.poll(session=(session, 3), named=False))

    run(leading(0, 10), use)


def test_polls_are_not_cached_when_there_are_quotas() -> None:
    async def use(consumer: Consumer, looks: Looks) -> None:
        for count in (1, 2, 3):
            await consumer.poll(1)
            assert looks.count == count

    run(leading(0, 10), use, quotas={entity({CLIENT_ID: None}): {CONSUMER_BYTE_RATE: 1e9}})


def test_a_request_behind_a_poll_is_answered_after_it() -> None:
    async def at_listener(listener: KafkaListener) -> None:
        async with connected(listener) as (reader, writer):
            consumer = Consumer(reader, writer)
            await consumer.poll(1)
            consumer.call(1, 1)
            writer.write(heartbeat(77))
            assert [number for number, _ in await answers(reader, 2)] == [2, 77]

    partition = leading(0, 10)
    asyncio.run(with_listener(at_listener, lookup=lambda *_: partition))


def test_polls_woken_by_one_record_are_spread_over_loop_rounds() -> None:
    async def at_listener(listener: KafkaListener) -> None:
        async with AsyncExitStack() as stack:
            many = [
                Consumer(*await stack.enter_async_context(connected(listener))) for _ in range(3 * CALLBACKS_PER_ROUND)
            ]
            for each in many:
                await each.poll(1)
            for connection in listener._connections:
                connection.idle_poll.wait_s = LONG_S
            for each in many:
                each.call(1)
            while len(partition.on_commit) < len(many):  # noqa: ASYNC110 - nothing tells it
                await asyncio.sleep(0)
            looks = Looks(listener)
            append(partition, b"news")
            assert looks.count == CALLBACKS_PER_ROUND
            for each in many:
                assert records(await each.answer())

    partition = leading(0, 10)
    asyncio.run(with_listener(at_listener, lookup=lambda *_: partition))
