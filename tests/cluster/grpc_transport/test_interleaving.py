"""The messages of several streams arrive whole however they are cut and mixed, and their memory is freed."""

import asyncio
import gzip
import random
import zlib

import pytest

from ottla.cluster.grpc_transport.framing import Inbox
from ottla.cluster.grpc_transport.headers import OK, StatusError
from ottla.cluster.grpc_transport.stream import CLOSED
from tests.support.grpc_wires import MIB, RawClient, is_unused, message, until, wired_server
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time
COMPRESS = {"identity": None, "gzip": gzip.compress, "deflate": zlib.compress}


def some_size(rng, most):
    """Return a size of any order of magnitude."""
    return int(most ** rng.random())


def some_messages(rng):
    sizes = [rng.choice((0, 65_530, some_size(rng, 400_000), some_size(rng, 400_000))) for _ in range(rng.randrange(6))]
    return [rng.choice((rng.randbytes, bytes))(size) for size in sizes]


def some_wire(rng):
    return {"delay_s": rng.choice((0, 0.01)), "capacity": some_size(rng, MIB), "cut": lambda: some_size(rng, MIB)}


def hesitating_echo(rng):
    async def echo(call):
        while (request := await call.read(MIB)) is not None:
            await asyncio.sleep(rng.choice((0, 0, 0.05)))
            await call.write(request)

    return {"/Echo": echo}


@pytest.mark.parametrize("seed", seeds(10))
async def test_an_inbox_returns_what_was_added(seed):
    rng, inbox, model = random.Random(seed), Inbox(), b""
    for _ in range(500):
        if rng.random() < 0.5:
            inbox.add(data := rng.randbytes(some_size(rng, 5000)))
            model += data
        else:
            count = min(len(model), some_size(rng, 20_000) - 1)
            assert inbox.take(count) == model[:count]
            model = model[count:]
        assert inbox.size == len(model)


@pytest.mark.parametrize("seed", seeds(30))
async def test_requests_that_are_cut_at_random_are_echoed(seed):
    rng = random.Random(seed)
    async with wired_server(hesitating_echo(rng), 16 * MIB, some_size(rng, MIB)) as wired:
        client, expected = wired.connect(client=RawClient(1000 + some_size(rng, MIB)), **some_wire(rng)), {}

        async def send():
            encoding, requests = rng.choice(list(COMPRESS)), some_messages(rng)
            compress, is_cancelled = COMPRESS[encoding], rng.random() < 0.25
            stream_id = client.call("/Echo", metadata=(("grpc-encoding", encoding),), is_last=False)
            body = b"".join(
                message(compress(each, 1), is_compressed=True) if compress and rng.random() < 0.7 else message(each)
                for each in requests
            )
            body = body[: rng.randint(0, len(body))] if is_cancelled else body
            while body:
                client.send(stream_id, body[: (count := some_size(rng, 200_000))])
                body = body[count:]
                await asyncio.sleep(rng.choice((0, 0, 0.01)))
            if is_cancelled:
                client.h2.reset_stream(stream_id)
                client.flush()
            else:
                client.send(stream_id, b"", is_last=True)
                expected[stream_id] = b"".join(map(message, requests))

        await asyncio.gather(*(send() for _ in range(rng.randint(2, 8))))
        await until(lambda: all(client.answers[each].status for each in expected))
        for stream_id, body in expected.items():
            assert (client.answers[stream_id].status, client.answers[stream_id].body == body) == (OK, True)
        await until(lambda: is_unused(wired.memory) and not wired.server.tasks, limit_s=1)


@pytest.mark.parametrize("seed", seeds(30))
async def test_our_client_gets_its_messages_back_or_a_status(seed):
    rng = random.Random(seed)
    async with wired_server(hesitating_echo(rng), 16 * MIB, some_size(rng, MIB)) as wired:
        connection, breaks = wired.connect_node(**some_wire(rng)), rng.random() < 0.3
        if breaks:
            wire = rng.choice((connection.transport, connection.transport.other))
            connection.loop.call_later(rng.uniform(0, 0.2), wire.abort)

        async def write(call, requests):
            for request in requests:
                await call.write(request)
            call.end_requests()

        async def read(call, responses):
            while True:
                responses.append(await call.read(MIB))
                await asyncio.sleep(rng.choice((0, 0, 0.05)))

        async def exchange():
            call, requests, responses = connection.start_call("/Echo", "test"), some_messages(rng), []
            if is_cancelled := rng.random() < 0.25:
                connection.loop.call_later(rng.uniform(0, 0.2), call.fail, CLOSED)
            written, end = await asyncio.gather(write(call, requests), read(call, responses), return_exceptions=True)
            assert isinstance(written, StatusError | None), written
            assert isinstance(end, StatusError), end
            assert end.status == OK or ((breaks or is_cancelled) and end.status.code is CLOSED.code)
            assert responses == (requests if end.status == OK else requests[: len(responses)])

        async with asyncio.timeout(60):
            await asyncio.gather(*(exchange() for _ in range(rng.randint(2, 8))))
        await until(lambda: is_unused(wired.memory) and is_unused(connection.memory), limit_s=1)
