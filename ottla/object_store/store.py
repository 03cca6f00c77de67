"""The interface of an object store, and its errors."""

from collections.abc import AsyncIterator
from typing import NamedTuple, Protocol

from ottla.errors import ErrorCode, OttlaError


class ObjectStoreError(OttlaError):
    """A request to an object store failed. A write may have taken effect, or may still do so."""

    code = ErrorCode.KAFKA_STORAGE_ERROR
    retriable = True
    retry_after_ms = 500


class ThrottledError(ObjectStoreError):
    """The store has refused a request because of its load. The request had no effect."""


class TransientStoreError(ObjectStoreError):
    """A request failed in a way that another one may not: by a server error, a broken connection or a slow link."""


class MissingObjectError(ObjectStoreError):
    """The store has no object with this key."""


class DamagedObjectError(ObjectStoreError):
    """An object is truncated, or differs from its checksum."""


class StoredObject(NamedTuple):
    """An entry of a listing."""

    key: str
    size: int
    modified_ms: int
    """When the object was written, by the store's clock."""


class ObjectStore(Protocol):
    """The objects below one URL. Keys are relative to it, with `/` between their parts.

    Every method raises ObjectStoreError, whose message has no credentials. Only `LimitedStore` bounds their time.
    """

    url: str

    async def put(self, key: str, data: bytes) -> None:
        """Store an object durably. Readers see all of it or nothing."""

    async def get(self, key: str, start: int, size: int) -> memoryview:
        """Return `size` bytes from `start`, or fewer if the object ends before. Raises MissingObjectError."""

    def list_objects(self, folder: str) -> AsyncIterator[list[StoredObject]]:
        """Return the objects whose keys begin with `folder/`, in pages and in any order."""

    async def delete(self, key: str) -> None:
        """Delete an object, if it exists."""
