"""Readers get only committed records, their lag reaches 0, and a read-process-write loop copies each record once."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any

import pytest

from ottla import App, ClientError, Consumer, Message, OffsetSpec, Producer, TransactionAbortedError
from ottla.client.cluster_view import ClusterView
from ottla.client.fetching.single_fetch import fetch_once
from ottla.client.transactions.coordinator_client import TransactionCoordinatorClient
from ottla.cluster.transactions.markers import MarkerSender
from ottla.v1 import messaging_pb2, messaging_pb2_grpc
from tests.simulation.sdk_transactions.clients import SOURCE, TARGET, Clients, RollbackError, simulated, with_clients
from tests.support.seeds import seeds

Values = list[bytes | None]
Reader = Callable[[Clients, Values], Coroutine[None, None, None]]


async def copy(
    producer: Producer, consumer: Consumer, before_commit: Callable[[], Awaitable[object]] | None = None
) -> None:
    async with producer.transaction(consumer) as tx:
        for record in await consumer.poll(2, max_records=2):
            await tx.send(TARGET.topic, record.value)
        if before_commit is not None:
            await before_commit()


async def read_with_consumer(clients: Clients, values: Values) -> None:
    consumer = await clients.member(enable_auto_commit=True)
    async for record in consumer:
        values += [record.value]


async def read_with_app(clients: Clients, values: Values) -> None:
    app = App("copiers", bootstrap=clients.addresses)

    @app.listen(SOURCE.topic)
    async def handle(message: Message) -> None:
        values.append(message.key)

    async with app:
        await asyncio.Event().wait()


async def read_with_pull(clients: Clients, values: Values) -> None:
    view = ClusterView(clients.addresses)
    pull = messaging_pb2.PullRequest(group="copiers", topics=[SOURCE.topic], max_wait_ms=50_000)
    acknowledge = messaging_pb2.AcknowledgeRequest(group="copiers")
    while True:
        if pulled := (await view.ask_messaging(lambda stub, _: stub.Pull(pull))).records:
            values += [delivery.record.value for delivery in pulled]
            acknowledge.ack[:] = [delivery.ack_id for delivery in pulled]
            await view.ask_messaging(lambda stub, _: stub.Acknowledge(acknowledge))


async def read_with_consume(clients: Clients, values: Values) -> None:
    channel = ClusterView(clients.addresses).channel(clients.addresses[0])
    stream: Any = messaging_pb2_grpc.MessagingServiceStub(channel).Consume()
    request = messaging_pb2.ConsumeRequest()
    request.subscribe.group, request.subscribe.topics[:] = "copiers", [SOURCE.topic]
    await stream.write(request)
    while True:
        for delivery in (await stream.read()).records:
            values.append(delivery.record.value)
            await stream.write(messaging_pb2.ConsumeRequest(ack=[delivery.ack_id]))


READERS = [read_with_consumer, read_with_app, read_with_pull, read_with_consume]


async def until_committed(clients: Clients, offset: int) -> None:
    while await clients.committed() != offset:  # noqa: ASYNC110
        await asyncio.sleep(0.5)


@pytest.mark.parametrize("read", READERS)
def test_a_group_commits_the_markers_and_aborted_records_at_the_end(read: Reader) -> None:
    async def scenario(clients: Clients) -> None:
        values: Values = []
        await clients.fill_source(b"aborted", b"1", b"aborted", b"2")
        async with asyncio.TaskGroup() as tasks:
            reading = tasks.create_task(read(clients, values))
            await until_committed(clients, 8)
            await clients.fill_source(b"aborted")
            await until_committed(clients, 10)
            reading.cancel()
        assert values == [b"1", b"2"]

    with_clients(scenario)


@pytest.mark.parametrize("read", READERS)
def test_a_new_member_waits_for_the_offsets_of_an_open_transaction(
    read: Reader, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(clients: Clients) -> None:
        values: Values = []
        await clients.fill_source(b"1", b"2", b"3")
        producer, consumer = await clients.producer(), await clients.member()
        end_transaction, has_left = TransactionCoordinatorClient.end_transaction, asyncio.Event()

        async def end_slowly(client: TransactionCoordinatorClient, *, commit: bool) -> None:
            await consumer.unsubscribe()
            has_left.set()
            await asyncio.sleep(40)
            await end_transaction(client, commit=commit)

        monkeypatch.setattr(TransactionCoordinatorClient, "end_transaction", end_slowly)
        async with asyncio.TaskGroup() as tasks:
            copying = tasks.create_task(copy(producer, consumer))
            await has_left.wait()
            reading = tasks.create_task(read(clients, values))
            await copying
            await until_committed(clients, 6)
            reading.cancel()
        assert values == [b"3"]

    with_clients(scenario)


@simulated
async def test_an_open_transaction_ends_the_log_for_a_consumer(clients: Clients) -> None:
    await clients.fill_source(b"aborted", b"1")
    async with (await clients.producer()).transaction() as tx:
        await (await tx.send(SOURCE.topic, b"open"))
        consumer = await clients.member()
        assert [record.value for record in await consumer.poll(10, max_records=1)] == [b"1"]
        assert (consumer.position(SOURCE), consumer.lag(SOURCE)) == (4, 0)
        assert (await consumer.offsets({SOURCE: OffsetSpec.LATEST}))[SOURCE].offset == 4
        assert await clients.end(SOURCE) == 5
        assert [record.value for record in await fetch_once(ClusterView(clients.addresses), SOURCE, 0, 1)] == [b"1"]


@simulated
async def test_an_abort_rewinds_the_consumer(clients: Clients) -> None:
    await clients.fill_source(b"1", b"2", b"3")
    producer, consumer = await clients.producer(), await clients.member()
    await copy(producer, consumer)
    (record,) = await consumer.poll()
    with suppress(RollbackError):
        async with producer.transaction(consumer):
            raise RollbackError
    with pytest.raises(ClientError, match="poll again"):
        async with producer.transaction(consumer) as tx:
            await tx.send(TARGET.topic, record.value)
    await copy(producer, consumer)
    await clients.fill_source(b"aborted")
    await copy(producer, consumer)
    assert (await clients.values(), await clients.committed()) == ([b"1", b"2", b"3"], 8)


@simulated
async def test_the_records_that_a_stopped_producer_has_refused_come_again(clients: Clients) -> None:
    await clients.fill_source(b"1")
    stopped, consumer = await clients.producer(), await clients.member()
    await stopped.stop()
    (record,) = await consumer.poll(10)
    with pytest.raises(ClientError, match="stopped"):
        async with stopped.transaction(consumer) as tx:
            await tx.send(TARGET.topic, record.value)
    await copy(await clients.producer(), consumer)
    assert await clients.values() == [b"1"]


@pytest.mark.parametrize("knows", [False, True])
def test_a_member_that_has_lost_its_partition_commits_nothing(knows: bool) -> None:
    async def scenario(clients: Clients) -> None:
        await clients.fill_source(b"1", b"2")
        zombie = await clients.member(group_instance_id="one", heartbeat_interval_ms=15_000)

        async def take_over() -> None:
            if knows:
                await zombie.unsubscribe()
            await copy(await clients.producer("other"), await clients.member(group_instance_id="one"))

        with pytest.raises(ClientError, match="was revoked" if knows else "member"):
            await copy(await clients.producer(), zombie, take_over)
        assert await clients.values() == [b"1", b"2"]

    with_clients(scenario)


async def copy_with_aborts(clients: Clients, name: str, count: int) -> None:
    """Copy until the group has committed `count` records of `fill_source`, and their markers."""
    rng, producer = clients.cluster.stream(name), await clients.producer(name)
    consumer = await clients.member(max_poll_interval_ms=1000, heartbeat_interval_ms=200)

    async def misbehave() -> None:
        await asyncio.sleep(rng.choice((0, 0, 0.01, 0.3, 1.5)))
        if rng.random() < 0.2:
            raise RollbackError

    # The source may be longer: a new coordinator repeats the marker of a transaction that is not complete yet.
    while (await clients.committed() or 0) < 2 * count:
        with suppress(RollbackError, TransactionAbortedError):
            await copy(producer, consumer, misbehave)


def test_a_record_is_copied_once_although_a_new_coordinator_repeats_its_marker(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(clients: Clients) -> None:
        send, is_written = MarkerSender._send, asyncio.Event()

        async def lose_response(*arguments: Any) -> None:
            assert await send(*arguments) is None
            is_written.set()
            await asyncio.Event().wait()

        with monkeypatch.context() as patch:
            patch.setattr(MarkerSender, "_send", lose_response)
            await clients.fill_source(b"1")
            await is_written.wait()
        assert await clients.end(SOURCE) == 2
        await clients.cluster.kill(1)
        await clients.cluster.start(1)
        await copy_with_aborts(clients, "a", 1)
        assert (await clients.values(), await clients.committed(), await clients.end(SOURCE)) == ([b"1"], 3, 3)

    with_clients(scenario)


@pytest.mark.parametrize("seed", seeds(3))
def test_each_record_is_copied_once_despite_kills_aborts_and_rebalances(seed: int) -> None:
    async def scenario(clients: Clients) -> None:
        values, rng = [b"%d" % number for number in range(30)], clients.cluster.stream("kills")
        await clients.fill_source(*values)
        async with asyncio.TaskGroup() as tasks:
            for name in ("a", "b"):
                tasks.create_task(copy_with_aborts(clients, name, len(values)))
            for node_id in clients.cluster.ids:
                await asyncio.sleep(rng.uniform(0, 3))
                await clients.cluster.kill(node_id)
                await clients.cluster.start(node_id)
        assert await clients.values() == values
        assert (await clients.committed() or 0) <= await clients.end(SOURCE)

    with_clients(scenario, seed, nodes=3)
