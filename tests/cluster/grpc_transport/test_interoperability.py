"""The cases of gRPC's interoperability specification that apply to a node, with grpcio as the other side."""

import asyncio
import gc
import socket
from contextlib import asynccontextmanager
from contextvars import ContextVar

import grpc
import grpc.aio
import psutil
import pytest
import uvloop
from grpc import StatusCode

from ottla.cluster.grpc_transport.call_memory import CallMemory
from ottla.cluster.grpc_transport.client import ClientConnection
from ottla.cluster.grpc_transport.connection import READ_BYTES
from ottla.cluster.grpc_transport.headers import OK, Status, StatusError, decode_binary
from ottla.cluster.grpc_transport.server_call import ServerCall
from tests.support.grpc_servers import running_server
from tests.support.timeouts import LIMIT_S
from tests.support.tls_listeners import until

REQUESTS = [b"q" * size for size in (27182, 8, 1828, 45904)]
RESPONSES = [b"r" * size for size in (31415, 9, 2653, 58979)]
UNARY = [(b"", b""), (b"q" * 271828, b"r" * 314159), (b"q" * (3 << 20), b"r" * (3 << 20))]
ANSWERS = dict([*UNARY, *zip(REQUESTS, RESPONSES, strict=True)])
MESSAGES = ["", "test status message", "\t\ntest with whitespace\r\nand Unicode BMP ☺ and non-BMP 😈\t\n", "100%41 %"]
METADATA = (("x-text", "a value"), ("x-bytes-bin", b"\xab\xab\xab\0"))
MAX_BYTES = 4 << 20
NODE = ContextVar[bytes]("node")


@pytest.fixture(params=[asyncio, uvloop], ids=["asyncio", "uvloop"])
def run(request):
    return request.param.run


class Service:
    """Our handlers. They also serve grpcio, through `GrpcioCall`."""

    def __init__(self):
        self.started = self.cancelled = 0

    async def answer(self, call):
        self.started += 1
        try:
            while (request := await call.read(MAX_BYTES)) is not None:
                await call.write(ANSWERS[request])
        except asyncio.CancelledError:
            self.cancelled += 1
            raise

    async def sleep(self, _call):
        self.started += 1
        try:
            await asyncio.Event().wait()
        finally:
            self.cancelled += 1

    async def join(self, call):
        requests = []
        while (request := await call.read(MAX_BYTES)) is not None:
            requests.append(request)
        return b"|".join(requests)

    async def list(self, call):
        for response in RESPONSES:
            await call.write(response)

    async def fail(self, call):
        text = (await call.read(MAX_BYTES)).decode()
        if call.header(b"x-responds"):
            await call.write(b"first")
        raise StatusError(Status(StatusCode.NOT_FOUND, text))

    def handlers(self):
        return {f"/test/{each.__name__}": each for each in (self.answer, self.sleep, self.join, self.list, self.fail)}


# grpcio's client calls our server.


@asynccontextmanager
async def our_server(**more):
    service = Service()
    async with running_server(service.handlers() | {f"/test/{name}": each for name, each in more.items()}) as running:
        yield service, running.connect(), running


@pytest.mark.parametrize("compression", list(grpc.Compression), ids=lambda each: each.name)
def test_the_four_kinds_of_calls(run, compression):
    async def check():
        async with our_server() as (_, channel, _):
            options = {"compression": compression, "timeout": LIMIT_S}
            for request, response in UNARY:
                assert await channel.unary_unary("/test/answer")(request, **options) == response
            assert await channel.stream_unary("/test/join")(iter(REQUESTS), **options) == b"|".join(REQUESTS)
            assert [each async for each in channel.unary_stream("/test/list")(b"", **options)] == RESPONSES
            for requests in (REQUESTS, []):
                call = channel.stream_stream("/test/answer")(**options)
                for request in requests:
                    await call.write(request)
                    assert await call.read() == ANSWERS[request]
                await call.done_writing()
                assert (await call.read(), await call.code()) == (grpc.aio.EOF, StatusCode.OK)

    run(check())


