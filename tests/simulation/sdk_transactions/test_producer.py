"""A transaction has all of its effects or none, and its error says what to do next."""

import asyncio
from contextlib import suppress
from typing import Any

import pytest

from ottla import BrokerError, ClientError, Producer, ProducerFencedError, TransactionAbortedError, UnknownCommitError
from ottla.client.coordinator_link import CoordinatorLink
from ottla.cluster.security.caller import THIS_BROKER
from ottla.errors import ErrorCode
from ottla.kraft.metadata.acls import Operation, ResourceKind
from ottla.simulator.channels import CLIENT
from ottla.simulator.cluster import SimCluster, until
from ottla.v1 import common_pb2
from tests.cluster.security.authorization.secured import deny
from tests.simulation.sdk_transactions.clients import (
    SOURCE,
    TARGET,
    Clients,
    RollbackError,
    running,
    simulated,
    with_clients,
)
from tests.support.refusals import raises_code
from tests.support.seeds import seeds


async def write(producer: Producer, value: bytes, before_commit: Any = None, consumer: Any = None) -> None:
    async with producer.transaction(consumer) as tx:
        await (await tx.send(TARGET.topic, value))
        if before_commit is not None:
            await before_commit()


async def roll_back() -> None:
    raise RollbackError


@simulated
async def test_an_exception_and_a_cancellation_abort(clients: Clients) -> None:
    producer = await clients.producer()
    with pytest.raises(RollbackError):
        await write(producer, b"raised", roll_back)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(write(producer, b"cancelled", asyncio.Event().wait), 1)
    async with producer.transaction() as tx:
        await tx.send(TARGET.topic, b"both")
        await tx.send(SOURCE.topic, b"both")
    assert await clients.values() == await clients.values(SOURCE) == [b"both"]
    assert await clients.values(isolation_level="read_uncommitted") == [b"raised", b"cancelled", b"both"]


@simulated
async def test_batches_in_flight_at_an_abort_do_not_affect_the_next_transaction(clients: Clients) -> None:
    producer = await clients.producer(linger_ms=0, batch_size=1)
    for step in range(20):
        with suppress(RollbackError):
            async with producer.transaction() as tx:
                for _ in range(8):
                    await tx.send(TARGET.topic, b"aborted")
                await asyncio.sleep(step / 2000)
                raise RollbackError
        await write(producer, b"committed")
    assert await clients.values() == [b"committed"] * 20


@simulated
async def test_a_refused_record_aborts_with_its_own_error_even_if_nobody_awaits_it(clients: Clients) -> None:
    await clients.admin.create_topic("compacted", configs={"cleanup.policy": "compact"})
    producer = await clients.producer()

    async def send_without_key() -> None:
        async with producer.transaction() as tx:
            await tx.send(TARGET.topic, b"aborted")
            await tx.send("compacted", b"no key")

    with raises_code(ErrorCode.INVALID_RECORD, BrokerError):
        await send_without_key()
    await write(producer, b"next")
    assert await clients.values() == [b"next"]


@simulated
async def test_a_newer_producer_fences_the_older_one(clients: Clients) -> None:
    older = await clients.producer()
    for _ in range(2):
        with pytest.raises(ProducerFencedError, match="Close this producer"):
            await write(older, b"fenced", clients.producer)
    assert await clients.values() == []


@simulated
async def test_a_transaction_that_has_timed_out_can_be_run_again(clients: Clients) -> None:
    producer = await clients.producer(transaction_timeout_ms=1000)

    async def send_late() -> None:
        async with producer.transaction() as tx:
            await (await tx.send(TARGET.topic, b"early"))
            await clients.values()
            await (await tx.send(TARGET.topic, b"late"))

    with pytest.raises(TransactionAbortedError):
        await write(producer, b"slow", clients.values)
    with pytest.raises(TransactionAbortedError):
        await send_late()
    await write(producer, b"fast")
    assert await clients.values() == [b"fast"]


@simulated
async def test_a_commit_without_a_response_has_an_unknown_outcome(clients: Clients) -> None:
    async def lose_responses() -> None:
        clients.cluster.cut(1, CLIENT)

    for limit_s, error in ((None, UnknownCommitError), (1, TimeoutError)):
        producer = await clients.producer(max_block_s=2)
        with pytest.raises(error):
            await asyncio.wait_for(write(producer, b"unknown", lose_responses), limit_s)
        clients.cluster.heal_all()
        with pytest.raises(UnknownCommitError, match="may or may not be committed"):
            await write(producer, b"refused")
    assert await clients.values() == [b"unknown"] * 2


