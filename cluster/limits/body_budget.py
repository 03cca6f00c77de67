"""Limits the memory for the bodies of all HTTP requests together."""

from ottla.cluster.limits.shared_limit import SharedLimit
from ottla.cluster.settings.memory_shares import MAX_HTTP_BODIES_BYTES

FREE_BYTES = 16 << 10
"""This part of each body is not counted, so that long bodies do not block many short ones."""


class BodyBudget:
    """Counts the received bytes of each principal, not the announced ones."""

    def __init__(self, limit_bytes: int = MAX_HTTP_BODIES_BYTES) -> None:
        self._limit = SharedLimit(limit_bytes)

    def resize_body(self, principal: str, before_bytes: int, now_bytes: int) -> bool:
        """Change the size of one body. Returns False if there is no room; the change is then not counted."""
        more = max(0, now_bytes - FREE_BYTES) - max(0, before_bytes - FREE_BYTES)
        if more <= 0:
            self._limit.release(principal, -more)
        elif self._limit.has_room(principal, more):
            self._limit.add(principal, more)
        else:
            return False
        return True
