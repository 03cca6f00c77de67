"""A rule that a handler has left refuses similar calls before they have a handler."""

from contextlib import asynccontextmanager

import pytest
from grpc import StatusCode

from ottla.cluster.grpc_transport.headers import OK, Status, StatusError
from ottla.cluster.grpc_transport.screen import OPEN_STREAMS_MAX
from tests.support.grpc_wires import message, until, wired_server

pytestmark = pytest.mark.virtual_time
BY_HANDLER, BY_RULE = (Status(StatusCode.UNAVAILABLE, who) for who in ("handler", "rule"))
ANNA = (("authorization", "anna"),)


@asynccontextmanager
async def screened_client():
    """Yield a server and a client whose calls of /Busy are refused by a rule, unless they have ten seconds."""

    async def refuse(call):
        call.screen_similar_calls(lambda timeout_s: BY_RULE if (timeout_s or 0) < 10 else None)
        raise StatusError(BY_HANDLER)

    async with wired_server({"/Busy": refuse}) as wired:
        client = wired.connect()
        client.call("/Busy", metadata=ANNA)
        await until(lambda: client.statuses() == [BY_HANDLER])
        client.answers.clear()
        yield wired, client


@pytest.mark.parametrize(
    ("path", "metadata", "status"),
    [
        ("/Busy", ANNA, BY_RULE),
        ("/Busy", (*ANNA, ("grpc-timeout", "9S")), BY_RULE),
        ("/Busy", (*ANNA, ("grpc-timeout", "10S")), BY_HANDLER),
        ("/Busy", (("authorization", "ben"),), BY_HANDLER),
        ("/Echo", ANNA, OK),
    ],
)
async def test_a_rule_applies_only_to_its_method_and_login(path, metadata, status):
    async with screened_client() as (_, client):
        client.call(path, message(b"request"), metadata)
        await until(lambda: all(client.statuses()))
        assert client.statuses() == [status]


async def test_a_rule_applies_only_to_its_connection():
    async with screened_client() as (wired, _):
        other = wired.connect()
        other.call("/Busy", metadata=ANNA)
        await until(lambda: all(other.statuses()))
        assert other.statuses() == [BY_HANDLER]


async def test_a_refused_call_may_have_trailers_or_be_reset_in_the_same_read():
    async with screened_client() as (wired, client):
        with_trailers, reset = (client.call("/Busy", b"", ANNA, is_last=False, flush=False) for _ in range(2))
        client.h2.send_trailers(with_trailers, [(b"name", b"value")])
        opened = client.h2.data_to_send()
        client.h2.reset_stream(reset)
        client.wire.write(opened + client.h2.data_to_send())
        assert await client.is_served()
        assert client.answers[with_trailers].status == BY_RULE
        assert not any(connection.screen.refused for connection in wired.server.connections)


async def test_refused_streams_that_stay_open_count_in_the_memory_beyond_a_bound():
    async with screened_client() as (wired, client):
        for _ in range(OPEN_STREAMS_MAX + 3):
            client.call("/Busy", b"", ANNA, is_last=False)
        await until(lambda: all(client.statuses()))
        assert client.statuses() == OPEN_STREAMS_MAX * [BY_RULE] + 3 * [BY_HANDLER]
        assert wired.memory.held_bytes > 0
