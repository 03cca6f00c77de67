"""One node pauses while others continue."""

import asyncio
import contextvars
import socket
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

import pytest

from ottla.test_cluster.pausable_loop import NODE, PausableLoop
from tests.support.timeouts import LIMIT_S


def _run(work: Callable[[], Awaitable[None]]) -> None:
    with asyncio.Runner(loop_factory=PausableLoop) as runner:
        runner.run(_done(work))


async def _done(work: Callable[[], Awaitable[None]]) -> None:
    await work()


def _as_node(number: int, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
    context = contextvars.copy_context()
    context.run(NODE.set, number)
    return asyncio.get_running_loop().create_task(work, context=context)


async def _until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(LIMIT_S):
        while not condition():  # noqa: ASYNC110 - what is waited for must not know of this
            await asyncio.sleep(0.001)


async def _count(counts: dict[int, int], number: int) -> None:
    while True:
        counts[number] += 1
        await asyncio.sleep(0.001)


def test_a_paused_node_does_nothing_until_it_is_resumed() -> None:
    async def work() -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, PausableLoop)
        counts = {1: 0, 2: 0}
        tasks = [_as_node(number, _count(counts, number)) for number in counts]
        await _until(lambda: min(counts.values()) >= 3)
        loop.pause(1)
        await asyncio.sleep(0)
        stood_at, others = counts[1], counts[2]
        await _until(lambda: counts[2] >= others + 5)
        assert counts[1] == stood_at
        loop.resume(1)
        await _until(lambda: counts[1] >= stood_at + 3)
        for task in tasks:
            task.cancel()

    _run(work)


def test_a_paused_node_reads_no_socket_and_costs_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    async def work() -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, PausableLoop)
        near, far = socket.socketpair()
        got: list[bytes] = []

        async def read() -> None:
            reader, writer = await asyncio.open_connection(sock=near)
            while data := await reader.read(10):
                got.append(data)
            writer.close()

        task = _as_node(1, read())
        far.send(b"1")
        await _until(lambda: bool(got))
        loop.pause(1)
        far.send(b"2")
        turns = 0
        select = loop._selector.select

        def counted(timeout: float | None = None) -> object:
            nonlocal turns
            turns += 1
            return select(timeout)

        monkeypatch.setattr(loop._selector, "select", counted)
        await asyncio.sleep(0.05)
        # The loop sleeps: it does not spin on a socket that nobody reads.
        assert turns < 10
        assert got == [b"1"]
        loop.resume(1)
        await _until(lambda: len(got) == 2)
        far.close()
        await task

    _run(work)
