"""Uploads and downloads large values. Only a client with `claim.check.url` imports the object stores."""

import os
from collections.abc import Sequence
from hashlib import sha256
from io import BytesIO
from random import Random
from typing import TYPE_CHECKING

import msgspec

from ottla.client.claim_checks.claim_check import (
    HEADER,
    VERSION,
    ClaimCheck,
    ValueAndHeaders,
    accepted_claim_check,
    has_claim_check,
)
from ottla.client.errors import ClaimCheckError, NoValueStoreError, RecordTooLargeError
from ottla.client.records import ConsumerRecord
from ottla.client.security.client_config import ClientConfig
from ottla.client.security.client_settings import ClaimCheckSettings, ClientConfigError
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.common.formats import UnknownFormatError
from ottla.errors import OttlaError
from ottla.records.record import Header

if TYPE_CHECKING:
    from ottla.object_store.limited_store import LimitedStore

COPY_STEP_BYTES = 1 << 20


class ValueStore:
    """The object store of a client's configuration. Without one, it refuses every claim check."""

    def __init__(self, config: ClientConfig | None) -> None:
        """Raises ClientConfigError."""
        self.url, self.max_bytes = ClaimCheckSettings() if config is None else config.claim_check
        self._objects = _open(self.url) if self.url else None

    async def upload(self, topic: str, value: bytes, headers: Sequence[Header]) -> tuple[bytes, list[Header]]:
        """Store a value; return the value and headers of its record. Raises ClaimCheckError, RecordTooLargeError."""
        from ottla.object_store.limited_store import repeated

        objects = self._objects
        assert objects is not None, "the caller checks the URL"
        if len(value) > self.max_bytes:
            raise RecordTooLargeError(
                f"a value of {len(value)} bytes for {topic} is larger than claim.check.max.bytes, {self.max_bytes}: "
                "raise it for the topic's readers, and then for its producers"
            )
        data, checksum = await run_in_cpu_thread(_bytes_and_checksum, value)

        async def put() -> ClaimCheck:
            check = ClaimCheck(f"{topic}/{os.urandom(16).hex()}", len(data), checksum)
            await objects.put(check.key, data)
            return check

        try:
            check = await repeated(put)
        except OttlaError as error:
            raise ClaimCheckError(f"the record was not sent: {error}", retriable=True) from error
        return msgspec.json.encode(check), [*headers, VERSION]

    def accept(self, topic: str, record: ValueAndHeaders) -> ClaimCheck:
        """Return the claim check of a record for which `has_claim_check` is true. Raises ClaimCheckError."""
        if self._objects is None:
            raise NoValueStoreError(
                "the value is in an object store: set claim.check.url in the client's configuration"
            )
        try:
            return accepted_claim_check(topic, record, self.max_bytes)
        except (ValueError, msgspec.DecodeError, UnknownFormatError) as error:
            raise ClaimCheckError(f"the claim check is refused: {error}") from None

    async def resolved(self, record: ConsumerRecord) -> ConsumerRecord:
        """Return a record as its producer has sent it. Raises ClaimCheckError."""
        if not has_claim_check(record):
            return record
        value, headers = await self.download(record.topic, record)
        return record._replace(value=value, headers=headers)

    async def download(
        self, topic: str, record: ValueAndHeaders, *, needs_folder: bool = True
    ) -> tuple[bytes, tuple[Header, ...]]:
        """Return the value and headers that the producer has sent. Raises ClaimCheckError.

        Args:
            needs_folder: Whether a store without its folder counts as unreachable, so that the error is retriable. A
                handler waits for a volume that is not mounted, instead of making dead letters. A consumer must not
                wait, because that would stall all its partitions.
        """
        from ottla.object_store.store import MissingObjectError, ObjectStoreError

        check = self.accept(topic, record)
        assert self._objects is not None, "checked by `accept`"
        try:
            stored = await (_get(self._objects, check) if needs_folder else self._objects.get(check.key, 0, check.size))
        except MissingObjectError as error:
            raise ClaimCheckError(f"{error}: it has expired, or its producer has another claim.check.url") from error
        except ObjectStoreError as error:
            raise ClaimCheckError(str(error), retriable=True) from error
        value, checksum = await run_in_cpu_thread(_bytes_and_checksum, stored)
        if (len(value), checksum) != (check.size, check.sha256):
            raise ClaimCheckError(f"{self.url}/{check.key} differs from the size or checksum in its record: restore it")
        return value, tuple(header for header in record.headers if header[0] != HEADER)


async def _get(objects: LimitedStore, check: ClaimCheck) -> memoryview:
    """Return a stored value. Raises MissingObjectError only if the store is there, and ObjectStoreError."""
    from ottla.object_store.folder import FolderStore
    from ottla.object_store.store import MissingObjectError

    try:
        return await objects.get(check.key, 0, check.size)
    except MissingObjectError:
        if isinstance(folder := objects.unlimited, FolderStore):
            await objects.small_request(f"read {objects.url}", lambda: folder.check_folder(check.key))
        raise


def _open(url: str) -> LimitedStore:
    from ottla.object_store.limited_store import LimitedStore
    from ottla.object_store.opening import open_store

    try:
        return LimitedStore(open_store(url), Random())
    except OttlaError as error:
        raise ClientConfigError(f"claim.check.url: {error}") from None


def _bytes_and_checksum(value: bytes | memoryview) -> tuple[bytes, str]:
    if not isinstance(value, bytes):
        # A copy in one step would hold the interpreter's lock, and so block the event loop.
        copy = BytesIO()
        for start in range(0, len(value), COPY_STEP_BYTES):
            copy.write(value[start : start + COPY_STEP_BYTES])
        value = copy.getvalue()
    return value, sha256(value).hexdigest()