@simulated
async def test_a_refusal_to_find_the_coordinator_is_no_refusal_of_the_commit(clients: Clients) -> None:
    async def find_none(_: CoordinatorLink) -> str:
        raise BrokerError(common_pb2.Error(code=common_pb2.ERROR_CODE_COORDINATOR_NOT_AVAILABLE, retriable=True))

    async def lose_coordinator() -> None:
        clients.cluster.cut(1, CLIENT)
        patch.setattr(CoordinatorLink, "find", find_none)

    producer = await clients.producer()
    with pytest.MonkeyPatch.context() as patch, pytest.raises(UnknownCommitError):
        await write(producer, b"committed", lose_coordinator)
    clients.cluster.heal_all()
    assert await clients.values() == [b"committed"]


@simulated
async def test_the_next_transaction_completes_an_abort_that_had_no_response(clients: Clients) -> None:
    async def fail_while_down() -> None:
        await clients.cluster.kill(1)
        raise RollbackError

    producer = await clients.producer()
    with pytest.raises(RollbackError):
        await write(producer, b"aborted", fail_while_down)
    await clients.cluster.start(1)
    await write(producer, b"committed")
    assert await clients.values() == [b"committed"]


@pytest.mark.parametrize("seed", seeds(3))
def test_transactions_continue_soon_after_the_coordinator_is_killed(seed: int) -> None:
    async def scenario(clients: Clients) -> None:
        producer, loop = await clients.producer(), asyncio.get_running_loop()
        began_s, former = loop.time(), clients.coordinator
        await write(producer, b"before")
        usual_s = loop.time() - began_s
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(write(producer, b"during", lambda: clients.cluster.kill(former)))
            await until(lambda: clients.coordinator != former, 10, "a new coordinator")
            moved_s = loop.time()
        assert loop.time() - moved_s < 2 * usual_s + 0.05, "in virtual time; the seed chooses the speed of disks"
        await write(producer, b"after")
        assert await clients.values() == [b"before", b"during", b"after"]

    with_clients(scenario, seed, nodes=3)


@simulated
async def test_wrong_use_is_refused_with_the_remedy(clients: Clients) -> None:
    producer = await clients.producer()
    async with producer.transaction() as tx:
        with pytest.raises(ClientError, match="delayed record"):
            await tx.send(TARGET.topic, b"", delay=5)
        with pytest.raises(ClientError, match="only in transactions"):
            await producer.send(TARGET.topic, b"")
        with pytest.raises(ClientError, match="still open"):
            await write(producer, b"")
    async with producer.transaction():
        with pytest.raises(ClientError, match="not open"):
            await tx.send(TARGET.topic, b"")
    with pytest.raises(ClientError, match="enable_auto_commit=False"):
        await write(producer, b"", consumer=await clients.member(enable_auto_commit=True))
    with pytest.raises(ClientError, match="transactional_id="):
        (await clients.producer(None)).transaction()
    with pytest.raises(ClientError, match="acks='leader'"):
        await clients.producer(acks="leader")
    with raises_code(ErrorCode.INVALID_TRANSACTION_TIMEOUT, BrokerError):
        await clients.producer(transaction_timeout_ms=2**30)
    assert await clients.end(TARGET) == 0


@pytest.mark.virtual_time
async def test_each_request_needs_the_right_to_write_with_the_transactional_id() -> None:
    cluster = SimCluster(1, 1, authorizer_class_name="standard", allow_everyone_if_no_acl_found=True)
    async with running(cluster) as clients:
        await clients.fill_source(b"1")
        writer, committer, consumer = (await clients.producer("a"), await clients.producer("b"), await clients.member())
        await consumer.poll(10)
        denial = deny(Operation.WRITE, ResourceKind.TRANSACTIONAL_ID, "*", "User:*")
        await cluster.brokers()[0].acls.create_acls(THIS_BROKER, [denial], 1.0)
        denied = "TRANSACTIONAL_ID_AUTHORIZATION_FAILED"
        with pytest.raises(BrokerError, match=denied):
            await clients.producer()
        with pytest.raises(BrokerError, match=denied):
            await write(writer, b"denied")
        with pytest.raises(BrokerError, match=denied):
            async with committer.transaction(consumer):
                pass
        assert (await clients.end(TARGET), await clients.committed()) == (0, None)
