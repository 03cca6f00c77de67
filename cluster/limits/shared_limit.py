"""Limits a resource that all clients share, so that one principal cannot lock out the others. Pure.

Any principal may fill the limit, because a proxy or a large service may be the only user of a node. On top of the limit
there is a small reserve. A principal gets more from the reserve only while it holds less than what is free there. So
one that has filled the limit gets none of it, and no other takes all of it in small steps.

For example, with a limit of 800 streams, the reserve has 100. If Eve holds 800, Anna can open 50, and Ben then 25.
"""

RESERVE_DIVISOR = 8
"""The reserve is an eighth of the limit."""


class SharedLimit:
    """Counts what each principal holds, in any unit, such as bytes or calls."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.total = 0
        """What all principals hold, including the used part of the reserve."""
        self._held: dict[str, int] = {}
        self._held_in_reserve: dict[str, int] = {}
        self._reserve_used = 0

    def has_room(self, principal: str, size: int = 1) -> bool:
        """Return whether a principal may take `size` more."""
        return self.total - self._reserve_used + size <= self.limit or self._fits_reserve(principal, size)

    def add(self, principal: str, size: int = 1) -> None:
        """Count `size` more for a principal, even if there is no room.

        Some sizes are only known when the memory is already taken. Such an excess never uses up the reserve.
        """
        if not size:
            return
        if self.total - self._reserve_used + size > self.limit and self._fits_reserve(principal, size):
            self._held_in_reserve[principal] = self._held_in_reserve.get(principal, 0) + size
            self._reserve_used += size
        self._held[principal] = self._held.get(principal, 0) + size
        self.total += size

    def release(self, principal: str, size: int = 1) -> None:
        """Count `size` less for a principal. Its part of the reserve is released first."""
        left = self._held.pop(principal, 0) - size
        assert min(size, left) >= 0, (principal, size)
        if left:
            self._held[principal] = left
        self.total -= size
        if in_reserve := self._held_in_reserve.pop(principal, 0):
            self._reserve_used -= min(size, in_reserve)
            if in_reserve > size:
                self._held_in_reserve[principal] = in_reserve - size

    def _fits_reserve(self, principal: str, size: int) -> bool:
        return self._held.get(principal, 0) + size <= self.limit // RESERVE_DIVISOR - self._reserve_used
