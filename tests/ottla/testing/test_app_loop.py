"""`TestApp` runs apps on a loop of its own: in coroutines, with objects of one loop, and with stopped clocks."""

import asyncio
import threading
import time
from datetime import date
from pathlib import Path

import confluent_kafka
import pytest
from freezegun import configure, freeze_time

from ottla import App, Exponential, Message, Retry
from ottla.common.clock import RealTimeLoop
from ottla.test_cluster.cluster import Cluster
from ottla.testing import TestApp
from tests.support.timeouts import LIMIT_S

# freezegun reads all attributes of all modules. One of testcontainers asks Docker, and leaks a socket without it.
configure(extend_ignore_list=["testcontainers"])

FIXTURES = """
import ottla, pytest, pytest_asyncio
from ottla.testing import TestApp

app, seen = ottla.App("billing"), []

@app.listen("orders")
async def charge(order: str) -> None:
    seen.append(order)

@pytest.fixture
def blocking():
    with TestApp(app) as test:
        yield test

@pytest_asyncio.fixture
async def asynchronous():
    async with TestApp(app) as test:
        yield test

def test_blocking(blocking):
    blocking.send("orders", ["1"])
    blocking.settle()
    assert seen.pop() == "1"

@pytest.mark.asyncio
async def test_blocking_in_a_coroutine(blocking):
    blocking.send("orders", ["2"])
    blocking.settle()
    assert seen.pop() == "2"

@pytest.mark.asyncio
async def test_asynchronous(asynchronous):
    await asynchronous.send("orders", ["3"])
    await asynchronous.settle()
    assert seen.pop() == "3"

@pytest.mark.anyio
async def test_asyncio_and_trio():
    async with TestApp(app) as test:
        await test.send("orders", ["4"])
        await test.settle()
    assert seen.pop() == "4"
"""


class Billing:
    """An app with a handler that fails twice for the order "late"."""

    def __init__(self) -> None:
        self.app = App("billing")
        self.seen: list[tuple[str, int, date]] = []
        self.loops: set[asyncio.AbstractEventLoop] = set()
        self.app.listen("orders", retry=Retry(backoff=Exponential("1h", "1h")))(self.charge)

    async def charge(self, order: str, message: Message) -> None:
        self.loops.add(asyncio.get_running_loop())
        if order == "late" and message.attempt < 3:
            raise ConnectionError("closed")
        self.seen.append((order, message.attempt, date.today()))  # noqa: DTZ011


@pytest.fixture
def billing() -> Billing:
    return Billing()


@pytest.mark.level("nightly")
def test_fixtures_work_with_pytest_asyncio_and_anyio(pytester: pytest.Pytester) -> None:
    pytester.makeini("[pytest]\nasyncio_default_fixture_loop_scope = function\n")
    pytester.makepyfile(FIXTURES)
    result = pytester.runpytest_subprocess("-p", "no:cacheprovider")
    result.assert_outcomes(passed=5)
    assert result.stderr.str() == ""


async def test_a_coroutine_sees_the_simulated_time(billing: Billing) -> None:
    async with TestApp(billing.app) as test:
        await test.topic("orders", partitions=2)
        await test.send("orders", [("ann", "late")])
        await test.advance("30m")
        assert not billing.seen
        await test.settle()
        assert [each[:2] for each in billing.seen] == [("late", 3)]
        assert len(test.read("orders")) == 1


def test_the_loop_of_a_coroutine_continues_while_a_handler_runs() -> None:
    answered, asking = threading.Event(), App("asking")
    in_time: list[bool] = []

    @asking.listen("questions")
    def ask(_: str) -> None:
        in_time.append(answered.wait(LIMIT_S))

    async def answer() -> None:
        """Stand in for a server in the test's loop that the handler calls."""
        answered.set()

    async def work() -> None:
        async with TestApp(asking) as test, asyncio.TaskGroup() as tasks:
            await test.send("questions", ["?"])
            tasks.create_task(answer())
            await test.settle()
            assert not test.read("asking.dead-letters")

    asyncio.run(work())
    assert in_time == [True]


def test_all_apps_use_one_loop(billing: Billing) -> None:
    async def loop() -> asyncio.AbstractEventLoop:
        return asyncio.get_running_loop()

    for _ in range(2):
        with TestApp(billing.app) as test:
            test.send("orders", ["apples"])
            test.settle()
            billing.loops.add(test.run(loop()))
    assert len(billing.loops) == 1


def test_an_app_that_cannot_start_leaves_nothing_open(billing: Billing) -> None:
    with pytest.raises(FileNotFoundError), TestApp(App("broken", lifespan=Path("/missing").open)):
        pass
    with TestApp(billing.app) as test:
        test.send("orders", ["apples"])
        test.settle()
    assert len(billing.seen) == 1


def test_the_timers_of_the_loop_use_the_real_time() -> None:
    loop, began_s = RealTimeLoop(), time.monotonic()
    with freeze_time("2020-02-02"):
        assert 0 <= loop.time() - began_s < LIMIT_S
    loop.close()


def test_a_test_can_stop_the_clock(billing: Billing) -> None:
    with freeze_time("2020-02-02"), TestApp(billing.app) as test:
        test.send("orders", ["late"])
        test.settle()
    assert [each[1:] for each in billing.seen] == [(3, date(2020, 2, 2))]


def test_nodes_in_the_process_continue_when_a_test_stops_the_clock(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    with freeze_time("2020-02-02"):
        stopped_s = time.monotonic()
        producer = confluent_kafka.Producer({"bootstrap.servers": ottla_cluster.kafka})
        producer.produce(topic, b"x")
        assert producer.flush(LIMIT_S) == 0
        ottla_cluster.send(topic, ["y"])
        ottla_cluster.wait_until(lambda: len(ottla_cluster.read(topic)) == 2, timeout=LIMIT_S)
        assert time.monotonic() == stopped_s
