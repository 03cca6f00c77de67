"""Handlers and callers cannot tell the burst server from grpc.aio's, and it leaves nothing behind."""

import asyncio
import gc
import math
import socket
import subprocess
import sys
import threading
from collections.abc import AsyncIterator
from contextvars import ContextVar
from types import SimpleNamespace
from typing import Any

import grpc
import grpc.aio
import pytest
from structlog.testing import capture_logs

from ottla.cluster.counters import GrpcQueueCounters
from ottla.cluster.grpc_server import burst_server
from ottla.cluster.grpc_server.burst_server import BURST_EVENTS, BurstServer
from ottla.cluster.listeners.grpc.server import OPTIONS, ServerFactory, choose_server
from ottla.cluster.settings.node_config import load
from tests.support.dispatchers import stream_of
from tests.support.grpc_servers import BOTH_SERVERS, SERVERS, RunningServer, running_server, unary
from tests.support.timeouts import LIMIT_S
from tests.support.tls_listeners import LOOPS, until

Code = grpc.StatusCode
NODE: ContextVar[bytes] = ContextVar("node")


async def echo(request: bytes, _context: Any) -> bytes:
    return request


class Waiting:
    """Handlers that wait until they are cancelled."""

    def __init__(self) -> None:
        self.running = self.cancelled = 0

    async def wait(self, _request: object, _context: Any) -> None:
        self.running += 1
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            self.cancelled += 1
            raise


@LOOPS
@BOTH_SERVERS
def test_the_four_kinds_of_calls(new_server: ServerFactory, loop: Any) -> None:
    async def letters(request: bytes, _context: Any) -> AsyncIterator[bytes]:
        for letter in request:
            yield bytes([letter])

    async def join(_requests: object, context: Any) -> bytes:
        return b"".join([await context.read() for _ in range(4)])

    async def echo_stream(_requests: object, context: Any) -> None:
        while (request := await context.read()) is not grpc.aio.EOF:
            await context.write(request)

    methods = {
        "Echo": unary(echo),
        "Letters": grpc.unary_stream_rpc_method_handler(letters),
        "StreamProduce": grpc.stream_unary_rpc_method_handler(join),
        "Consume": grpc.stream_stream_rpc_method_handler(echo_stream),
    }

    async def run() -> None:
        messages = [b"", b"a", bytes(3 << 20), b"b"]
        async with running_server(new_server, methods) as running:
            channel = running.connect()
            assert [await channel.unary_unary("/test/Echo")(message) for message in messages] == messages
            assert [letter async for letter in channel.unary_stream("/test/Letters")(b"ab")] == [b"a", b"b"]
            assert await channel.stream_unary("/test/StreamProduce")(iter(messages)) == b"".join(messages)
            assert [message async for message in channel.stream_stream("/test/Consume")(iter(messages))] == messages
            assert await channel.unary_unary("/test/Unknown")(b"").code() is Code.UNIMPLEMENTED

    loop.run(run())


@BOTH_SERVERS
@pytest.mark.parametrize("size", [1, 30_000])
async def test_buffered_responses_arrive_with_the_last_one_or_the_status(new_server: ServerFactory, size: int) -> None:
    responses = [bytes([number]) * size for number in range(10)]

    async def respond(_requests: object, context: Any) -> None:
        for fails in (False, True):
            await context.read()
            for response in responses:
                if fails or response is not responses[-1]:
                    stream_of("StreamPublish", context).expect_more()
                await context.write(response)
        await context.abort(Code.NOT_FOUND)

    async with running_server(new_server, {"Consume": grpc.stream_stream_rpc_method_handler(respond)}) as running:
        call = running.connect().stream_stream("/test/Consume")(timeout=LIMIT_S)
        for _ in range(2):
            await call.write(b"")
            assert [await call.read() for _ in responses] == responses
        assert await call.code() is Code.NOT_FOUND


