"""What a bucket's error says about the request decides whether it may be repeated."""

import asyncio
import os
import re
from contextlib import asynccontextmanager

import pytest

from ottla.object_store.opening import open_store
from ottla.object_store.store import MissingObjectError, ObjectStoreError, ThrottledError, TransientStoreError


def error(status, code):
    return status, f"<Error><Code>{code}</Code></Error>"


@pytest.fixture
def serving(monkeypatch):
    @asynccontextmanager
    async def serve(answer):
        """Yield the heads of all requests to a local store. `answer` returns the status and the body for a head."""
        heads = []

        async def respond(reader, writer):
            heads.append(head := (await reader.readuntil(b"\r\n\r\n")).decode())
            await reader.readexactly(int(re.findall(r"content-length: (\d+)|$", head)[0] or 0))
            status, body = answer(head)
            fields = f'Content-Length: {len(body)}\r\nETag: "1"\r\nConnection: close'
            writer.write(f"HTTP/1.1 {status} X\r\n{fields}\r\n\r\n{body}".encode())
            writer.close()

        async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
            url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            for name, value in (("ENDPOINT_URL", url), ("ACCESS_KEY_ID", "a"), ("SECRET_ACCESS_KEY", "b")):
                monkeypatch.setenv(f"AWS_{name}", value)
            for name, value in (("ENDPOINT", url), ("ACCOUNT_NAME", "a"), ("ACCOUNT_KEY", "Yg==")):
                monkeypatch.setenv(f"AZURE_STORAGE_{name}", value)
            monkeypatch.setenv("NO_PROXY", "127.0.0.1")
            yield heads

    return serve


@pytest.mark.parametrize(
    ("status", "code", "expected", "hint"),
    [
        (503, "SlowDown", ThrottledError, "limit for requests"),
        (503, "ServerBusy", ThrottledError, "limit for requests"),
        (429, "", ThrottledError, "limit for requests"),
        (503, "ServiceUnavailable", TransientStoreError, "check the store"),
        (500, "InternalError", TransientStoreError, "check the store"),
        (400, "RequestTimeout", TransientStoreError, "check the store"),
        (503, "SlowDownWrite", TransientStoreError, "check the store"),
        (429, "SlowDownWrite", TransientStoreError, "check the store"),
        (404, "", TransientStoreError, "check the store"),
        (403, "AccessDenied", ObjectStoreError, "check the rights"),
        (400, "ExpiredToken", ObjectStoreError, "credentials have expired"),
        (403, "InvalidObjectState", ObjectStoreError, "is archived"),
        (403, "RequestTimeTooSkewed", ObjectStoreError, "clock"),
    ],
)
async def test_a_write_or_a_deletion_is_sent_once(status, code, expected, hint, serving):
    async with serving(lambda _: error(status, code)) as heads:
        store = open_store("s3://bucket")
        for request in (store.put("key", b"data"), store.delete("key")):
            with pytest.raises(ObjectStoreError, match=f"answered {status}.*{hint}") as raised:
                await request
            assert raised.type is expected
    assert [head.split()[:2] for head in heads] == [["PUT", "/bucket/key"], ["DELETE", "/bucket/key"]]


@pytest.mark.parametrize(
    ("url", "answer", "expected"),
    [
        ("s3://bucket", error(404, "NoSuchKey"), MissingObjectError),
        ("az://container", error(404, "BlobNotFound"), MissingObjectError),
        ("s3://bucket", error(404, "NoSuchBucket"), ObjectStoreError),
        ("s3://bucket", (404, "404 page not found"), TransientStoreError),
        ("az://container", (404, ""), TransientStoreError),
    ],
)
async def test_only_the_store_can_say_that_an_object_is_missing(url, answer, expected, serving):
    async with serving(lambda _: answer):
        with pytest.raises(ObjectStoreError) as raised:
            await open_store(url).get("key", 0, 1)
    assert raised.type is expected


async def test_deleting_a_missing_object_succeeds(serving):
    async with serving(lambda _: error(404, "NoSuchKey")) as heads:
        await open_store("s3://bucket").delete("key")
    assert len(heads) == 1


def checksum_of(head):
    return re.findall(r"\nx-amz-checksum-(\w+):|$", head)[0]


@pytest.mark.parametrize(
    ("accepted", "refusal", "sent"),
    [
        ({"crc64nvme", "sha256"}, error(400, "InvalidRequest"), ["crc64nvme", "crc64nvme"]),
        ({"sha256"}, error(400, "InvalidRequest"), ["crc64nvme", "sha256", "sha256"]),
        ({""}, error(501, "NotImplemented"), ["crc64nvme", "sha256", "", ""]),
    ],
)
async def test_writes_have_the_first_checksum_that_the_store_accepts(accepted, refusal, sent, serving):
    async with serving(lambda head: (200, "") if checksum_of(head) in accepted else refusal) as heads:
        store = open_store("s3://bucket")
        await store.put("first", b"data")
        await store.put("second", b"data")
    assert list(map(checksum_of, heads)) == sent


async def test_a_write_that_fails_with_every_checksum_changes_no_later_write(serving):
    async with serving(lambda head: error(400, "EntityTooLarge") if "/large" in head else (200, "")) as heads:
        store = open_store("s3://bucket")
        with pytest.raises(ObjectStoreError, match="400 EntityTooLarge"):
            await store.put("large", b"data")
        await store.put("small", b"data")
    assert checksum_of(heads[-1]) == "crc64nvme"


async def test_options_from_the_environment_apply_beside_ours(serving, monkeypatch):
    async with serving(lambda _: (200, "")) as heads:
        monkeypatch.setenv("AWS_PROXY_URL", url := os.environ["AWS_ENDPOINT_URL"])
        monkeypatch.setenv("AWS_CHECKSUM_ALGORITHM", "SHA256")
        await open_store("s3://bucket").put("key", b"data")
    # Only a request to a proxy has the whole URL.
    assert [(head.split()[1], checksum_of(head)) for head in heads] == [(f"{url}/bucket/key", "sha256")]
