"""Server-sent events and downloads: how they end, and their limits."""

import asyncio
import zlib

import h11
import pytest

from ottla.cluster.console.site import api, live
from ottla.cluster.listeners.http import connection
from tests.cluster.console.served_site import served_site


async def test_a_stream_ends_with_end_or_failure() -> None:
    async with served_site() as (clients, _):
        for ending, last in (("", ("end", {})), ("fail", ("failure", {"error": "broken", "status": 400}))):
            stream = await clients.begin(f"/api/v1/events?text={ending}")
            assert [await stream.next_event(), await stream.next_event()] == [("", {"text": "one"}), last]
            assert isinstance(await stream.next_part(), h11.EndOfMessage)


async def test_a_compressed_stream_can_be_read_before_it_ends() -> None:
    async with served_site() as (clients, _):
        stream = await clients.begin("/api/v1/events?text=wait", {"Accept-Encoding": "gzip"})
        assert (b"content-encoding", b"gzip") in (await stream.next_part()).headers
        reader, text = zlib.decompressobj(31), b""
        while b'data: {"text":"one"}\n\n' not in text:
            text += reader.decompress((await stream.next_part()).data)


async def test_an_incomplete_download_does_not_look_complete() -> None:
    async with served_site() as (clients, _):
        whole = await clients.call("/api/v1/file")
        assert (whole.body, whole.headers["content-disposition"]) == (b"one", 'attachment; filename="a___b.txt"')
        assert (await clients.call("/api/v1/file?text=refuse")).status == 400
        with pytest.raises(h11.RemoteProtocolError):
            await clients.call("/api/v1/file?text=fail")
        old = await clients.connect()
        old.writer.write(b"GET /api/v1/file?text=fail HTTP/1.0\r\nHost: localhost\r\n\r\n")
        assert (await old.read_response()).status == 400


@pytest.mark.parametrize("path", ["/file", "/events"])
async def test_a_stream_ends_when_its_client_leaves_or_does_not_read(
    path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with served_site() as (clients, console):
        leaving = await clients.begin(f"/api/v1{path}?text=wait")
        await leaving.next_part()
        leaving.writer.close()
        await console.routes.has_ended.wait()
        console.routes.has_ended.clear()
        monkeypatch.setattr(connection, "WRITE_TIMEOUT_S", 0.05)
        await clients.begin(f"/api/v1{path}?text=flood")
        await console.routes.has_ended.wait()


async def test_streams_end_when_the_node_stops() -> None:
    async with served_site() as (clients, console):
        stream = await clients.begin("/api/v1/live")
        assert (await stream.next_event(skip_ticks=False))[0] == "tick"
        await console.calls.close()
        name, failure = await stream.next_event()
        assert (name, failure["status"]) == ("failure", 503)
        assert (await clients.call("/api/v1/text")).status == 503


async def test_a_client_gets_a_limited_number_of_streams() -> None:
    async with served_site() as (clients, _):
        for _ in range(api.STREAMS_PER_CLIENT_MAX):
            assert (await (await clients.begin("/api/v1/live")).next_part()).status_code == 200
        assert (await (await clients.begin("/api/v1/live")).next_part()).status_code == 429
        assert (await clients.call("/api/v1/text")).status == 200


def test_live_sends_only_changes_and_a_stuck_path_delays_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(live, "INTERVAL_S", 0.01)
    monkeypatch.setattr(live, "PAUSE_MIN_S", 0.01)

    async def run() -> None:
        async with served_site() as (clients, console):
            stream = await clients.begin("/api/v1/live?path=/stuck&path=/text&path=/none&path=/events%3Ftext=wait")
            first = [(await stream.next_event())[1] for _ in range(3)]
            statuses = {each["path"]: each["status"] for each in first}
            assert statuses == {"/text": 200, "/none": 404, "/events?text=wait": 400}
            for text in ("second", "third"):
                console.routes.text = text
                assert await stream.next_event() == ("", {"path": "/text", "status": 200, "body": {"text": text}})
            stream.writer.close()
            await console.routes.has_ended.wait()
            assert (await clients.call("/api/v1/live?" + "path=/text&" * (live.PATHS_MAX + 1))).status == 400

    asyncio.run(run())
