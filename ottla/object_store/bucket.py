"""A bucket of S3, Google Cloud Storage or Azure Blob Storage, through obstore.

Credentials come from environment variables, or from the identity of the instance or pod. obstore does not read
~/.aws/credentials. Its errors quote URLs and responses, which can contain tokens and key ids, so they are never passed
on: only a status, an error code and known phrases are taken from them.
"""

import os
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from datetime import timedelta
from functools import cache
from typing import Any

from obstore.exceptions import GenericError
from obstore.store import from_url

from ottla.object_store.limits import PAGE_OBJECTS, checked_key
from ottla.object_store.store import (
    MissingObjectError,
    ObjectStore,
    ObjectStoreError,
    StoredObject,
    ThrottledError,
    TransientStoreError,
)

_CREDENTIALS = {
    "s3": "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY (~/.aws is not read)",
    "gs": "GOOGLE_SERVICE_ACCOUNT or GOOGLE_APPLICATION_CREDENTIALS",
    "az": "AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
}
_ENDPOINT = {"s3": "AWS_ENDPOINT_URL and AWS_REGION", "gs": "the network", "az": "AZURE_STORAGE_ENDPOINT"}
_STATUS = re.compile(r"status code: (\d{3})(?:.*?<Code>([A-Za-z]{1,60})</Code>)?", re.DOTALL)
_THROTTLED = re.compile(r"status code: (429|503.*<Code>(SlowDown|ServerBusy)</Code>)", re.DOTALL)
_NO_BUCKET = re.compile(r"<Code>(NoSuchBucket|ContainerNotFound)</Code>")
_IDENTITY_REQUEST = re.compile(r"/latest/(api/token|meta-data/)|/computeMetadata/|/oauth2/")
_NETWORK_FAILURE = re.compile(r"Connection re(fused|set)|dns error|InvalidCertificate|TimedOut|BareRedirect")


@cache
def _first_requesting_pid() -> int:
    """Return the process that has obstore's threads. In a fork of it, requests would never end."""
    return os.getpid()


class BucketStore(ObjectStore):
    """The objects below a prefix of a bucket. Raises ObjectStoreError if the environment's settings are invalid."""

    def __init__(self, url: str) -> None:
        self.url = url
        self._credentials, self._endpoint = _CREDENTIALS[url[:2]], _ENDPOINT[url[:2]]
        # A signature over the body takes more processor time than the rest of an upload. Objects have checksums.
        is_unsigned = url.startswith("s3:") and "AWS_UNSIGNED_PAYLOAD" not in os.environ
        options: dict[str, Any] = {"unsigned_payload": True} if is_unsigned else {}
        # All default endpoints use TLS, so `allow_http` affects only one that was given as http://.
        # `LimitedStore` has the timeouts. obstore's `read_timeout` would also end an upload that is still being sent.
        writing: Any = {"allow_http": True, "timeout": timedelta(days=7)}
        reading: Any = writing | {"read_timeout": timedelta(seconds=30)}
        # obstore would repeat a write whose outcome is unknown, and hide throttling. But only it can repeat a page.
        once: Any = {"max_retries": 0}
        patient: Any = {
            "max_retries": 10,
            "retry_timeout": timedelta(seconds=15),
            "backoff": {"init_backoff": timedelta(seconds=0.1), "max_backoff": timedelta(seconds=1), "base": 2},
        }
        try:
            self._writes = from_url(url, client_options=writing, retry_config=once, **options)
            self._reads = from_url(url, client_options=reading, retry_config=once, **options)
            self._listings = from_url(url, client_options=reading, retry_config=patient, **options)
        except Exception:  # noqa: BLE001 - obstore's errors have no common base
            raise ObjectStoreError(
                f"cannot open {url}: a setting in the environment is missing or invalid; check {self._credentials}"
            ) from None

    async def put(self, key: str, data: bytes) -> None:
        with self._request("write", key):
            # After a crash, the parts of a multipart upload would be invisible but still cost money.
            await self._writes.put_async(key, data, use_multipart=False)

    async def get(self, key: str, start: int, size: int) -> memoryview:
        with self._request("read", key):
            try:
                # HTTP has no empty ranges.
                return memoryview(await self._reads.get_range_async(key, start=start, length=max(size, 1)))[:size]
            except GenericError as error:
                if "status code: 416" not in str(error):
                    raise
                return memoryview(b"")
            except FileNotFoundError as error:
                if _NO_BUCKET.search(str(error)):
                    raise
        raise MissingObjectError(f"{self.url}/{key} does not exist")

    async def list_objects(self, folder: str) -> AsyncIterator[list[StoredObject]]:
        with self._request("list", folder):
            pages = self._listings.list(folder, chunk_size=PAGE_OBJECTS)
        while True:
            with self._request("list", folder):
                page = await anext(pages, None)
            if not page:
                return
            yield [
                StoredObject(entry["path"], entry["size"], int(entry["last_modified"].timestamp() * 1000))
                for entry in page
            ]

    async def delete(self, key: str) -> None:
        with self._request("delete", key):
            try:
                await self._writes.delete_async(key)
            except FileNotFoundError as error:
                if _NO_BUCKET.search(str(error)):
                    raise

    @contextmanager
    def _request(self, action: str, key: str) -> Iterator[None]:
        failure = f"cannot {action} {self.url}/{checked_key(key)}"
        if _first_requesting_pid() != os.getpid():
            raise ObjectStoreError(
                f"{failure}: this process was forked after a bucket had been used; start processes with 'spawn'"
            )
        try:
            yield
        except Exception as error:  # noqa: BLE001 - obstore's errors have no common base
            raise _error_type(error)(f"{failure}: {self._cause_and_remedy(error)}") from None

    def _cause_and_remedy(self, error: Exception) -> str:
        text = str(error)
        if _NO_BUCKET.search(text):
            return "the bucket does not exist; create it, or correct the URL"
        if _IDENTITY_REQUEST.search(text):
            return f"found no credentials; set {self._credentials}, or give the instance or pod an identity"
        if status := _STATUS.search(text):
            cause = f"the store answered {' '.join(filter(None, status.groups()))}"
            if _THROTTLED.search(text):
                return f"{cause}; raise the store's limit for requests"
            if status[1] in ("401", "403"):
                return f"{cause}; check the rights to the bucket, and {self._credentials}"
        else:
            phrase = _NETWORK_FAILURE.search(text)
            cause = f"the request failed ({phrase[0] if phrase else type(error).__name__})"
        return f"{cause}; check the store, and {self._endpoint}"


def _error_type(error: Exception) -> type[ObjectStoreError]:
    text = str(error)
    if _THROTTLED.search(text):
        return ThrottledError
    status = _STATUS.search(text)
    is_transient = isinstance(error, GenericError) if status is None else status[1] == "408" or status[1] >= "500"
    return TransientStoreError if is_transient else ObjectStoreError