def test_a_handler_sees_its_caller_and_answers_with_metadata(run):
    async def describe(call):
        left_s = call.time_remaining()
        text = f"{call.host} {call.peer.startswith('127.0.0.1:')} {left_s and 0 < left_s < 2 * LIMIT_S}"
        seen = (("x-text", call.header(b"x-text")), ("x-bytes-bin", decode_binary(call.header(b"x-bytes-bin"))))
        raise StatusError(Status(StatusCode.ABORTED, text, seen))

    async def check():
        async with our_server(describe=describe) as (_, channel, _):
            for timeout_s, details in ((LIMIT_S, "127.0.0.1 True True"), (None, "127.0.0.1 True None")):
                call = channel.unary_unary("/test/describe")(b"", timeout=timeout_s, metadata=METADATA)
                assert (await call.details(), tuple(await call.trailing_metadata())) == (details, METADATA)

    run(check())


@pytest.mark.parametrize("metadata", [(), (("x-responds", "yes"),)], ids=["at once", "after a response"])
def test_a_status_arrives_with_every_character_of_its_message(run, metadata):
    async def check():
        async with our_server() as (_, channel, _):
            for text in MESSAGES:
                call = channel.unary_stream("/test/fail")(text.encode(), metadata=metadata)
                if metadata:
                    assert await call.read() == b"first"
                assert (await call.code(), await call.details()) == (StatusCode.NOT_FOUND, text)

    run(check())


def test_an_unknown_method_and_a_bug_fail_only_their_calls(run):
    async def check():
        async with our_server() as (_, channel, _):
            for path in ("/test/unknown", "/unknown/answer"):
                assert await channel.unary_unary(path)(bytes(1 << 20)).code() is StatusCode.UNIMPLEMENTED
            method = channel.unary_unary("/test/answer")
            assert (await method(b"has no answer").code(), await method(b"")) == (StatusCode.UNKNOWN, b"")

    run(check())


def disconnect_from(port):
    """Close the connection as a killed client does. A closing channel would cancel its calls, or wait for them."""
    (found,) = (each for each in psutil.Process().net_connections() if each.raddr and each.raddr.port == port)
    with socket.fromfd(found.fd, found.family, found.type) as connection:
        connection.shutdown(socket.SHUT_RDWR)


@pytest.mark.parametrize("cause", ["cancel after begin", "cancel after a response", "disconnect"])
def test_a_handler_is_cancelled_when_its_caller_leaves(run, cause):
    async def check():
        async with our_server() as (service, channel, running):
            call = channel.stream_stream("/test/answer")()
            if cause != "cancel after begin":
                await call.write(REQUESTS[0])
                assert await call.read() == RESPONSES[0]
            await until(lambda: service.started)
            if cause == "disconnect":
                disconnect_from(running.port)
            else:
                call.cancel()
            await until(lambda: service.cancelled)
            assert running.server.memory.held_bytes == 0

    run(check())


def test_a_call_to_a_sleeping_handler_ends_at_its_deadline(run):
    async def check():
        async with our_server() as (service, channel, _):
            # A deadline that passes before the handler starts shows nothing.
            timeout_s = 0.02
            while not service.started:
                timeout_s *= 2
                assert timeout_s < LIMIT_S
                call = channel.unary_unary("/test/sleep")(b"", timeout=timeout_s)
                assert await call.code() is StatusCode.DEADLINE_EXCEEDED
            await until(lambda: service.cancelled == service.started)

    run(check())


def test_a_stop_ends_all_calls_with_unavailable_and_frees_the_port(run):
    async def check():
        async with our_server() as (service, channel, running):
            calls = [channel.unary_unary("/test/sleep")(bytes(1 << 20)) for _ in range(20)]
            calls.append(channel.stream_unary("/test/answer")())
            await until(lambda: service.started == len(calls))
            calls += [channel.unary_unary("/test/sleep")(b"") for _ in range(20)]
            with socket.create_connection(("127.0.0.1", running.port)):
                await asyncio.gather(running.server.stop(), running.server.stop())
            assert {await call.code() for call in calls} == {StatusCode.UNAVAILABLE}
            await until(lambda: service.cancelled == service.started)
        socket.create_server(("127.0.0.1", running.port)).close()

    run(check())