@BOTH_SERVERS
async def test_a_handler_sees_its_caller_and_ends_the_call_with_a_status(new_server: ServerFactory) -> None:
    async def refuse(_request: bytes, context: Any) -> None:
        left_s, header = context.time_remaining(), dict(context.invocation_metadata())["key-bin"]
        details = f"{context.peer().count('127.0.0.1')} {left_s and 0 < left_s < 2 * LIMIT_S} é"
        await context.abort(Code.NOT_FOUND, details, (("key-bin", header),))

    async with running_server(new_server, {"Refuse": unary(refuse)}) as running:
        for timeout_s, details in ((LIMIT_S, "1 True é"), (None, "1 None é")):
            call = running.connect().unary_unary("/test/Refuse")(b"", timeout=timeout_s, metadata=[("key-bin", b"\0")])
            assert (await call.code(), await call.details()) == (Code.NOT_FOUND, details)
            assert tuple(await call.trailing_metadata()) == (("key-bin", b"\0"),)


@BOTH_SERVERS
@pytest.mark.parametrize("cause", ["cancel", "deadline", "disconnect"])
async def test_a_handler_is_cancelled_when_its_caller_leaves(new_server: ServerFactory, cause: str) -> None:
    waiting = Waiting()
    async with running_server(new_server, {"Wait": unary(waiting.wait)}) as running:
        channel = running.connect()
        method = channel.unary_unary("/test/Wait")
        if cause == "deadline":
            # A deadline that passes before the handler starts shows nothing.
            timeout_s = 0.05
            while not waiting.running:
                assert timeout_s < LIMIT_S
                assert await method(b"", timeout=timeout_s).code() is Code.DEADLINE_EXCEEDED
                timeout_s *= 2
        else:
            call = method(b"")
            await until(lambda: waiting.running)
            if cause == "cancel":
                call.cancel()
            else:
                await channel.close()
        await until(lambda: waiting.cancelled == waiting.running)


