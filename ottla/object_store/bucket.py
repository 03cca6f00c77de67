"""A bucket of S3, Google Cloud Storage or Azure Blob Storage, through obstore.

Credentials come from environment variables, or from the identity of the instance or pod. obstore does not read
~/.aws/credentials. Its errors quote URLs and responses, which can contain tokens and key ids, so they are never passed
on: only a status, an error code and known phrases are taken from them.
"""

import asyncio
import os
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import timedelta
from functools import cache
from typing import Any

from obstore.exceptions import GenericError
from obstore.store import from_url

from ottla.object_store.limits import PAGE_OBJECTS, TIMEOUT_MAX_S, checked_key, request_timeout_s
from ottla.object_store.store import MissingObjectError, ObjectStore, ObjectStoreError, StoredObject

_CREDENTIALS = {
    "s3": "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY (~/.aws is not read)",
    "gs": "GOOGLE_SERVICE_ACCOUNT or GOOGLE_APPLICATION_CREDENTIALS",
    "az": "AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
}
_ENDPOINT = {"s3": "AWS_ENDPOINT_URL and AWS_REGION", "gs": "the network", "az": "AZURE_STORAGE_ENDPOINT"}
_STATUS = re.compile(r"status code: (\d{3})(?:.*?<Code>([A-Za-z]{1,60})</Code>)?", re.DOTALL)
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
        try:
            # All default endpoints use TLS, so `allow_http` affects only one that was given as http://.
            self._bucket = from_url(
                url,
                client_options={"allow_http": True, "timeout": timedelta(seconds=TIMEOUT_MAX_S)},
                retry_config={"max_retries": 2, "retry_timeout": timedelta(seconds=15)},
                **options,
            )
        except Exception:  # noqa: BLE001 - obstore's errors have no common base
            raise ObjectStoreError(
                f"cannot open {url}: a setting in the environment is missing or invalid; check {self._credentials}"
            ) from None

    async def put(self, key: str, data: bytes) -> None:
        async with self._request("write", key, len(data)):
            # After a crash, the parts of a multipart upload would be invisible but still cost money.
            await self._bucket.put_async(key, data, use_multipart=False)

    async def get(self, key: str, start: int, size: int) -> memoryview:
        async with self._request("read", key, size):
            try:
                # HTTP has no empty ranges.
                return memoryview(await self._bucket.get_range_async(key, start=start, length=max(size, 1)))[:size]
            except GenericError as error:
                if "status code: 416" not in str(error):
                    raise
                return memoryview(b"")
            except FileNotFoundError as error:
                if _NO_BUCKET.search(str(error)):
                    raise
        raise MissingObjectError(f"{self.url}/{key} does not exist")

    async def list_objects(self, folder: str) -> AsyncIterator[list[StoredObject]]:
        async with self._request("list", folder):
            pages = self._bucket.list(folder, chunk_size=PAGE_OBJECTS)
        while True:
            async with self._request("list", folder):
                page = await anext(pages, None)
            if not page:
                return
            yield [
                StoredObject(entry["path"], entry["size"], int(entry["last_modified"].timestamp() * 1000))
                for entry in page
            ]

    async def delete(self, key: str) -> None:
        async with self._request("delete", key):
            try:
                await self._bucket.delete_async(key)
            except FileNotFoundError as error:
                if _NO_BUCKET.search(str(error)):
                    raise

    @asynccontextmanager
    async def _request(self, action: str, key: str, size: int = 0) -> AsyncIterator[None]:
        failure, timeout_s = f"cannot {action} {self.url}/{checked_key(key)}", request_timeout_s(size)
        if _first_requesting_pid() != os.getpid():
            raise ObjectStoreError(
                f"{failure}: this process was forked after a bucket had been used; start processes with 'spawn'"
            )
        try:
            async with asyncio.timeout(timeout_s):
                yield
        except TimeoutError:
            raise ObjectStoreError(f"{failure}: no response within {timeout_s:g} s; check the store") from None
        except Exception as error:  # noqa: BLE001 - obstore's errors have no common base
            raise ObjectStoreError(f"{failure}: {self._cause_and_remedy(error)}") from None

    def _cause_and_remedy(self, error: Exception) -> str:
        text = str(error)
        if _NO_BUCKET.search(text):
            return "the bucket does not exist; create it, or correct the URL"
        if _IDENTITY_REQUEST.search(text):
            return f"found no credentials; set {self._credentials}, or give the instance or pod an identity"
        if status := _STATUS.search(text):
            cause = f"the store answered {' '.join(filter(None, status.groups()))}"
            if status[1] in ("401", "403"):
                return f"{cause}; check the rights to the bucket, and {self._credentials}"
        else:
            phrase = _NETWORK_FAILURE.search(text)
            cause = f"the request failed ({phrase[0] if phrase else type(error).__name__})"
        return f"{cause}; check the store, and {self._endpoint}"
