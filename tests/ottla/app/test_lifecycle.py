"""How apps start, stop, and give up partitions while handlers are running."""

import asyncio
import logging
import threading
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any, NoReturn
from unittest.mock import AsyncMock

import pytest

from ottla import Ack, Acknowledgment, App, Message
from ottla.app import app as app_module
from ottla.app.handlers.function import HandlerTimeoutError, limited
from ottla.app.handlers.handler_threads import has_running_threads
from ottla.app.handlers.lease import LostPartitionError
from ottla.app.lifecycle.blocked_loop import BlockedLoop
from ottla.app.lifecycle.process_end import OwnProcess
from ottla.client.records import TopicPartition
from ottla.records.record import Record
from ottla.retries.ports import NewRecord
from ottla.simulator.loop import simulate
from ottla.test_cluster.waiting import ConditionWait
from ottla.testing import TestApp
from ottla.testing.memory_cluster import MemoryCluster, MemoryMember
from tests.ottla.app.harness import Harness, Process, SimMember
from tests.support.timeouts import LIMIT_S


def orders(count: int, partitions: int = 1) -> Harness:
    """Return a cluster with `count` records in each partition, each with its own key."""
    harness = Harness(1)
    for partition in range(partitions):
        for number in range(count):
            harness.partition("orders", partition).append(NewRecord(b"%d" % number, b"", ()), 0)
    return harness


class BrokenMember(MemoryMember):
    """A consumer with a bug."""

    async def poll_partitions(
        self, timeout_s: float, max_records: int
    ) -> Sequence[tuple[TopicPartition, Sequence[Record]]]:
        """Fail after the app has started."""
        await asyncio.sleep(0.01)
        raise RuntimeError("a bug")


class BrokenCluster(MemoryCluster):
    """A cluster in which every group member is a `BrokenMember`."""

    def __init__(self, *_: Any) -> None:
        super().__init__()

    async def join(self, group: str, topics: Any) -> MemoryMember:
        self.members.append(BrokenMember(self, group))
        return self.members[-1]


def listening(**settings: Any) -> App:
    """An app that does nothing."""
    app = App("billing", **settings)

    @app.listen("orders")
    async def handle() -> None: ...

    return app


