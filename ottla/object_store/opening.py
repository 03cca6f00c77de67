"""Chooses the implementation for a URL."""

from ottla.object_store.folder import FolderStore
from ottla.object_store.store import ObjectStore, ObjectStoreError


def open_store(url: str) -> ObjectStore:
    """Return the store of a normalized URL, without sending a request. Raises ObjectStoreError."""
    if url.startswith("file://"):
        return FolderStore(url)
    try:
        from ottla.object_store.bucket import BucketStore
    except ImportError as error:
        raise ObjectStoreError(f"{url} needs obstore: pip install 'ottla[object-storage]' ({error})") from None
    return BucketStore(url)
