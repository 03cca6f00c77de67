"""A bucket of SeaweedFS as an object store."""

import asyncio
import os
import traceback
from random import Random
from typing import Any

import pytest

from benchmarks.seaweedfs import SeaweedFs
from ottla.object_store import bucket, capacity, limited_store
from ottla.object_store.limited_store import LimitedStore
from ottla.object_store.opening import open_store
from ottla.object_store.store import MissingObjectError, ObjectStoreError
from tests.ottla.object_store.contract import CHECKS, sizes

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("seaweedfs")]


def failures(url: str, cause: str) -> str:
    """Check that all kinds of requests fail, but not as for a missing object; return the tracebacks."""
    store, lines = LimitedStore(open_store(url), Random(1)), []
    for request in (store.get("a", 0, 1), sizes(store, "a"), store.delete("a"), store.put("a", b"1")):
        with pytest.raises(ObjectStoreError, match=f"cannot .* {url}/a: .*({cause})") as raised:
            asyncio.run(request)
        assert raised.type is not MissingObjectError
        lines += traceback.format_exception(raised.value)
    return "".join(lines)


@pytest.mark.parametrize("check", CHECKS)
def test_contract(check: Any, bucket_url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bucket, "PAGE_OBJECTS", 1)
    asyncio.run(check(open_store(bucket_url)))


def test_a_missing_bucket(bucket_url: str) -> None:
    # SeaweedFS takes a write for an attempt to create the bucket.
    failures("s3://missing", "the bucket does not exist|403 AccessDenied")


def test_errors_have_no_credentials(bucket_url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "hunter2")
    assert "hunter2" not in failures(bucket_url, "403 InvalidAccessKeyId; check the rights")
    monkeypatch.setenv("AZURE_STORAGE_ACCOUNT_NAME", "shop")
    monkeypatch.setenv("AZURE_STORAGE_SAS_KEY", "sig=hunter2")
    monkeypatch.setenv("AZURE_STORAGE_ENDPOINT", "http://127.0.0.1:1")
    assert "hunter2" not in failures("az://values", "Connection refused")


def test_no_credentials(bucket_url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    with pytest.raises(ObjectStoreError, match=r"cannot open .* AWS_ACCESS_KEY_ID"):
        open_store(bucket_url)
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    monkeypatch.setenv("AWS_METADATA_ENDPOINT", "http://127.0.0.1:1")
    failures(bucket_url, "found no credentials")


def test_outages(bucket_url: str, seaweedfs: SeaweedFs, monkeypatch: pytest.MonkeyPatch) -> None:
    store = open_store(bucket_url)
    asyncio.run(store.put("kept", b"1"))
    with seaweedfs.paused(), monkeypatch.context() as patches:
        patches.setattr(capacity, "TIMEOUT_MIN_S", 0.1)
        patches.setattr(limited_store, "SILENCE_S", 0.1)
        failures(bucket_url, "no response within")
    seaweedfs.stop()
    failures(bucket_url, "Connection refused")
    seaweedfs.start()
    assert asyncio.run(store.get("kept", 0, 1)).tobytes() == b"1"


def test_a_fork_is_refused(bucket_url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    asyncio.run(open_store(bucket_url).put("a", b"1"))
    monkeypatch.setattr(os, "getpid", os.getppid)
    failures(bucket_url, "was forked")