async def test_metadata_is_accepted_below_16_kib_and_refused_above():
    async with our_server() as (_, channel, _):
        method = channel.unary_unary("/test/answer")
        for size, code in ((16 << 10, StatusCode.RESOURCE_EXHAUSTED), (15 << 10, StatusCode.OK)):
            assert {await method(b"", metadata=[("authorization", size * "a")]).code() for _ in range(5)} == {code}


async def test_the_nodes_of_one_process_keep_their_own_context():
    async def name(_call):
        node = NODE.get()
        NODE.set(b"of an earlier call")
        return node

    async def names_seen_by(node):
        NODE.set(node)
        async with our_server(name=name) as (_, channel, _):
            return {await channel.unary_unary("/test/name")(b"") for _ in range(10)}

    assert list(await asyncio.gather(names_seen_by(b"1"), names_seen_by(b"2"))) == [{b"1"}, {b"2"}]


@pytest.mark.parametrize("cause", ["cancel", "disconnect"])
async def test_the_task_of_an_undelivered_response_ends_as_cancelled(cause):
    """Pull then takes its records back."""
    tasks = []

    async def respond(call):
        tasks.append(asyncio.current_task())
        return bytes(int(await call.read(MAX_BYTES)))

    async with our_server(respond=respond) as (_, _, running):
        channel = running.connect(("grpc.http2.bdp_probe", 0))
        await channel.unary_unary("/test/respond")(b"3000000")
        unread = channel.unary_stream("/test/respond")(b"3000000")
        await until(lambda: any(each.http2.unsent_bytes() for each in running.server.connections))
        if cause == "cancel":
            unread.cancel()
        else:
            for connection in running.server.connections:
                connection.transport.abort()
        await until(lambda: not running.server.tasks)
        assert [task and task.cancelled() for task in tasks] == [False, True]


async def test_calls_leave_no_reference_cycles():
    """When thousands of callers leave at once, all others would wait for the garbage collector."""

    async def group(call):
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(service.sleep(call))
            await service.sleep(call)

    def server_calls():
        return {kept for kept in gc.get_objects() if type(kept) is ServerCall}

    async with our_server(group=group) as (service, channel, running):
        gc.collect()
        of_other_tests = server_calls()
        gc.disable()
        try:
            for name in ("join", "fail", "unknown"):
                await channel.unary_unary(f"/test/{name}")(b"", timeout=LIMIT_S).code()
            calls = [channel.stream_stream(f"/test/{name}")(timeout=LIMIT_S) for name in ("answer", "sleep", "group")]
            await until(lambda: service.started == 4)
            for call in calls:
                call.cancel()
            await until(lambda: not running.server.tasks)
            await asyncio.sleep(0)
            assert not server_calls() - of_other_tests
        finally:
            gc.enable()


# Our client calls grpcio's server.


class GrpcioCall:
    """Lets our handlers serve a call of grpcio."""

    def __init__(self, context):
        self.write, self._context = context.write, context

    def header(self, name):
        return dict(self._context.invocation_metadata()).get(name.decode(), "")

    async def read(self, _max_bytes):
        return None if (request := await self._context.read()) is grpc.aio.EOF else request


def for_grpcio(handler):
    async def serve(_requests, context):
        try:
            if (response := await handler(GrpcioCall(context))) is not None:
                await context.write(response)
        except StatusError as error:
            await context.abort(error.status.code, error.status.message)

    return grpc.stream_stream_rpc_method_handler(serve)


