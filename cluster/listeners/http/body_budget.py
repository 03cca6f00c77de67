"""Limits the memory for the bodies of all HTTP requests together."""

LIMIT_BYTES = 64 << 20
FREE_BYTES = 16 << 10
"""This part of each body is not counted, so that long bodies do not block many short ones."""


class BodyBudget:
    """Counts the received bytes, not the announced ones."""

    def __init__(self, limit_bytes: int = LIMIT_BYTES) -> None:
        self._limit_bytes = limit_bytes
        self._held_bytes = 0

    def resize_body(self, before_bytes: int, now_bytes: int) -> bool:
        """Change the size of one body. Returns False if the limit is exceeded; the change is then not counted."""
        more = max(0, now_bytes - FREE_BYTES) - max(0, before_bytes - FREE_BYTES)
        if more > 0 and self._held_bytes + more > self._limit_bytes:
            return False
        self._held_bytes += more
        return True
