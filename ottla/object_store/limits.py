"""What all stores require of a request. Pure."""

from ottla.object_store.store import ObjectStoreError

PAGE_OBJECTS = 1000
TIMEOUT_MIN_S = 30.0
TIMEOUT_MAX_S = 600.0
_BYTES_PER_S_MIN = 1 << 20


def request_timeout_s(size: int) -> float:
    """Return how long a request that transfers at most `size` bytes may take, with its retries."""
    return min(TIMEOUT_MIN_S + size // _BYTES_PER_S_MIN, TIMEOUT_MAX_S)


def checked_key(key: str) -> str:
    """Return a key that stays below the store's URL. Raises ObjectStoreError, because keys are read from objects."""
    if not key.isprintable() or {"", ".", ".."} & set(key.split("/")):
        raise ObjectStoreError(f"{key!r} is not a key: its parts must be printable, and neither empty nor '.' or '..'")
    return key
