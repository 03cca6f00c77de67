"""Decides how fast a gRPC listener reads from the connections that have not logged in. Pure.

In HTTP/2 about 15 bytes begin a call, and the node must handle it before it knows the caller. The node does not parse
HTTP/2, so it limits the bytes. The budget belongs to the listener: neither reconnecting nor more addresses renew it.

The login itself is among those bytes, so valid clients must get through while a flood uses up the budget:

- A login returns the bytes of its connection. So valid clients do not use the budget up, however many they are.
- The first KiB of all connections has a token bucket of its own. It is enough for a health check or a password.
- Later bytes pass in turns that are enough for the longest token. With shorter turns, many clients could each send a
  part of their tokens, and none would log in.
- The next turn goes to whoever will then have used the least, counting both the connection and its address. Bytes
  that still waited when their connection closed count against its address, so reconnecting loses turns.
- Among equals, the oldest and the newest take turns. A valid client is the oldest if the flood keeps reconnecting, and
  the newest if it does not.

While connections wait, only `grant_turns` refills their bucket. A busy node calls it late, and so gives a flood less.
"""

from collections import Counter
from dataclasses import dataclass
from typing import Generic, TypeVar

FIRST_BYTES, TURN_BYTES = 1 << 10, 16 << 10
FIRST_BYTES_PER_S, LATER_BYTES_PER_S = 8 << 10, 4 << 10
"""Together about 800 of the smallest calls, which take a third of a core."""
BURST_BYTES = 32 << 10
"""The capacity of each bucket."""
TURN_INTERVAL_S = 0.02
USAGE_INTERVAL_S = 10.0
"""What the addresses have used is forgotten this often, which bounds their number."""

T = TypeVar("T")


@dataclass(slots=True)
class _Connection:
    address: str
    passed_bytes: int = 0
    waiting_bytes: int = 0

    @property
    def is_new(self) -> bool:
        return self.passed_bytes < FIRST_BYTES

    @property
    def turn_bytes(self) -> int:
        return min(self.waiting_bytes, FIRST_BYTES - self.passed_bytes if self.is_new else TURN_BYTES)


class _Bucket(Generic[T]):
    def __init__(self, bytes_per_s: int) -> None:
        self.bytes_per_s = bytes_per_s
        self.left_bytes = float(BURST_BYTES)
        self.waiting: dict[T, None] = {}
        self.turns = 0

    def refill(self, count: float) -> None:
        self.left_bytes = min(self.left_bytes + count, BURST_BYTES)


class ReadBudget(Generic[T]):
    """One listener's connections without a login. Call `grant_turns` every TURN_INTERVAL_S while `has_waiting`."""

    def __init__(self) -> None:
        self._connections: dict[T, _Connection] = {}
        self._first, self._later = _Bucket[T](FIRST_BYTES_PER_S), _Bucket[T](LATER_BYTES_PER_S)
        self._address_bytes = Counter[str]()
        self._now_s = 0.0

    @property
    def has_waiting(self) -> bool:
        """Whether any bytes wait for their turn."""
        return bool(self._first.waiting or self._later.waiting)

    def request_bytes(self, key: T, address: str, count: int, now_s: float) -> int:
        """Record that `count` more bytes of a connection have arrived. Returns how many may pass at once."""
        self._advance_time(now_s)
        self._connections.setdefault(key, _Connection(address)).waiting_bytes += count
        return self._pass_or_wait(key)

    def grant_turns(self, now_s: float) -> list[tuple[T, int]]:
        """Return the connections whose turn has come, and how many of their bytes may pass."""
        self._advance_time(now_s)
        granted = []
        for bucket in (self._first, self._later):
            if bucket.waiting:
                bucket.refill(bucket.bytes_per_s * TURN_INTERVAL_S)
            for key in sorted(
                reversed(bucket.waiting) if bucket.turns % 2 else bucket.waiting, key=self._usage_after_turn
            ):
                if not (count := self._take_turn(self._connections[key], bucket)):
                    break
                del bucket.waiting[key]
                granted.append((key, count + self._pass_or_wait(key)))
        return granted

    def note_login(self, key: T) -> None:
        """Forget a connection, and return its bytes to the budget."""
        if (connection := self._connections.get(key)) is not None:
            count, address = connection.passed_bytes, connection.address
            self._first.refill(min(count, FIRST_BYTES))
            self._later.refill(max(count - FIRST_BYTES, 0))
            self._address_bytes[address] = max(self._address_bytes[address] - count, 0)
            connection.waiting_bytes = 0
            self.forget_connection(key)

    def forget_connection(self, key: T) -> None:
        """Forget a connection, unless it is unknown. Its bytes remain used."""
        if (connection := self._connections.pop(key, None)) is not None:
            self._bucket_of(connection).waiting.pop(key, None)
            self._address_bytes[connection.address] += connection.waiting_bytes

    def _advance_time(self, now_s: float) -> None:
        for bucket in (self._first, self._later):
            if not bucket.waiting:
                bucket.refill(bucket.bytes_per_s * (now_s - self._now_s))
        if now_s // USAGE_INTERVAL_S != self._now_s // USAGE_INTERVAL_S:
            self._address_bytes.clear()
        self._now_s = now_s

    def _bucket_of(self, connection: _Connection) -> _Bucket[T]:
        return self._first if connection.is_new else self._later

    def _usage_after_turn(self, key: T) -> int:
        connection = self._connections[key]
        return self._address_bytes.get(connection.address, 0) + connection.passed_bytes + connection.turn_bytes

    def _pass_or_wait(self, key: T) -> int:
        """Take turns while nobody else waits for one. Returns their bytes."""
        connection, total = self._connections[key], 0
        while connection.waiting_bytes:
            bucket = self._bucket_of(connection)
            if bucket.waiting or not (count := self._take_turn(connection, bucket)):
                bucket.waiting[key] = None
                break
            total += count
        return total

    def _take_turn(self, connection: _Connection, bucket: _Bucket[T]) -> int:
        """Returns the bytes of the turn; 0 if the bucket has too few."""
        if (count := connection.turn_bytes) > bucket.left_bytes:
            return 0
        bucket.left_bytes -= count
        bucket.turns += 1
        connection.waiting_bytes -= count
        connection.passed_bytes += count
        self._address_bytes[connection.address] += count
        return count
