"""Throttling of replicas that an operator has listed (KIP-73).

Only committed records that a follower lacks are throttled. An in-sync replica lacks none, so throttling never removes
a replica from the ISR, and the last records before it joins are not throttled.
"""

import asyncio
from collections.abc import Callable, Hashable, Mapping
from typing import NamedTuple
from uuid import UUID

from ottla.cluster.replication.frames import GRANT_BYTES
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.common.clock import Clock
from ottla.kraft.metadata.config_engine import INT64_MAX

BURST_S = 1.0
"""The burst, as a duration: this many seconds' worth of bytes may be sent at once."""
MIN_WAIT_S = 0.02
"""The shortest wait, so that an exhausted quota is not polled every few bytes."""


class Throttle(NamedTuple):
    """A limit for replicas that are being moved (KIP-73)."""

    rate: int
    """Bytes per second for all listed replicas together."""
    listed: Mapping[UUID, str]
    """By topic id: `0:1,0:2`, each a partition and the node of its replica, or `*`."""


class ReplicationQuota:
    """The quota of one node for either leading or following, shared by all its streams."""

    def __init__(self, node_id: int, clock: Clock) -> None:
        self._node_id = node_id
        self._now_ms = clock.now_ms
        self._throttle = Throttle(INT64_MAX, {})
        self._remaining_bytes = 0.0  # As of `_at_ms`; at most one burst. It is negative after a large batch.
        self._at_ms = 0

    @property
    def throttle(self) -> Throttle:
        """Return the current limit."""
        return self._throttle

    def change(self, throttle: Throttle) -> None:
        """Apply a new limit."""
        self._throttle = throttle
        self._remaining_bytes = throttle.rate * BURST_S
        self._at_ms = self._now_ms()

    def is_throttled(self, identity: TopicIdPartition) -> bool:
        """Return whether the replica is listed and a limit is set."""
        rate, listed = self._throttle
        replicas = listed.get(identity.topic_id)
        if replicas is None or rate == INT64_MAX:
            return False
        # Searched, not parsed: there may be many long lists, and every settings change brings all of them.
        return replicas == "*" or f",{identity.partition}:{self._node_id}," in f",{replicas},"

    @property
    def left(self) -> int:
        """Return the bytes that may be sent now; 0 or less means none."""
        now_ms, rate = self._now_ms(), self._throttle.rate
        self._remaining_bytes = min(rate * BURST_S, self._remaining_bytes + rate * (now_ms - self._at_ms) / 1000)
        self._at_ms = now_ms
        return int(self._remaining_bytes)

    def charge_bytes(self, count: int) -> None:
        """Deduct sent bytes. They may exceed the quota, because batches are sent whole."""
        self._remaining_bytes -= count

    @property
    def wait_s(self) -> float | None:
        """Return the seconds until the next attempt, or None to wait for a settings change."""
        rate = self._throttle.rate
        return max(MIN_WAIT_S, (1 - self.left) / rate) if rate else None


class QuotaQueue[Key: Hashable]:
    """A FIFO queue of keys that wait for a quota on one stream. `serve` is called with the next key."""

    def __init__(self, quota: ReplicationQuota, serve: Callable[[Key], None]) -> None:
        self._quota = quota
        self._serve = serve
        self._waiting: dict[Key, None] = {}
        self._timer: asyncio.TimerHandle | None = None

    def join(self, key: Key) -> None:
        """Add a key; one that already waits keeps its place."""
        self._waiting[key] = None
        self._set_timer()

    def leave(self, key: Key) -> None:
        """Remove a key, if it waits."""
        self._waiting.pop(key, None)

    def clear(self) -> None:
        """Remove all keys."""
        self._waiting.clear()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _set_timer(self) -> None:
        wait_s = self._quota.wait_s
        if not self._waiting or wait_s is None:
            return
        loop = asyncio.get_running_loop()
        if self._timer is not None:
            if self._timer.when() <= loop.time() + wait_s:
                return
            # The limit was raised.
            self._timer.cancel()
        self._timer = loop.call_later(wait_s, self._serve_next)

    def _serve_next(self) -> None:
        self._timer = None
        # Serve only as many as the quota allows: more would have to wait again.
        turns = (self._quota.left + GRANT_BYTES - 1) // GRANT_BYTES
        for key in list(self._waiting)[: max(0, turns)]:
            del self._waiting[key]
            self._serve(key)
        self._set_timer()
