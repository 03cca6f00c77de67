"""`ottla.State` stores each change once, together with its records, or says that it does not know."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from typing import Any
from unittest.mock import patch

import grpc.aio
import pytest

import ottla
from ottla.client.cluster_view import ClusterView
from ottla.cluster.messaging.conditional import key_scan
from ottla.errors import ErrorCode
from ottla.records.key_partition import partition_for_key
from ottla.simulator.services import CallEnd, SimCall
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.known_roles import LEADER, Cluster, running
from tests.support.refusals import raises_code

pytestmark = pytest.mark.virtual_time

KEY, NEIGHBOUR, *_ = (key for key in (b"%d" % number for number in range(20)) if partition_for_key(key, 2) == 0)
JOBS = "jobs"


class Increment:
    """The function of an update, which remembers the values that it was called with."""

    def __init__(self, *, with_job: bool = True) -> None:
        self.calls: list[bytes | None] = []
        self._with_job = with_job

    def __call__(self, count: bytes | None) -> bytes | ottla.Change:
        self.calls.append(count)
        value = b"%d" % (int(count or 0) + 1)
        return ottla.Change(value).send(JOBS, value) if self._with_job else value


BOTH_METHODS = pytest.mark.parametrize("with_job", [False, True])


def addresses(cluster: Cluster) -> list[str]:
    return [cluster.address(node) for node in cluster.ids]


@asynccontextmanager
async def opened(policy: str = "compact", **options: Any) -> AsyncIterator[tuple[Cluster, ottla.State]]:
    async with running(configs={"cleanup.policy": policy, "retention.ms": "3600000"}) as cluster:
        await cluster.admin.create_topic(JOBS, partitions=1, replication_factor=3)
        async with ottla.State(TOPIC, addresses(cluster), **options) as state:
            yield cluster, state


async def records(cluster: Cluster, topic: str = JOBS) -> list[ottla.ConsumerRecord]:
    async with ottla.Consumer(addresses(cluster)) as consumer:
        consumer.assign([(topic, 0)], start="earliest")
        return [record async for record in consumer.until_end()]


@contextmanager
def first_write(*, before: Callable[[], Awaitable[object]], is_lost: bool) -> Iterator[None]:
    """Run something before the first attempt to write, and perhaps lose that attempt on its way to the node."""
    ask, steps = ClusterView.ask_messaging, [before]

    class Stub:
        def __init__(self, real: Any) -> None:
            self._real = real

        def __getattr__(self, method: str) -> Any:
            async def call(request: object, timeout: float) -> Any:
                if method != "Get" and steps:
                    await steps.pop()()
                    if is_lost:
                        empty = grpc.aio.Metadata()
                        raise grpc.aio.AioRpcError(grpc.StatusCode.DEADLINE_EXCEEDED, empty, empty, "Deadline Exceeded")
                return await getattr(self._real, method)(request, timeout=timeout)

            return call

    async def intercept(view: ClusterView, attempt: Any, timeout_s: float) -> Any:
        return await ask(view, lambda stub, limit_s: attempt(Stub(stub), limit_s), timeout_s=timeout_s)

    with patch.object(ClusterView, "ask_messaging", intercept):
        yield


@contextmanager
def lost_answers(count: int) -> Iterator[None]:
    """Let the nodes carry out so many conditional writes without their answers arriving."""
    write, lost = SimCall.write, []

    async def lose(call: SimCall, message: Any) -> None:
        if "Conditional" in str(call.path) and len(lost) < count:
            lost.append(call)
            call.answers.put_nowait(CallEnd(grpc.StatusCode.UNAVAILABLE, "Connection reset"))
            await asyncio.Event().wait()
        await write(call, message)

    with patch.object(SimCall, "write", lose):
        yield


async def test_a_change_is_stored_with_its_job_and_its_timer() -> None:
    async with opened() as (cluster, state):
        assert await state.get(KEY) is None
        change = ottla.Change(b"").send(JOBS, b"timer", delay="10s").send(JOBS, None, key=KEY, headers=[("a", b"1")])
        assert await state.update(KEY, lambda _: change) == b""
        assert await state.get(KEY) == b""
        assert await state.get_record(KEY) == (await records(cluster, TOPIC))[0]
        assert [(job.key, job.value, job.headers) for job in await records(cluster)] == [(KEY, None, (("a", b"1"),))]
        await asyncio.sleep(11)
        assert [job.value for job in await records(cluster)] == [None, b"timer"]


async def test_a_function_can_delete_its_key_or_write_nothing() -> None:
    def refuse(_: bytes | None) -> bytes:
        raise TimeoutError("my own")

    async with opened() as (cluster, state):
        assert await state.update(KEY, lambda old: old) is None
        await state.update(KEY, lambda _: b"1")
        assert await state.update(KEY, lambda old: old) == b"1"
        with pytest.raises(TimeoutError, match="my own"):
            await state.update(KEY, refuse)
        assert await state.update(KEY, lambda _: None) is None
        assert await state.get(KEY) is None
        assert [record.value for record in await records(cluster, TOPIC)] == [b"1", None]


@BOTH_METHODS
async def test_concurrent_updates_of_one_key_all_finish(with_job: bool) -> None:
    async with opened() as (cluster, _), AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(ottla.State(TOPIC, addresses(cluster))) for _ in range(4)]
        counts = await asyncio.gather(*(each.update(KEY, Increment(with_job=with_job)) for each in clients * 3))
        expected = [b"%d" % count for count in range(1, 13)]
        assert set(counts) == set(expected)
        assert [job.value for job in await records(cluster)] == (expected if with_job else [])


async def test_a_queue_that_advances_outlasts_the_timeout() -> None:
    async with opened() as (cluster, state):
        await state.update(NEIGHBOUR, Increment())
        now_s, increment = asyncio.get_running_loop().time, Increment(with_job=False)
        async with ottla.State(TOPIC, addresses(cluster), timeout_s=1) as hasty:
            began_s = now_s()
            await asyncio.gather(*(hasty.update(KEY, increment) for _ in range(50)))
            assert now_s() - began_s > 1
        assert (await state.get(KEY), len(increment.calls)) == (b"50", 50)


@BOTH_METHODS
async def test_after_a_lost_answer_the_same_request_is_repeated(with_job: bool) -> None:
    async with opened() as (cluster, state):
        increment = Increment(with_job=with_job)
        with lost_answers(4):
            assert await state.update(KEY, increment) == b"1"
        assert increment.calls == [None]
        assert (len(await records(cluster, TOPIC)), len(await records(cluster))) == (1, with_job)


@BOTH_METHODS
async def test_a_conflict_ends_the_doubt_about_a_lost_attempt(with_job: bool) -> None:
    async with opened() as (cluster, state):
        increment = Increment(with_job=with_job)
        with first_write(before=lambda: cluster.publish("7", key=KEY), is_lost=True):
            assert await state.update(KEY, increment) == b"8"
        assert increment.calls == [None, b"7"]
        assert [job.value for job in await records(cluster)] == [b"8"] * with_job


@BOTH_METHODS
async def test_an_old_cursor_is_an_unknown_outcome_only_after_an_attempt_in_doubt(
    with_job: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(key_scan, "SCAN_RECORDS_MAX", 2)
    async with opened() as (cluster, state):
        increment = Increment(with_job=with_job)
        with first_write(before=lambda: cluster.publish(*"abcde", key=NEIGHBOUR), is_lost=False):
            assert await state.update(KEY, increment) == b"1"
        with (
            first_write(before=lambda: cluster.publish(*"abcde", key=NEIGHBOUR), is_lost=True),
            pytest.raises(ottla.UnknownOutcomeError, match="CURSOR_TOO_OLD"),
        ):
            await state.update(KEY, increment)
        assert increment.calls == [None, None, b"1"]


async def test_a_timeout_is_an_unknown_outcome_only_after_an_attempt_to_write() -> None:
    async with opened(timeout_s=5) as (cluster, state):
        with lost_answers(1000), pytest.raises(ottla.UnknownOutcomeError, match="within 5 s"):
            await state.update(KEY, Increment())
        for node in cluster.ids:
            await cluster.perform("kill", node)
        began_s = asyncio.get_running_loop().time()
        errors = await asyncio.gather(*(state.update(KEY, Increment()) for _ in range(3)), return_exceptions=True)
        assert [type(error) for error in errors] == [ottla.DeliveryTimeoutError] * 3
        assert asyncio.get_running_loop().time() - began_s < 6
        with pytest.raises(ottla.NoBrokerError, match="was not read within 5 s: no broker responds"):
            await state.get(KEY)


async def test_updates_go_on_when_the_leader_dies() -> None:
    async with opened() as (cluster, state):
        with first_write(before=lambda: cluster.perform("kill", LEADER), is_lost=False):
            assert await state.update(KEY, Increment()) == b"1"
        assert [job.value for job in await records(cluster)] == [b"1"]


async def test_a_refused_record_stores_nothing() -> None:
    async with opened() as (_, state):
        with raises_code(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ottla.BrokerError):
            await state.update(KEY, lambda _: ottla.Change(b"1").send("missing", b"job"))
        assert await state.get(KEY) is None


async def test_a_key_that_may_be_elsewhere_needs_its_partition() -> None:
    async with opened() as (cluster, state):
        await state.update(KEY, Increment(), partition=1)
        await cluster.admin.create_partitions(TOPIC, 3, move_keys=True)
        for call in (state.get(KEY), state.update(KEY, Increment())):
            with raises_code(ErrorCode.KEY_MAY_BE_ELSEWHERE, ottla.BrokerError):
                await call
        assert await state.update(KEY, Increment(), partition=1) == b"2"
        assert await state.get(KEY, partition=0) is None


async def test_a_topic_with_a_retention_can_be_read_but_is_not_updated_by_mistake() -> None:
    async with opened("delete") as (cluster, state):
        with pytest.raises(ottla.ClientError, match=r"cleanup\.policy=compact`, or pass allow_expiry"):
            await state.update(KEY, Increment())
        async with ottla.State(TOPIC, addresses(cluster), allow_expiry=True) as expiring:
            await expiring.update(KEY, Increment())
        assert await state.get(KEY) == b"1"


async def test_mistakes_are_refused() -> None:
    wrong: Any = "text"
    async with opened() as (cluster, state):
        for call in (
            state.get(wrong),
            state.update(KEY, wrong),
            state.update(KEY, lambda _: wrong),
            state.update(KEY, lambda _: ottla.Change(b"").send(JOBS, wrong)),
        ):
            with pytest.raises(TypeError, match="'text'"):
                await call
        with raises_code(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ottla.BrokerError):
            await ottla.State("missing", addresses(cluster)).start()
        with pytest.raises(ottla.ClientError, match="is not started"):
            await ottla.State(TOPIC, addresses(cluster)).get(KEY)
    with pytest.raises(ottla.ClosedError):
        await state.get(KEY)
