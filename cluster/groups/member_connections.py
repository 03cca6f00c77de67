"""Tracks the connection and the heartbeat interval of each group member. Pure."""

from typing import NamedTuple

MEMBERS_MAX = 100
"""Maximum number of tracked members for each connection. The loss of the connection is not noticed for further ones."""
ID_BYTES_MAX = 1_000
INTERVALS_MIN = 3
"""The number of heartbeat intervals that must be known before the longest predicts the next heartbeat."""
RECONNECT_MS = 1_000
"""The time that a client gets to reconnect."""


class Disconnection(NamedTuple):
    """A member whose connection broke."""

    group_id: str
    member_id: str
    interval_ms: int | None
    """Its longest heartbeat interval, or None if that is unknown."""

    def max_wait_ms(self, session_timeout_ms: int) -> int:
        """Return how long to wait for the member: until its next heartbeat is overdue, counted from a new connection.

        If its interval is unknown, it is assumed that clients send at least three heartbeats per session timeout
        (Kafka's heartbeat.interval.ms).
        """
        if self.interval_ms is None:
            wait_ms = session_timeout_ms // 3 + RECONNECT_MS
        else:
            wait_ms = self.interval_ms + max(self.interval_ms, RECONNECT_MS)
        return min(wait_ms, session_timeout_ms)


class _ConnectedMember:
    __slots__ = ("connection", "heartbeat_ms", "intervals", "longest_ms")

    def __init__(self, connection: object) -> None:
        self.connection = connection
        self.intervals = 0
        self.heartbeat_ms: int | None = None
        self.longest_ms = 0


class MemberConnections:
    """Tracks members by connection. Times are monotonic milliseconds."""

    def __init__(self) -> None:
        self._members: dict[tuple[str, str], _ConnectedMember] = {}
        self._by_connection: dict[object, dict[tuple[str, str], None]] = {}

    def record_request(
        self, connection: object, group_id: str, member_id: str, heartbeat_ms: int | None = None
    ) -> None:
        """Record a request of a member, with its time if it was a heartbeat."""
        key = (group_id, member_id)
        member = self._members.get(key)
        if member is None or member.connection is not connection:
            if not member_id or len(group_id) + len(member_id) > ID_BYTES_MAX:
                return
            connection_members = self._by_connection.setdefault(connection, {})
            if len(connection_members) >= MEMBERS_MAX:
                return
            if member is not None:
                self._forget(key, member.connection)
                member.connection = connection
            else:
                member = self._members[key] = _ConnectedMember(connection)
            connection_members[key] = None
        if heartbeat_ms is not None and member.heartbeat_ms is not None:
            member.longest_ms = max(member.longest_ms, heartbeat_ms - member.heartbeat_ms)
            member.intervals += 1
        # A joining member sends no heartbeats meanwhile.
        member.heartbeat_ms = heartbeat_ms

    def left(self, group_id: str, member_id: str) -> None:
        """Forget a member that has left."""
        member = self._members.pop((group_id, member_id), None)
        if member is not None:
            self._forget((group_id, member_id), member.connection)

    def connection_lost(self, connection: object) -> list[Disconnection]:
        """Forget a broken connection. Returns the members that last used it."""
        absent = []
        for key in self._by_connection.pop(connection, ()):
            member = self._members.pop(key)
            known = member.intervals >= INTERVALS_MIN
            absent.append(Disconnection(*key, member.longest_ms if known else None))
        return absent

    def _forget(self, key: tuple[str, str], connection: object) -> None:
        connection_members = self._by_connection[connection]
        del connection_members[key]
        if not connection_members:
            del self._by_connection[connection]
