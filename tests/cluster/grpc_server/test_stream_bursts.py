"""Streams take their own events between two bursts. gRPC's core, the polling thread and the clock are simulated."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from itertools import groupby
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from ottla.cluster.grpc_server import burst_server
from ottla.cluster.grpc_server.burst_server import BURST_EVENTS, BURST_S, BurstServer
from ottla.cluster.listeners.grpc.table import queue_of
from ottla.simulator.loop import simulate

CALLER = ContextVar("caller", default="nobody")
PER_BURST = 10
MESSAGE_S = BURST_S / (PER_BURST - 0.5)


class Core:
    """Ends every operation at once, and fails if the loop polls in the thread's turn."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self.iteration = 0
        self.events = deque[Any]()
        self.buffered: list[object] = []
        self.writes: list[list[object]] = []
        self.thread_polls = False
        self.server: Any = None

    def poll(self, _deadline: float) -> Any:
        assert self.server._loop_polls.locked()
        assert not self.thread_polls
        return self.events.popleft() if self.events else SimpleNamespace(completion_type="timeout")

    def start_server_batch(self, operations: tuple[Any, ...], tag: Callable[[Any], None]) -> str:
        for message, flags in filter(None, operations):
            self.buffered.append(message)
            if not flags:
                self.writes.append(self.buffered)
                self.buffered = []
        received = [SimpleNamespace(message=bytes)]
        self.events.append(SimpleNamespace(completion_type="done", tag=tag, success=True, batch_operations=received))
        return "ok"

    def serve(self, *handlers: Callable[[Any], Awaitable[None]]) -> None:
        """Run a stream for each handler. Fails if a response stays in the buffer while other tasks run."""

        async def run() -> None:
            self.server = BurstServer([], {}, queue_of, 1000)
            self.server.state = burst_server._State.SERVING
            streams = asyncio.gather(*(handler(self._new_call()) for handler in handlers))
            while not streams.done():
                self._step_thread()
                await asyncio.sleep(0)
                self.iteration += 1
                assert not self.buffered
                assert self.iteration < 10_000
            await streams

        simulate(run())

    def _new_call(self) -> object:
        handler = SimpleNamespace(request_deserializer=None, response_serializer=None)
        method = burst_server._Method("Stream", handler, None, queue=None, kind=None)
        return burst_server._Call(self.server, SimpleNamespace(call=self), None, method)

    def _step_thread(self) -> None:
        self.thread_polls = self.thread_polls or self.server._loop_polls.acquire(blocking=False)
        if self.thread_polls and self.events:
            self.thread_polls = False
            self.server.loop.call_soon(self.server._run_burst, [self.events.popleft()])


@pytest.fixture
def core(monkeypatch: pytest.MonkeyPatch) -> Core:
    core = Core()
    binding = SimpleNamespace(
        CompletionQueue=lambda: core,
        Server=Mock(),
        CompletionType=SimpleNamespace(operation_complete="done", queue_shutdown="shutdown"),
        CallError=SimpleNamespace(ok="ok"),
        ReceiveMessageOperation=lambda _flags: None,
        SendInitialMetadataOperation=lambda _metadata, _flags: None,
        SendMessageOperation=lambda message, flags: (message, flags),
    )
    monkeypatch.setattr(burst_server, "cygrpc", binding)
    monkeypatch.setattr(burst_server, "real_time", SimpleNamespace(perf_counter=lambda: core.now_s))
    return core


@pytest.mark.parametrize("streams", [1, 3])
@pytest.mark.parametrize("reads", [True, False])
@pytest.mark.parametrize(("message_s", "limit"), [(MESSAGE_S, PER_BURST), (0, BURST_EVENTS)])
def test_busy_streams_yield_at_the_limits_of_one_burst(
    core: Core, streams: int, reads: bool, message_s: float, limit: int
) -> None:
    iterations = []

    async def move(call: Any) -> None:
        for _ in range(3 * limit):
            await (call.read() if reads else call.write(b""))
            core.now_s += message_s
            iterations.append(core.iteration)

    core.serve(*[move] * streams)
    # Each stream also has the message for which it was woken.
    assert max(len(list(same)) for _, same in groupby(iterations)) == limit + streams


def test_busy_streams_take_turns(core: Core) -> None:
    counts = []

    async def read(call: Any) -> None:
        count = 0
        while core.iteration < 60:
            await call.read()
            core.now_s += MESSAGE_S
            count += 1
            assert count < 10_000, "the stream never yields"
        counts.append(count)

    core.serve(read, read, read)
    assert max(counts) - min(counts) <= PER_BURST + 1


def test_a_stream_does_not_poll_in_the_turn_of_the_thread(core: Core) -> None:
    turns = set()

    async def write_after_pauses(call: Any) -> None:
        for pause in reversed(range(8)):
            for _ in range(pause):
                await asyncio.sleep(0)
            turns.add(core.thread_polls)
            call.expect_more()
            await call.write(b"")
            await call.write(b"")

    core.serve(write_after_pauses)
    assert turns == {True, False}


@pytest.mark.parametrize("reads", [True, False])
def test_a_stream_with_pauses_leaves_polling_to_the_next_burst(core: Core, reads: bool) -> None:
    async def move(call: Any) -> None:
        for _ in range(3):
            for _ in range(4):
                core.start_server_batch((), lambda _event: None)
                await asyncio.sleep(0)
            before = core.iteration
            await (call.read() if reads else call.write(b""))
            assert core.iteration > before

    core.serve(move)


def test_a_stream_does_not_poll_while_the_server_stops(core: Core) -> None:
    async def read(call: Any) -> None:
        await call.read()
        core.server.state, before = burst_server._State.STOPPING, core.iteration
        await call.read()
        assert core.iteration > before

    core.serve(read)


def test_the_events_of_other_calls_do_not_see_the_caller_of_a_stream(core: Core) -> None:
    callers = []

    async def read(call: Any) -> None:
        CALLER.set("alice")
        await call.read()
        core.start_server_batch((), lambda _event: callers.append(CALLER.get()))
        await call.read()

    core.serve(read)
    assert callers == ["nobody"]


@pytest.mark.parametrize(("announced", "sizes"), [(0, [1] * 15), (14, [1, PER_BURST, 4])])
def test_ready_responses_share_a_write_until_the_stream_yields(core: Core, announced: int, sizes: list[int]) -> None:
    async def write(call: Any) -> None:
        await call.read()
        for number in range(15):
            if number < announced:
                call.expect_more()
            await call.write(number)
            core.now_s += MESSAGE_S

    core.serve(write)
    assert [len(responses) for responses in core.writes] == sizes