@BOTH_SERVERS
async def test_a_bug_fails_only_its_call(new_server: ServerFactory) -> None:
    async def divide(request: bytes, _context: Any) -> bytes:
        return bytes(1 // len(request))

    async with running_server(new_server, {"Divide": unary(divide)}) as running:
        method = running.connect().unary_unary("/test/Divide")
        assert (await method(b"").code(), await method(b"1")) == (Code.UNKNOWN, b"\0")


@BOTH_SERVERS
async def test_the_nodes_of_one_process_keep_their_own_context(new_server: ServerFactory) -> None:
    async def name(_request: bytes, _context: Any) -> bytes:
        return NODE.get()

    async def run_node(node: bytes) -> None:
        NODE.set(node)
        async with running_server(new_server, {"Name": unary(name)}) as running:
            method = running.connect().unary_unary("/test/Name")
            assert {await method(b"") for _ in range(20)} == {node}

    await asyncio.gather(run_node(b"1"), run_node(b"2"))


async def test_a_stop_ends_all_calls_with_unavailable_and_frees_the_port_and_the_thread() -> None:
    waiting = Waiting()
    async with running_server(SERVERS["burst"], {"Wait": unary(waiting.wait)}) as running:
        channel = running.connect()
        calls = [channel.unary_unary("/test/Wait")(bytes(1 << 20)) for _ in range(40)]
        silent = channel.stream_unary("/test/Wait")()
        await until(lambda: len(running.server.tasks) == 41 and waiting.running)
        host, _, port = running.address.partition(":")
        with socket.create_connection((host, int(port))):
            await asyncio.gather(running.server.stop(None), running.server.stop(None))
        assert {await call.code() for call in (*calls, silent)} == {Code.UNAVAILABLE}
    assert waiting.cancelled == waiting.running
    assert "grpc-events" not in [thread.name for thread in threading.enumerate()]
    socket.create_server((host, int(port))).close()


async def test_a_server_that_has_never_started_frees_its_port() -> None:
    running = RunningServer(SERVERS["burst"](options=OPTIONS))
    with pytest.raises(RuntimeError):
        SERVERS["burst"](options=OPTIONS).add_insecure_port(running.address)
    await running.server.stop(None)
    socket.create_server(("127.0.0.1", int(running.address.partition(":")[2]))).close()


def test_a_process_ends_although_its_servers_were_not_stopped() -> None:
    program = """if True:
        import asyncio, gc
        from ottla.cluster.grpc_server.burst_server import BurstServer
        async def main():
            for starts in (True, False):
                server = BurstServer([], {}, lambda _method: None, 1000)
                server.add_insecure_port("127.0.0.1:0")
                if starts:
                    await server.start()
        asyncio.run(main())
        gc.collect()
    """
    subprocess.run([sys.executable, "-c", program], check=True, timeout=LIMIT_S)


async def test_the_task_of_an_undelivered_response_ends_as_cancelled() -> None:
    """Pull then takes its records back."""
    tasks = []

    async def respond(request: bytes, _context: Any) -> bytes:
        tasks.append(asyncio.current_task())
        return bytes(int(request))

    async with running_server(SERVERS["burst"], {"Pull": unary(respond)}) as running:
        channel = running.connect(("grpc.http2.bdp_probe", 0))
        await channel.unary_unary("/test/Pull")(b"1")
        unread = channel.unary_stream("/test/Pull")(b"3000000")
        await until(lambda: len(tasks) == 2)
        unread.cancel()
        await until(lambda: all(task and task.done() for task in tasks))
        assert [task and task.cancelled() for task in tasks] == [False, True]


async def test_bursts_are_bounded_and_an_idle_server_runs_none(monkeypatch: pytest.MonkeyPatch) -> None:
    accepted_by_burst: list[int] = []
    run_burst = BurstServer._run_burst

    def count_calls(server: BurstServer, polled: list[object]) -> None:
        before = len(server.tasks)
        run_burst(server, polled)
        accepted_by_burst.append(len(server.tasks) - before)

    monkeypatch.setattr(BurstServer, "_run_burst", count_calls)
    monkeypatch.setattr(burst_server, "BURST_S", math.inf)
    waiting = Waiting()
    async with running_server(SERVERS["burst"], {"Pull": unary(waiting.wait)}) as running:
        method = running.connect().unary_unary("/test/Pull")
        calls = [method(b"") for _ in range(4 * BURST_EVENTS)]
        await until(lambda: waiting.running == len(calls))
        assert 1 < max(accepted_by_burst) <= BURST_EVENTS
        # Late events only repeat the pause. A server that polls runs a burst in each of them.
        async with asyncio.timeout(LIMIT_S):
            while accepted_by_burst:
                accepted_by_burst.clear()
                await asyncio.sleep(0.2)
        await running.server.stop(None)
        assert {await call.code() for call in calls} == {Code.UNAVAILABLE}


async def test_calls_leave_no_reference_cycles() -> None:
    async def refuse(_request: bytes, context: Any) -> None:
        await context.abort(Code.NOT_FOUND)

    waiting = Waiting()
    methods = {"Echo": unary(echo), "Refuse": unary(refuse), "Wait": unary(waiting.wait)}
    async with running_server(SERVERS["burst"], methods) as running:
        channel = running.connect()
        gc.collect()
        gc.disable()
        try:
            for name in ("Echo", "Refuse", "Unknown"):
                await channel.unary_unary(f"/test/{name}")(b"").code()
            call = channel.unary_unary("/test/Wait")(b"")
            await until(lambda: waiting.running)
            call.cancel()
            await until(lambda: not [kept for kept in gc.get_objects() if type(kept) is burst_server._Call])
        finally:
            gc.enable()


class _WithoutCancellations:
    """A binding whose events say that no caller ever leaves."""

    def __getattr__(self, name: str) -> Any:
        if name == "ReceiveCloseOnServerOperation":
            return lambda _flags: self.binding.ReceiveMessageOperation(0)
        return getattr(self.binding, name)

    binding: Any = vars(burst_server)["cygrpc"]


@pytest.mark.parametrize(
    ("setting", "binding", "is_burst"),
    [
        ("true", None, True),
        ("false", None, False),
        ("true", SimpleNamespace(), False),
        ("true", _WithoutCancellations(), False),
    ],
    ids=["default", "disabled", "missing names", "other behaviour"],
)
async def test_a_node_falls_back_to_the_server_of_grpc_aio(
    setting: str, binding: object, is_burst: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if binding is not None:
        monkeypatch.setattr(burst_server, "cygrpc", binding)
    with capture_logs() as lines:
        new_server = await choose_server(load(None, {}, [f"grpc.burst.server.enable={setting}"]), GrpcQueueCounters())
    assert any(line["log_level"] == "warning" for line in lines) == (binding is not None)
    async with running_server(new_server, {"Echo": unary(echo)}) as running:
        assert isinstance(running.server, BurstServer) == is_burst
        assert await running.connect().unary_unary("/test/Echo")(b"a") == b"a"
