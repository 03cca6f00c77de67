"""Session and rebalance timeouts of the members of a KIP-848 group. Pure. Times are monotonic milliseconds."""

from collections.abc import Collection, Iterable


class Sessions:
    """Tracks when each member's session expires, and when its rebalance timeout does.

    The rebalance timeout covers the revocation of partitions and, for members with the classic protocol, the join and
    the sync.
    """

    __slots__ = ("_rebalance_deadlines_ms", "_session_deadlines_ms", "first_ms")

    def __init__(self) -> None:
        self._session_deadlines_ms: dict[str, int] = {}
        self._rebalance_deadlines_ms: dict[str, int] = {}
        self.first_ms: int | None = None
        """No timeout expires earlier. It may be too early, which only costs an extra check."""

    def _due_at(self, at_ms: int) -> None:
        self.first_ms = at_ms if self.first_ms is None else min(self.first_ms, at_ms)

    def renew_session(self, member_id: str, until_ms: int) -> None:
        """Renew a member's session until `until_ms`."""
        self._session_deadlines_ms[member_id] = until_ms
        self._due_at(until_ms)

    def shorten_session(self, member_id: str, until_ms: int) -> None:
        """Shorten a member's session to `until_ms`."""
        known_ms = self._session_deadlines_ms.get(member_id, until_ms)
        self._session_deadlines_ms[member_id] = min(until_ms, known_ms)
        self._due_at(until_ms)

    def start_rebalance_timeout(self, member_id: str, until_ms: int) -> None:
        """Start a member's rebalance timeout."""
        self._rebalance_deadlines_ms[member_id] = until_ms
        self._due_at(until_ms)

    def cancel_rebalance_timeout(self, member_id: str) -> None:
        """End a member's rebalance timeout."""
        self._rebalance_deadlines_ms.pop(member_id, None)

    def rebalancing(self, among: Iterable[str]) -> list[str]:
        """Return those of the given members that have a rebalance timeout."""
        return [member_id for member_id in among if member_id in self._rebalance_deadlines_ms]

    def all_rebalancing(self) -> list[str]:
        """Return all members that have a rebalance timeout."""
        return list(self._rebalance_deadlines_ms)

    def expired(self, members: Iterable[str], now_ms: int) -> list[str]:
        """Return the members with an expired timeout. A member that never sent anything counts as expired."""
        expired = []
        for member_id in members:
            until_ms = self._session_deadlines_ms.get(member_id, now_ms)
            if min(until_ms, self._rebalance_deadlines_ms.get(member_id, until_ms)) <= now_ms:
                expired.append(member_id)
        return expired

    def postpone(self, expired: Iterable[str], rebalancing: Iterable[str], until_ms: int) -> None:
        """Postpone expired timeouts. A heartbeat in between does not end the rebalance timeout."""
        self._session_deadlines_ms |= dict.fromkeys(expired, until_ms)
        self._rebalance_deadlines_ms |= dict.fromkeys(rebalancing, until_ms)

    def update_first_deadline(self, members: Collection[str]) -> None:
        """Recompute when the next of these members may expire."""
        times = [
            at_ms
            for deadlines in (self._session_deadlines_ms, self._rebalance_deadlines_ms)
            for member_id, at_ms in deadlines.items()
            if member_id in members
        ]
        self.first_ms = min(times, default=None)

    def forget_others(self, members: Collection[str]) -> None:
        """Drop the timeouts of all other members."""
        for deadlines in (self._session_deadlines_ms, self._rebalance_deadlines_ms):
            for member_id in [known_id for known_id in deadlines if known_id not in members]:
                del deadlines[member_id]
