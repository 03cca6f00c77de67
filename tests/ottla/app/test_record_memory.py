"""The memory for records that wait for their handlers."""

import asyncio

import pytest

from ottla import Ack, Acknowledgment, App, Message
from ottla.app import worker
from ottla.app.record_memory import BufferMemory
from ottla.testing import TestApp

LIMIT = 1 << 20


def held(app: App) -> int:
    """The bytes that wait in all partitions of a running app."""
    assert app._serving is not None
    return sum(each.worker.held_bytes for group in app._serving.workers for each in group.partitions.owned.values())


def test_a_backlog_of_large_records_stays_within_the_limit() -> None:
    app, most, handled = App("billing", max_buffer_bytes=LIMIT), [0], list[int]()

    @app.listen("orders", concurrency=2)
    async def handle(message: Message) -> None:
        await asyncio.sleep(0.001)
        most[0] = max(most[0], held(app))
        handled.append(message.partition)

    with TestApp(app) as test:
        test.topic("orders", partitions=3)
        test.send("orders", [(str(n), bytes(50_000)) for n in range(100)])
        test.settle()
    assert len(handled) == 100
    assert LIMIT // 3 < most[0] < LIMIT


def test_settle_waits_for_a_backlog_behind_a_slow_handler(monkeypatch: pytest.MonkeyPatch) -> None:
    """It used to return if the app had read nothing for 50 ms and then had no record in a handler for a moment."""
    monkeypatch.setattr(worker, "FULL_S", 0.08)
    app, handled = App("billing", max_buffer_bytes=LIMIT), list[int]()

    @app.listen("orders")
    async def handle(message: Message) -> None:
        await asyncio.sleep(0.03)
        handled.append(message.offset)

    with TestApp(app) as test:
        test.send("orders", [("ann", bytes(LIMIT // 4))] * 6)
        test.settle()
        assert handled == list(range(6))


def test_a_record_may_be_larger_than_the_limit() -> None:
    app, sizes = App("billing", max_buffer_bytes=LIMIT), list[int]()

    @app.listen("orders")
    async def handle(value: bytes) -> None:
        sizes.append(len(value))

    with TestApp(app) as test:
        test.send("orders", [("ann", bytes(3 * LIMIT)), ("ann", bytes(3 * LIMIT)), ("otto", b"")])
        test.settle()
    assert sorted(sizes) == [0, 3 * LIMIT, 3 * LIMIT]


def test_a_partition_with_slow_handlers_leaves_half_of_the_memory_to_others() -> None:
    memory = BufferMemory(1000)
    memory.update("slow group", held=600, partitions=1)
    memory.update("group", held=0, partitions=4)
    assert not memory.admits(600)
    assert not memory.admits(100)
    assert memory.admits(99)
    memory.update("slow group", held=499, partitions=1)
    assert memory.admits(499)


def test_the_log_names_the_limit_when_unacknowledged_records_fill_the_memory(caplog: pytest.LogCaptureFixture) -> None:
    app, waiting = App("billing", max_buffer_bytes=LIMIT), list[Acknowledgment]()

    @app.listen("orders", ack=Ack(manual=True))
    async def handle(acknowledgment: Acknowledgment) -> None:
        waiting.append(acknowledgment)

    def settle() -> None:
        for each in waiting:
            each.ack()

    async def settle_soon() -> None:
        asyncio.get_running_loop().call_later(0.1, settle)

    with TestApp(app) as test:
        test.send("orders", [(str(n), bytes(100_000)) for n in range(10)])
        test.settle()
        assert len(waiting) < 10
        assert "App(max_buffer_bytes=...)" in caplog.text
        while len(waiting) < 10:
            test.run(settle_soon())
            test.run(asyncio.sleep(0.2))
            test.settle()
        test.run(settle_soon())
