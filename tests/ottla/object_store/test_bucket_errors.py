"""What a bucket's error says about the request decides whether it may be repeated."""

import asyncio

import pytest

from ottla.object_store.opening import open_store
from ottla.object_store.store import ObjectStoreError, ThrottledError, TransientStoreError


@pytest.mark.parametrize(
    ("status", "code", "expected"),
    [
        (503, "SlowDown", ThrottledError),
        (503, "ServerBusy", ThrottledError),
        (429, "", ThrottledError),
        (503, "ServiceUnavailable", TransientStoreError),
        (500, "InternalError", TransientStoreError),
        (403, "AccessDenied", ObjectStoreError),
    ],
)
async def test_a_write_is_sent_once(
    status: int, code: str, expected: type[ObjectStoreError], monkeypatch: pytest.MonkeyPatch
) -> None:
    requests, body = [], f"<Error><Code>{code}</Code></Error>"

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requests.append(await reader.readuntil(b"\r\n\r\ndata"))
        writer.write(f"HTTP/1.1 {status} X\r\nContent-Length: {len(body)}\r\nConnection: close\r\n\r\n{body}".encode())
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        for name, value in (("ENDPOINT_URL", url), ("ACCESS_KEY_ID", "a"), ("SECRET_ACCESS_KEY", "b")):
            monkeypatch.setenv(f"AWS_{name}", value)
        monkeypatch.setenv("NO_PROXY", "127.0.0.1")
        with pytest.raises(ObjectStoreError, match=f"answered {status}") as raised:
            await open_store("s3://bucket").put("key", b"data")
    assert (raised.type, len(requests)) == (expected, 1)
