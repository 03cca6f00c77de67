"""What all stores require of a request. Pure."""

from ottla.object_store.store import ObjectStoreError

PAGE_OBJECTS = 1000


def checked_key(key: str) -> str:
    """Return a key that stays below the store's URL. Raises ObjectStoreError, because keys are read from objects."""
    if not key.isprintable() or {"", ".", ".."} & set(key.split("/")):
        raise ObjectStoreError(f"{key!r} is not a key: its parts must be printable, and neither empty nor '.' or '..'")
    return key
