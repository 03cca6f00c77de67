"""Decides how fast a gRPC listener reads from the connections that have not logged in. Pure.

In HTTP/2 about 15 bytes begin a call, and the node must handle it before it knows the caller. The node does not parse
HTTP/2, so it limits the bytes. The budget belongs to the listener: neither reconnecting nor more addresses renew it.

The budget is two token buckets. A connection's bytes pass in turns, each of which takes its size out of a bucket. If
the bucket has too little, the connection waits.

The login itself is among those bytes, so valid clients must get through while a flood uses up the budget. Three rules
decide what a connection is charged:

- A login returns the bytes of its connection. So valid clients do not use the budget up, however many they are.
- The first KiB of each connection comes out of the first bucket. It is enough for a health check or a password.
- Later bytes come out of the second, in turns that are enough for the longest login token. With shorter turns, many
  clients could each send a part of their tokens, and none would log in.

Two rules decide who is next (`_in_order_of_turns`):

- The next turn goes to whoever will then have used the least, counting both the connection and its address. Bytes
  that still waited when their connection closed count against its address, so reconnecting loses turns.
- Among equals, the oldest and the newest alternate. A valid client is the oldest if the flood keeps reconnecting, and
  the newest if it does not.

While connections wait, only `grant_turns` refills their bucket. A busy node calls it late, and so gives a flood less.
"""

from collections import Counter
from dataclasses import dataclass

FIRST_BYTES = 1 << 10
"""How much of each connection comes out of the first bucket."""
TURN_BYTES = 16 << 10
"""The largest turn after that."""
FIRST_BYTES_PER_S, LATER_BYTES_PER_S = 8 << 10, 4 << 10
"""How fast the buckets refill. Together they allow about 800 of the smallest calls, which take a third of a core."""
BURST_BYTES = 32 << 10
"""The capacity of each bucket."""
TURN_INTERVAL_S = 0.02
USAGE_INTERVAL_S = 10.0
"""What the addresses have used is forgotten this often, which bounds their number."""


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
        """The size of its next turn."""
        limit = FIRST_BYTES - self.passed_bytes if self.is_new else TURN_BYTES
        return min(self.waiting_bytes, limit)


class _Bucket[T]:
    def __init__(self, bytes_per_s: int) -> None:
        self.bytes_per_s = bytes_per_s
        self.left_bytes = float(BURST_BYTES)
        self.waiting: dict[T, None] = {}
        """The connections that wait for a turn, oldest first."""
        self.turns_taken = 0

    def refill(self, count: float) -> None:
        self.left_bytes = min(self.left_bytes + count, BURST_BYTES)


class ReadBudget[T]:
    """Limits the bytes that one listener reads from connections without a login.

    T is the key by which the caller names a connection. While `has_waiting` is true, call `grant_turns` every
    TURN_INTERVAL_S.
    """

    def __init__(self) -> None:
        self._connections: dict[T, _Connection] = {}
        self._first, self._later = _Bucket[T](FIRST_BYTES_PER_S), _Bucket[T](LATER_BYTES_PER_S)
        self._address_bytes = Counter[str]()
        """What each address has used in the present USAGE_INTERVAL_S."""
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
            for key in self._in_order_of_turns(bucket):
                count = self._take_turn(self._connections[key], bucket)
                if not count:
                    break
                del bucket.waiting[key]
                # The connection may have more bytes than fit into one turn.
                count += self._pass_or_wait(key)
                granted.append((key, count))
        return granted

    def note_login(self, key: T) -> None:
        """Forget a connection, and return its bytes to the budget."""
        if (connection := self._connections.get(key)) is not None:
            count, address = connection.passed_bytes, connection.address
            self._first.refill(min(count, FIRST_BYTES))
            self._later.refill(max(count - FIRST_BYTES, 0))
            self._address_bytes[address] = max(self._address_bytes[address] - count, 0)
            connection.waiting_bytes = 0  # So that they do not count against its address.
            self.forget_connection(key)

    def forget_connection(self, key: T) -> None:
        """Forget a connection, if it is known. Its bytes remain used, and those that wait count against its address."""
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

    def _in_order_of_turns(self, bucket: _Bucket[T]) -> list[T]:
        """Return the waiting connections, with the one that will have used the least first."""
        keys = list(bucket.waiting)
        is_turn_of_newest = bucket.turns_taken % 2 == 1
        if is_turn_of_newest:
            keys.reverse()
        # The sort is stable, so the order by age decides among equals.
        return sorted(keys, key=self._usage_after_turn)

    def _usage_after_turn(self, key: T) -> int:
        connection = self._connections[key]
        return self._address_bytes.get(connection.address, 0) + connection.passed_bytes + connection.turn_bytes

    def _pass_or_wait(self, key: T) -> int:
        """Let a connection take turns until it must wait, and then queue it. Returns the bytes that have passed."""
        connection, total = self._connections[key], 0
        while connection.waiting_bytes:
            bucket = self._bucket_of(connection)
            # It must not overtake connections that already wait.
            count = 0 if bucket.waiting else self._take_turn(connection, bucket)
            if not count:
                bucket.waiting[key] = None
                break
            total += count
        return total

    def _take_turn(self, connection: _Connection, bucket: _Bucket[T]) -> int:
        """Charge a connection's next turn to a bucket. Returns its bytes, or 0 if the bucket has too few."""
        if (count := connection.turn_bytes) > bucket.left_bytes:
            return 0
        bucket.left_bytes -= count
        bucket.turns_taken += 1
        connection.waiting_bytes -= count
        connection.passed_bytes += count
        self._address_bytes[connection.address] += count
        return count
