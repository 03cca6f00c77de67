"""Computes the throttle time of clients that exceed their quota (KIP-13, KIP-219). Pure: callers pass the time.

Each quota is a token bucket that fills at its rate up to the allowed burst. A client that takes more than the bucket
contains is throttled until the bucket is back at zero, so in the long run it gets no more than its rate.
"""

import math
from collections import OrderedDict

from ottla.clock import Clock
from ottla.kraft.metadata.client_quotas import quota_of
from ottla.kraft.metadata_cache import Metadata

BURST_S = 10.0
"""The size of a burst, in seconds at the quota's rate: Kafka's ten windows of one second."""
BUCKETS_MAX = 10_000
ANONYMOUS = "ANONYMOUS"
"""The user of all clients, since there is no authentication."""


THROTTLE_MAX_MS = 2**31 - 1


def throttle_ms(seconds: float) -> int:
    """Return the throttle time for a response, rounded up."""
    return min(math.ceil(seconds * 1000), THROTTLE_MAX_MS)


class TokenBucket:
    """A bucket for one quota. left: bytes that may be used now; negative if the client has exceeded its quota."""

    __slots__ = ("at_s", "left", "rate")

    def __init__(self, rate: float, now_s: float) -> None:
        self.rate = rate
        self.left = rate * BURST_S
        self.at_s = now_s

    def take_tokens(self, count: int, rate: float, now_s: float) -> float:
        """Take bytes from the bucket. Returns how many seconds the client must wait."""
        self.left = min(rate * BURST_S, self.left + self.rate * (now_s - self.at_s)) - count
        self.at_s, self.rate = now_s, rate
        return max(0.0, -self.left / rate)


class ClientQuotas:
    """Counts what clients send and receive, and throttles those that exceed their quota (KIP-13).

    All Kafka listeners of a node share one instance. Without quotas it does nothing.
    """

    def __init__(self, metadata: Metadata, clock: Clock) -> None:
        self._metadata = metadata
        self._now_s = clock.now_s
        self._buckets: OrderedDict[tuple[str, str, str], TokenBucket] = OrderedDict()

    @property
    def none(self) -> bool:
        """Whether there are no quotas."""
        return not self._metadata.image.quotas

    def charge_quota(self, client_id: str, key: str, count: int) -> float:
        """Count bytes for the quota `key` of a client. Returns how many seconds the client must be throttled."""
        quotas = self._metadata.image.quotas
        if not quotas:
            return 0.0
        quota = quota_of(quotas, ANONYMOUS, client_id, key)
        if quota is None:
            return 0.0
        name = (key, quota.user, quota.client_id)
        bucket = self._buckets.get(name)
        if bucket is None:
            if len(self._buckets) >= BUCKETS_MAX:
                # The bucket of the client that has been idle longest is full again, or nearly.
                self._buckets.popitem(last=False)
            bucket = self._buckets[name] = TokenBucket(quota.rate, self._now_s())
        self._buckets.move_to_end(name)
        return bucket.take_tokens(count, quota.rate, self._now_s())

    def most(self, client_id: str, key: str, wanted: int) -> int:
        """Return how many of the wanted bytes a client may get at once: no more than its burst."""
        quotas = self._metadata.image.quotas
        if not quotas:
            return wanted
        quota = quota_of(quotas, ANONYMOUS, client_id, key)
        return wanted if quota is None else min(wanted, int(quota.rate * BURST_S))