@asynccontextmanager
async def our_client(**more):
    service, server = Service(), grpc.aio.server()
    handlers = {path.removeprefix("/test/"): each for path, each in service.handlers().items()} | more
    methods = {name: for_grpcio(each) for name, each in handlers.items()}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("test", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    _, connection = await asyncio.get_running_loop().create_connection(
        lambda: ClientConnection(CallMemory(64 << 20, 4 << 20), memoryview(bytearray(READ_BYTES))), "127.0.0.1", port
    )
    try:
        yield service, connection, server
    finally:
        connection.abort()
        await server.stop(None)


async def responses_of(call):
    """Return the remaining responses, and the status."""
    responses = []
    try:
        while True:
            responses.append(await call.read(MAX_BYTES))
    except StatusError as error:
        return responses, error.status


async def exchange(connection, name, *requests, metadata=()):
    call = connection.start_call(f"/test/{name}", "test", metadata)
    for request in requests:
        await call.write(request)
    call.end_requests()
    return await responses_of(call)


def test_our_client_makes_the_four_kinds_of_calls(run):
    async def check():
        async with our_client() as (_, connection, _):
            for request, response in UNARY:
                assert await exchange(connection, "answer", request) == ([response], OK)
            assert await exchange(connection, "join", *REQUESTS) == ([b"|".join(REQUESTS)], OK)
            assert await exchange(connection, "list", b"") == (RESPONSES, OK)
            assert await exchange(connection, "answer") == ([], OK)
            call = connection.start_call("/test/answer", "test")
            for request in REQUESTS:
                await call.write(request)
                assert await call.read(MAX_BYTES) == ANSWERS[request]
            call.end_requests()
            assert await responses_of(call) == ([], OK)
            assert connection.memory.held_bytes == 0

    run(check())


async def test_our_client_sends_metadata_and_reads_statuses():
    async def describe(call):
        return call.header(b"x-text").encode() + call.header(b"x-bytes-bin")

    async with our_client(describe=describe) as (_, connection, _):
        assert await exchange(connection, "describe", metadata=METADATA) == ([b"a value\xab\xab\xab\0"], OK)
        for text in MESSAGES:
            status = Status(StatusCode.NOT_FOUND, text)
            assert await exchange(connection, "fail", text.encode()) == ([], status)
            responds = (("x-responds", "yes"),)
            assert await exchange(connection, "fail", text.encode(), metadata=responds) == ([b"first"], status)
        with pytest.raises(StatusError) as caught:
            await connection.start_call("/test/unknown", "test").wait_for_acceptance()
        assert caught.value.status.code is StatusCode.UNIMPLEMENTED


@pytest.mark.parametrize("when", ["before its headers have left", "after begin", "after a response"])
async def test_our_client_cancels_a_call_and_keeps_its_connection(when):
    async def respond_once(call):
        await call.write(b"first")
        await service.sleep(call)

    async with our_client(respond_once=respond_once) as (service, connection, _):
        call = connection.start_call("/test/respond_once" if when == "after a response" else "/test/sleep", "test")
        if when == "after a response":
            assert await call.read(MAX_BYTES) == b"first"
        if when.startswith("after"):
            await until(lambda: service.started)
        call.fail(cancelled := Status(StatusCode.CANCELLED))
        assert await responses_of(call) == ([], cancelled)
        await until(lambda: service.cancelled == service.started and not connection.streams)
        assert await exchange(connection, "answer", b"") == ([b""], OK)


async def test_our_client_finishes_its_call_after_a_goaway_and_starts_no_other():
    async with our_client() as (service, connection, server):
        call = connection.start_call("/test/answer", "test")
        await until(lambda: service.started)
        stopping = asyncio.ensure_future(server.stop(LIMIT_S))
        await until(lambda: not connection.http2.may_open_stream)
        with pytest.raises(StatusError) as caught:
            connection.start_call("/test/answer", "test")
        assert caught.value.status.code is StatusCode.UNAVAILABLE
        await call.write(b"")
        call.end_requests()
        assert await responses_of(call) == ([b""], OK)
        await stopping


async def test_our_client_reports_unavailable_when_the_server_is_gone():
    async with our_client() as (service, connection, server):
        call = connection.start_call("/test/sleep", "test")
        await until(lambda: service.started)
        await server.stop(None)
        assert (await responses_of(call))[1].code is StatusCode.UNAVAILABLE
