"""Computes the throttle time of clients that exceed their quota (KIP-13, KIP-124, KIP-219, KIP-599).

Each quota is a token bucket that fills at its rate up to the allowed burst. A client that takes more than the bucket
contains is throttled until the bucket is back at zero, so in the long run it gets no more than its rate.
"""

import math
from collections import OrderedDict
from collections.abc import Coroutine, Mapping
from typing import Any

from ottla.cluster.event_loop.busy_timer import BusyTimer
from ottla.cluster.security.caller import Caller
from ottla.common.clock import Clock
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.client_quotas import (
    CONSUMER_BYTE_RATE,
    CONTROLLER_MUTATION_RATE,
    IP,
    REQUEST_PERCENTAGE,
    quota_of,
)
from ottla.kraft.metadata.records import QuotaEntity
from ottla.kraft.metadata_cache import Metadata

BURST_S = 10.0
"""The size of a burst, in seconds at the quota's rate: Kafka's ten windows of one second."""
BUCKETS_MAX = 10_000
GRACE_S = 0.02
"""A consumer that exceeds its byte rate by less than this still gets records."""
REQUEST_THROTTLE_MAX_S = 1.0
"""As in Kafka, one throttle for request time lasts at most a window, so that a member does not miss its heartbeats."""


THROTTLE_MAX_MS = 2**31 - 1


class ThrottlingQuotaExceededError(OttlaError):
    """The client has exceeded a quota, and nothing was done. It may send the request again after `retry_after_ms`."""

    code = ErrorCode.THROTTLING_QUOTA_EXCEEDED
    retriable = True

    def __init__(self, caller: Caller, key: str, wait_s: float) -> None:
        super().__init__(f"{caller.principal} has exceeded its {key}: try again in {wait_s:.1f} s, or raise the quota")
        self.retry_after_ms = throttle_ms(wait_s)


def throttle_ms(seconds: float) -> int:
    """Return the throttle time for a response, rounded up."""
    return min(math.ceil(seconds * 1000), THROTTLE_MAX_MS)


class TokenBucket:
    """A bucket for one quota."""

    __slots__ = ("at_s", "left", "rate", "throttled_s")

    def __init__(self, rate: float, now_s: float) -> None:
        self.rate = rate
        self.left = rate * BURST_S
        """The tokens that may be used now; negative if the client has exceeded its quota."""
        self.at_s = now_s
        self.throttled_s = -math.inf

    def take_tokens(self, count: float, rate: float, now_s: float) -> float:
        """Take tokens from the bucket. Returns how many seconds the client must wait."""
        self.left = min(rate * BURST_S, self.left + self.rate * (now_s - self.at_s)) - count
        self.at_s, self.rate = now_s, rate
        if self.left < 0:
            self.throttled_s = now_s
        return max(0.0, -self.left / rate)

    def has_token(self, rate: float, now_s: float) -> bool:
        """Return whether one token can be taken without exceeding the quota."""
        self.take_tokens(0, rate, now_s)
        return self.left >= 1


class ClientQuotas:
    """Counts the bytes, request time and partition changes of clients, and throttles those above their quota (KIP-13).

    All listeners of a node share one instance. Without quotas it does nothing.
    """

    def __init__(self, metadata: Metadata, clock: Clock) -> None:
        self._metadata = metadata
        self._now_s = clock.now_s
        self._buckets: OrderedDict[tuple[str, str, str], TokenBucket] = OrderedDict()
        self._checked: Mapping[QuotaEntity, object] = {}
        self._only_addresses = True
        self._head_start = 0.0

    @property
    def is_empty(self) -> bool:
        """Whether there are no quotas of users or client ids. Those of addresses do not concern requests."""
        quotas = self._metadata.image.quotas
        if not quotas:
            return True
        if quotas is not self._checked:
            self._checked = quotas
            self._only_addresses = all(entity[0].kind == IP for entity in quotas)
        return self._only_addresses

    def list_buckets(self) -> list[tuple[tuple[str, str, str], TokenBucket]]:
        """Return the buckets by quota, user and client id; the one that was used last comes last."""
        return list(self._buckets.items())

    def charge_quota(self, caller: Caller, key: str, count: float) -> float:
        """Count an amount for the quota `key` of a client. Returns how many seconds the client must be throttled."""
        quotas = self._metadata.image.quotas
        if not quotas or self.is_empty:
            return 0.0
        quota = quota_of(quotas, caller.principal.removeprefix("User:"), caller.client_id, key)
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

    def throttle_s(self, caller: Caller, key: str) -> float:
        """Return the seconds until a client is within its quota `key` again."""
        return self.charge_quota(caller, key, 0)

    def consumer_wait_s(self, caller: Caller) -> float:
        """Return how long a consumer must wait before it asks for records again; 0 if it may have them now.

        Of the consumers that share a quota, the first to return uses it up. So each gets another head start.
        """
        throttle_s = self.throttle_s(caller, CONSUMER_BYTE_RATE)
        if throttle_s <= GRACE_S:
            return 0.0
        # Steps of the golden ratio spread evenly, however many consumers take them in turn.
        self._head_start = (self._head_start + 0.618034) % 1
        return throttle_s - GRACE_S * self._head_start

    def charge_request_time(self, caller: Caller, busy_s: float) -> None:
        """Count the time for which a request has occupied the event loop. 100 percent is all of its time."""
        self.charge_quota(caller, REQUEST_PERCENTAGE, 100 * busy_s)

    def request_throttle_s(self, caller: Caller) -> float:
        """Return how long a connection must be throttled for the request time of its client."""
        return min(self.throttle_s(caller, REQUEST_PERCENTAGE), REQUEST_THROTTLE_MAX_S)

    async def timed[T](self, caller: Caller, work: Coroutine[Any, Any, T]) -> T:
        """Return the result of a request's handler, and count its time."""
        timer = BusyTimer(work)
        try:
            return await timer
        finally:
            self.charge_request_time(caller, timer.busy_s)

    def take_mutations(self, caller: Caller, partitions: int, *, may_refuse: bool) -> None:
        """Count partitions that are about to be created or deleted. As in Kafka, one request may exceed the quota.

        Raises ThrottlingQuotaExceededError if earlier requests have exceeded it, and `may_refuse` is set.
        """
        if not partitions:
            return
        wait_s = self.throttle_s(caller, CONTROLLER_MUTATION_RATE)
        if wait_s and may_refuse:
            raise ThrottlingQuotaExceededError(caller, CONTROLLER_MUTATION_RATE, wait_s)
        self.charge_quota(caller, CONTROLLER_MUTATION_RATE, partitions)

    def limit_to_burst(self, caller: Caller, key: str, max_bytes: int) -> int:
        """Return how many of `max_bytes` a client may get at once: no more than its burst."""
        quotas = self._metadata.image.quotas
        if not quotas or self.is_empty:
            return max_bytes
        quota = quota_of(quotas, caller.principal.removeprefix("User:"), caller.client_id, key)
        return max_bytes if quota is None else min(max_bytes, int(quota.rate * BURST_S))
