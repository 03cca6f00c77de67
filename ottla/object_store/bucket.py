"""A bucket of S3, Google Cloud Storage or Azure Blob Storage, through obstore.

Credentials come from environment variables, or from the identity of the instance or pod. obstore does not read
~/.aws/credentials. Its errors quote URLs and responses, which can contain tokens and key ids, so they are never passed
on: only a status, an error code and known phrases are taken from them.
"""

import os
import re
from collections.abc import AsyncIterator, Iterator, Mapping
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
_VARIABLES = {"s3": "AWS", "gs": "GOOGLE", "az": "AZURE"}
_CLIENT_OPTIONS = (
    "allow_http", "allow_invalid_certificates", "connect_timeout", "default_content_type", "http1_only",
    "disable_system_certificates", "http2_keep_alive_interval", "http2_keep_alive_timeout", "http2_max_frame_size",
    "http2_keep_alive_while_idle", "http2_only", "pool_idle_timeout", "pool_max_idle_per_host", "proxy_ca_certificate",
    "proxy_excludes", "proxy_url", "randomize_addresses", "read_timeout", "timeout", "user_agent",
)  # fmt: skip
"""If obstore is given any of these, it ignores all their variables, such as AWS_PROXY_URL."""
_ONCE = {"max_retries": 0}
_STATUS = re.compile(r"(?:status code:|\(code:) (\d{3})(?:.*?<Code>([A-Za-z]{1,60})</Code>)?", re.DOTALL)
"""The second form is that of Azure's deletions, which obstore always sends as a batch."""
_THROTTLED = re.compile(r"status code: (429|503.*<Code>(SlowDown|ServerBusy)</Code>)", re.DOTALL)
_TRANSIENT_CODES = frozenset({"RequestTimeout", "SlowDownRead", "SlowDownWrite"})
"""The last two are MinIO's answers when too few of its disks work. A write may have had an effect."""
_REMEDIES = {
    "ExpiredToken": "the temporary credentials have expired; renew them, or give the instance or pod an identity",
    "InvalidObjectState": "the object is archived; restore it, and keep lifecycle rules from archiving this prefix",
    "RequestTimeTooSkewed": "this machine's clock differs from the store's; correct it",
}
_CHECKSUMS: tuple[dict[str, str], ...] = ({"checksum_algorithm": "CRC64NVME"}, {"checksum_algorithm": "SHA256"}, {})
"""Buckets with Object Lock need a checksum, and some stores refuse those that they do not know. The first is cheap."""
_NO_OBJECT = re.compile(r"<Code>(NoSuchKey|BlobNotFound)</Code>|\(code: 404\)")
"""A 404 without these may come from a proxy whose store is restarting."""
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
        # `LimitedStore` has the timeouts. obstore's `read_timeout` would also end an upload that is still being sent.
        reading = {"read_timeout": "30s"}
        # obstore would repeat a write whose outcome is unknown, and hide throttling. But only it can repeat a page.
        patient = {
            "max_retries": 10,
            "retry_timeout": timedelta(seconds=15),
            "backoff": {"init_backoff": timedelta(seconds=0.1), "max_backoff": timedelta(seconds=1), "base": 2},
        }
        self._checksums = _CHECKSUMS if url.startswith("s3:") and "AWS_CHECKSUM_ALGORITHM" not in os.environ else ({},)
        """The kinds of writes that may suit this store. `_writes` makes the first."""
        self._writes = self._client(self._checksums[0])
        self._reads = self._client(reading)
        self._listings = self._client(reading, patient)

    def _client(self, options: Mapping[str, Any], retries: Any = _ONCE) -> Any:
        """Return a client with these options, unless the environment has others. Raises ObjectStoreError."""
        # All default endpoints use TLS, so `allow_http` affects only one that was given as http://.
        # The default limit for connecting is as long as a name lookup takes while the first name server is down.
        options = {"allow_http": True, "timeout": "7days", "connect_timeout": "15s", **options}
        if self.url.startswith("s3:"):
            # A signature over the body takes more processor time than the rest of an upload. Objects have checksums.
            # Some stores have no bulk deletion, and the others report its failures without a status.
            options |= {"unsigned_payload": True, "disable_bulk_delete": True}
        prefix = _VARIABLES[self.url[:2]]
        chosen: Any = {
            name: value
            for name in (*options, *_CLIENT_OPTIONS)
            if (value := os.environ.get(f"{prefix}_{name.upper()}", options.get(name))) is not None
        }
        client: Any = {name: chosen.pop(name) for name in _CLIENT_OPTIONS if name in chosen}
        try:
            return from_url(self.url, client_options=client, retry_config=retries, **chosen)
        except Exception:  # noqa: BLE001 - obstore's errors have no common base
            raise ObjectStoreError(
                f"cannot open {self.url}: a setting in the environment is missing or invalid; check {self._credentials}"
            ) from None

    async def put(self, key: str, data: bytes) -> None:
        with self._request("write", key):
            writes, checksums, refusals = self._writes, self._checksums, []
            for index, checksum in enumerate(checksums):
                writes = self._client(checksum) if index else writes
                try:
                    # After a crash, the parts of a multipart upload would be invisible but still cost money.
                    await writes.put_async(key, data, use_multipart=False)
                except Exception as error:
                    if not _may_refuse_checksum(error):
                        raise
                    refusals.append(error)
                else:
                    if index:
                        self._writes, self._checksums = writes, (*checksums[index:], *checksums[:index])
                    return
            raise refusals[0]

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
                if not _NO_OBJECT.search(str(error)):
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
                if not _NO_OBJECT.search(str(error)):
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
            if status[2] in _REMEDIES:
                return f"{cause}: {_REMEDIES[status[2]]}"
            if _error_type(error) is ThrottledError:
                return f"{cause}; raise the store's limit for requests"
            if status[1] in ("401", "403"):
                return f"{cause}; check the rights to the bucket, and {self._credentials}"
        else:
            phrase = _NETWORK_FAILURE.search(text)
            cause = f"the request failed ({phrase[0] if phrase else type(error).__name__})"
        return f"{cause}; check the store, and {self._endpoint}"


def _may_refuse_checksum(error: Exception) -> bool:
    """Return whether the store has refused a write for a reason that may be its checksum. Stores use many codes."""
    status = _STATUS.search(text := str(error))
    if status is None or _IDENTITY_REQUEST.search(text):
        return False
    return status[1] in ("400", "501") and status[2] not in (*_TRANSIENT_CODES, *_REMEDIES)


def _error_type(error: Exception) -> type[ObjectStoreError]:
    text = str(error)
    status = _STATUS.search(text)
    if status is None:
        return TransientStoreError if isinstance(error, GenericError) else ObjectStoreError
    if status[2] in _TRANSIENT_CODES:
        return TransientStoreError
    if _THROTTLED.search(text):
        return ThrottledError
    is_unexplained = status[1] == "404" and not (_NO_BUCKET.search(text) or _IDENTITY_REQUEST.search(text))
    return TransientStoreError if is_unexplained or status[1] == "408" or status[1] >= "500" else ObjectStoreError
