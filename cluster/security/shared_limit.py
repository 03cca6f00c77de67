"""Limits a resource that all clients share, so that one principal cannot lock out the others. Pure.

Any principal may fill the limit, because a proxy or a large service may be the only user of a node. On top of the limit
there is a small reserve. A principal gets more from the reserve only while it holds less than what is free there. So
one that has filled the limit gets none of it, and no other takes all of it in small steps.

For example, with a limit of 800 streams, the reserve has 100. If Eve holds 800, Anna can open 50, and Ben then 25.
"""

from collections import Counter

RESERVE_DIVISOR = 8
"""The reserve is an eighth of the limit."""


class SharedLimit:
    """Counts what each principal holds, in any unit, such as bytes or calls."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.total = 0
        """What all principals hold, including the used part of the reserve."""
        self._held = Counter[str]()
        self._held_in_reserve = Counter[str]()
        self._reserve_used = 0

    def has_room(self, principal: str, size: int = 1) -> bool:
        """Return whether a principal may take `size` more."""
        return self._fits_limit(size) or self._fits_reserve(principal, size)

    def add(self, principal: str, size: int = 1) -> None:
        """Count `size` more for a principal, even if there is no room.

        Some sizes are only known when the memory is already taken. Such an excess never uses up the reserve.
        """
        if not size:
            return
        if not self._fits_limit(size) and self._fits_reserve(principal, size):
            self._held_in_reserve[principal] += size
            self._reserve_used += size
        self._held[principal] += size
        self.total += size

    def release(self, principal: str, size: int = 1) -> None:
        """Count `size` less for a principal. Its part of the reserve is released first."""
        assert 0 <= size <= self._held[principal], (principal, size)
        from_reserve = min(size, self._held_in_reserve[principal])
        _subtract(self._held_in_reserve, principal, from_reserve)
        self._reserve_used -= from_reserve
        _subtract(self._held, principal, size)
        self.total -= size

    def _fits_limit(self, size: int) -> bool:
        return self.total - self._reserve_used + size <= self.limit

    def _fits_reserve(self, principal: str, size: int) -> bool:
        return self._held[principal] + size <= self.limit // RESERVE_DIVISOR - self._reserve_used


def _subtract(sizes: Counter[str], principal: str, size: int) -> None:
    if size:
        sizes[principal] -= size
        if not sizes[principal]:
            del sizes[principal]
