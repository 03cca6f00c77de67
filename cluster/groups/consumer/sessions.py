"""Session and rebalance timeouts of the members of a KIP-848 group. Pure. Times are monotonic milliseconds."""

from collections.abc import Collection, Iterable


class Sessions:
    """Tracks when each member's session expires, and when its rebalance timeout does.

    The rebalance timeout covers the revocation of partitions and, for members with the classic protocol, the join and
    the sync. first_ms: no timeout expires earlier; it may be too early, which only costs an extra check.
    """

    __slots__ = ("_heard_until_ms", "_moving_until_ms", "first_ms")

    def __init__(self) -> None:
        self._heard_until_ms: dict[str, int] = {}
        self._moving_until_ms: dict[str, int] = {}
        self.first_ms: int | None = None

    def _due_at(self, at_ms: int) -> None:
        self.first_ms = at_ms if self.first_ms is None else min(self.first_ms, at_ms)

    def renew_session(self, member_id: str, until_ms: int) -> None:
        """Renew a member's session until `until_ms`."""
        self._heard_until_ms[member_id] = until_ms
        self._due_at(until_ms)

    def absent(self, member_id: str, until_ms: int) -> None:
        """Shorten a member's session to `until_ms`."""
        known_ms = self._heard_until_ms.get(member_id, until_ms)
        self._heard_until_ms[member_id] = min(until_ms, known_ms)
        self._due_at(until_ms)

    def must_move(self, member_id: str, until_ms: int) -> None:
        """Start a member's rebalance timeout."""
        self._moving_until_ms[member_id] = until_ms
        self._due_at(until_ms)

    def has_moved(self, member_id: str) -> None:
        """End a member's rebalance timeout."""
        self._moving_until_ms.pop(member_id, None)

    def moving(self, among: Iterable[str]) -> list[str]:
        """Return those of the given members that have a rebalance timeout."""
        return [each for each in among if each in self._moving_until_ms]

    def all_moving(self) -> list[str]:
        """Return all members that have a rebalance timeout."""
        return list(self._moving_until_ms)

    def late(self, members: Iterable[str], now_ms: int) -> list[str]:
        """Return the members with an expired timeout. A member that never sent anything counts as expired."""
        found = []
        for member_id in members:
            until_ms = self._heard_until_ms.get(member_id, now_ms)
            if min(until_ms, self._moving_until_ms.get(member_id, until_ms)) <= now_ms:
                found.append(member_id)
        return found

    def put_off(self, late: Iterable[str], moving: Iterable[str], until_ms: int) -> None:
        """Postpone expired timeouts. A heartbeat in between does not end the rebalance timeout."""
        self._heard_until_ms |= dict.fromkeys(late, until_ms)
        self._moving_until_ms |= dict.fromkeys(moving, until_ms)

    def look_at(self, members: Collection[str]) -> None:
        """Recompute when the next of these members may expire."""
        times = [
            at_ms
            for deadlines in (self._heard_until_ms, self._moving_until_ms)
            for member_id, at_ms in deadlines.items()
            if member_id in members
        ]
        self.first_ms = min(times, default=None)

    def forget_others(self, members: Collection[str]) -> None:
        """Drop the timeouts of all other members."""
        for deadlines in (self._heard_until_ms, self._moving_until_ms):
            for member_id in [each for each in deadlines if each not in members]:
                del deadlines[member_id]