def test_an_app_that_ends_raises_into_its_program(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(app_module, "SdkCluster", BrokenCluster)
    app = listening()

    async def serve() -> None:
        async with app:
            await asyncio.sleep(LIMIT_S)

    async def program() -> int:
        with pytest.raises(RuntimeError, match="a bug"):
            await serve()
        # The program's task no longer has a pending cancellation.
        await asyncio.sleep(0)
        task = asyncio.current_task()
        return task.cancelling()

    assert asyncio.run(program()) == 0


def test_a_program_that_ends_together_with_its_app_gets_the_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(app_module, "SdkCluster", BrokenCluster)
    app = listening()

    async def serve() -> None:
        ended = asyncio.Event()
        async with app:
            app._running().on_end(ended.set)
            with suppress(asyncio.CancelledError):
                await ended.wait()

    async def program() -> None:
        with pytest.raises(RuntimeError, match="a bug"):
            await serve()
        await asyncio.sleep(0)

    asyncio.run(program())


def test_a_running_handler_keeps_its_partition_and_others_move(monkeypatch: pytest.MonkeyPatch) -> None:
    give_up = SimMember._give_up

    async def give_up_separately(member: SimMember, gone: set[TopicPartition]) -> None:
        """Give up each partition separately, like the SDK; test_moving_partitions.py checks that with real nodes."""
        await asyncio.gather(*(give_up(member, {where}) for where in sorted(gone)))

    monkeypatch.setattr(SimMember, "_give_up", give_up_separately)
    began, ended = list[int](), list[int]()

    async def handle(message: Message) -> None:
        began.append(message.partition)
        await asyncio.sleep(100 if message.partition == 1 else 1)
        ended.append(message.partition)

    async def work() -> None:
        harness, apps = orders(1, partitions=4), [App("billing") for _ in range(2)]
        first, second = Process(harness), Process(harness)
        slow, other = TopicPartition("orders", 1), TopicPartition("orders", 3)
        for app, process in zip(apps, (first, second), strict=True):
            app.listen("orders")(handle)
            await app.serve(process)
            await asyncio.sleep(10)
        await asyncio.sleep(70)
        assert (harness.owners[slow], harness.owners[other]) == (first.member, second.member)
        await asyncio.sleep(200)
        assert harness.owners[slow] is second.member
        for app in apps:
            await app.stop()

    simulate(work())
    assert sorted(began) == sorted(ended) == [0, 1, 2, 3]


@pytest.mark.parametrize("stubborn", [False, True])
def test_a_handler_that_is_too_slow_is_cancelled_and_has_no_effect(
    stubborn: bool, caplog: pytest.LogCaptureFixture
) -> None:
    async def work() -> None:
        harness, refused = orders(1), list[LostPartitionError]()
        app = App("billing", drain_timeout="1m")

        @app.listen("orders", to="paid")
        async def handle() -> str:
            for duration_s in (1000, 1000, 1):
                try:
                    await asyncio.sleep(duration_s)
                except asyncio.CancelledError:
                    if not stubborn:
                        raise
            try:
                await app.send("paid", "late")
            except LostPartitionError as error:
                refused.append(error)
            return "late"

        await app.serve(Process(harness))
        loop = asyncio.get_running_loop()
        await asyncio.sleep(5)
        began_s = loop.time()
        await app.stop()
        assert 60 <= loop.time() - began_s < 70
        await asyncio.sleep(20)
        assert len(refused) == stubborn
        assert "paid" not in harness.topics

    simulate(work())
    assert "has not finished with the record at 0" in caplog.text
    assert "its effect may happen twice" in caplog.text


def test_a_partition_that_moves_waits_ten_seconds_for_acknowledgments(caplog: pytest.LogCaptureFixture) -> None:
    async def work() -> None:
        app = App("billing")

        @app.listen("orders", ack=Ack(manual=True))
        async def handle(acknowledgment: Acknowledgment) -> None: ...

        await app.serve(Process(orders(1)))
        await asyncio.sleep(5)
        began_s = asyncio.get_running_loop().time()
        await app.stop()
        assert 10 <= asyncio.get_running_loop().time() - began_s < 12

    simulate(work())
    assert "twice" not in caplog.text


class EndedError(BaseException):
    """Raised instead of exiting this process."""


def test_a_process_ends_before_it_gives_up_the_partition_of_a_thread() -> None:
    release, cluster, began = threading.Event(), MemoryCluster(), threading.Event()

    @asynccontextmanager
    async def pool() -> AsyncIterator[None]:
        yield
        # Enough time to release the partition by mistake.
        await asyncio.sleep(0.1)

    app = App("billing", drain_timeout="50ms", lifespan=pool)

    @app.listen("orders")
    def handle(value: str) -> None:
        if value == "slow":
            began.set()
            release.wait(LIMIT_S)

    class Ending(OwnProcess):
        def end(self) -> NoReturn:
            committed = cluster.committed["billing"][TopicPartition("orders", 0)]
            assert committed.offset == 1, "the finished record is committed"
            assert cluster.members[0]._positions, "the partition is not released"
            raise EndedError

    async def work() -> None:
        await app.serve(cluster, process=Ending())
        for value in (b"quick", b"slow"):
            await cluster.publish("orders", NewRecord(b"ann", value, ()))
        await asyncio.to_thread(began.wait, LIMIT_S)
        try:
            with pytest.raises(EndedError):
                await app.stop()
        finally:
            release.set()

    asyncio.run(work())


class RaisingProcess(OwnProcess):
    """Raises EndedError instead of ending."""

    def end(self) -> NoReturn:
        raise EndedError


def test_a_handler_that_was_late_long_ago_does_not_end_the_process(caplog: pytest.LogCaptureFixture) -> None:
    async def handle() -> None:
        await asyncio.sleep(100)

    async def work() -> None:
        harness, apps = orders(1, partitions=2), [App("billing", drain_timeout="1s") for _ in range(2)]
        for app in apps:
            app.listen("orders")(handle)
            await app.serve(Process(harness), process=RaisingProcess())
            await asyncio.sleep(10)
        assert "its effect may happen twice" in caplog.text
        await asyncio.sleep(200)
        for app in apps:
            await app.stop()

    simulate(work())


@pytest.mark.parametrize("still_runs", [False, True])
def test_the_thread_of_a_lost_partition_ends_the_process_only_while_it_runs(still_runs: bool) -> None:
    app, cluster, began, release = App("billing"), MemoryCluster(), threading.Event(), threading.Event()

    @app.listen("orders")
    def handle() -> None:
        began.set()
        release.wait(LIMIT_S)

    async def work() -> None:
        serving = await app.serve(cluster, process=RaisingProcess())
        await cluster.publish("orders", NewRecord(None, b"", ()))
        await asyncio.to_thread(began.wait, LIMIT_S)
        await serving.workers[0].partitions.on_lost([TopicPartition("orders", 0)])
        if still_runs:
            with pytest.raises(EndedError):
                await app.stop()
            return
        release.set()
        waiting = ConditionWait("the thread has ended", LIMIT_S)
        while not waiting.over:
            waiting.record_obstacle("it runs" if has_running_threads() else "")
            await asyncio.sleep(waiting.pause_s)
        await app.stop()

    try:
        asyncio.run(work())
    finally:
        release.set()


def test_a_handler_has_a_time_limit(caplog: pytest.LogCaptureFixture) -> None:
    app, attempts = App("billing"), list[int]()

    @app.listen("orders", timeout="10ms")
    async def handle(message: Message) -> None:
        attempts.append(message.attempt)
        if message.attempt == 1:
            await asyncio.sleep(LIMIT_S)

    @app.listen("reports", timeout="10ms")
    def report(message: Message) -> None:
        attempts.append(message.attempt)
        time.sleep(0.1)

    with TestApp(app) as test:
        test.send("orders", ["one"])
        test.settle()
        assert attempts == [1, 2]
        assert "handle did not finish within 0.01 s and was cancelled" in caplog.text
        test.send("reports", ["one"])
        test.settle()
    assert attempts == [1, 2, 1]
    assert "report has been running for 0.01 s, its timeout" in caplog.text


@pytest.mark.virtual_time
async def test_an_async_handler_is_cancelled_at_its_time_limit() -> None:
    began_s = asyncio.get_running_loop().time()
    with pytest.raises(HandlerTimeoutError, match="charge did not finish within 30 s"):
        await limited("charge", asyncio.sleep(100), 30, in_thread=False)
    assert asyncio.get_running_loop().time() - began_s == pytest.approx(30, abs=0.1)


def test_a_blocked_event_loop_is_reported_with_its_line(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("ottla.app.lifecycle.blocked_loop.BLOCKED_MAX_S", 0.05)
    app, ended = App("billing"), threading.Event()

    class Ending(OwnProcess):
        def end(self) -> NoReturn:
            ended.set()
            while True:
                time.sleep(LIMIT_S)

    watch = BlockedLoop("billing", Ending(), every_s=0.01)

    def block_the_loop() -> None:
        # Not earlier: a busy host may also block the loop while the app starts.
        watch.start()
        ended.wait(LIMIT_S)

    @app.listen("orders")
    async def handle() -> None:
        block_the_loop()

    async def work() -> None:
        cluster = MemoryCluster()
        await app.serve(cluster)
        await cluster.publish("orders", NewRecord(None, b"", ()))
        await asyncio.to_thread(ended.wait, LIMIT_S)
        watch.stop()
        await app.stop()

    logging.getLogger("ottla").setLevel(logging.INFO)
    asyncio.run(work())
    assert ended.is_set()
    assert "block_the_loop()" in caplog.text
    assert "handle" in caplog.text
    assert "so this process ends" in caplog.text


def test_health_follows_the_app(monkeypatch: pytest.MonkeyPatch) -> None:
    app, cluster = listening(), MemoryCluster()

    async def work() -> None:
        assert app.health()[:2] == (True, False)
        serving = await app.serve(cluster)
        await serving.workers[0].partitions.ready.wait()
        assert app.health() == (True, True, "", None)
        monkeypatch.setattr(MemoryMember, "is_connected", False)
        assert app.health() == (True, False, "group billing does not respond", None)
        await app.stop()

    asyncio.run(work())


def test_a_request_gets_the_error_that_ends_the_reader_of_replies(monkeypatch: pytest.MonkeyPatch) -> None:
    app, cluster = App("billing"), MemoryCluster()

    @app.listen("questions", reply=True)
    async def answer() -> str:
        return "yes"

    async def work() -> None:
        serving = await app.serve(cluster)
        with monkeypatch.context() as patch:
            patch.setattr(serving.requests, "_read", AsyncMock(side_effect=RuntimeError("a bug")))
            with pytest.raises(RuntimeError, match="a bug"):
                await app.request("questions", "?")
        assert await app.request("questions", "?") == b"yes"
        await app.stop()

    simulate(work())


def test_an_app_is_not_live_from_its_error_until_its_next_start(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(app_module, "SdkCluster", BrokenCluster)
    live_in_cleanup: list[bool] = []

    @asynccontextmanager
    async def pool() -> AsyncIterator[None]:
        yield
        live_in_cleanup.append(app.health().live)

    app = listening(lifespan=pool)

    async def serve() -> None:
        async with app:
            await asyncio.sleep(LIMIT_S)

    async def program() -> None:
        with pytest.raises(RuntimeError, match="a bug"):
            await serve()
        assert app.health() == (False, False, "it has stopped because of an error", None)
        await app.serve(MemoryCluster())
        await app.stop()
        assert app.health() == (True, False, "it is not running", None)

    simulate(program())
    assert live_in_cleanup == [False, True]


def test_an_app_that_cannot_start_is_not_live(monkeypatch: pytest.MonkeyPatch) -> None:
    app, cluster = listening(), MemoryCluster()
    monkeypatch.setattr(cluster, "open", AsyncMock(side_effect=RuntimeError("a bug")))
    with pytest.raises(RuntimeError, match="a bug"):
        simulate(app.serve(cluster))
    assert not app.health().live


def test_a_test_app_refuses_a_text_header_as_a_cluster_does() -> None:
    app = listening()
    headers: Any = [("kind", "gift")]
    with TestApp(app) as test, pytest.raises(TypeError, match="the value of the header kind: 'gift' is str"):
        test.run(app.send("paid", "apple", headers=headers))
