"""Counts the new connections of each address against its `connection_creation_rate` (KIP-612)."""

from collections import OrderedDict

from ottla.cluster.limits.quota_buckets import BUCKETS_MAX, TokenBucket
from ottla.cluster.security.authentication.failure_budget import limited_address
from ottla.common.clock import Clock
from ottla.kraft.metadata.client_quotas import CONNECTION_CREATION_RATE, IP, canonical_address, entity
from ottla.kraft.metadata_cache import Metadata


class AddressQuotas:
    """Decides whether an address may open another connection. All listeners of a node share one instance."""

    def __init__(self, metadata: Metadata, clock: Clock) -> None:
        self._metadata = metadata
        self._clock = clock
        self._buckets: OrderedDict[tuple[str, bool], TokenBucket] = OrderedDict()

    @property
    def may_limit(self) -> bool:
        """Whether an address may have a quota."""
        return bool(self._metadata.image.quotas)

    def take_connection(self, host: str) -> bool:
        """Count a new connection if the host is within its quota, and return whether it is.

        The hosts of an IPv6 /64 network share one default quota.
        """
        address = canonical_address(host)
        own_rate = address and self._rate_of(address)
        rate = own_rate or self._rate_of(None)
        if rate is None:
            return True
        name = (address, True) if address and own_rate else (limited_address(host), False)
        now_s = self._clock.now_s()
        bucket = self._buckets.setdefault(name, TokenBucket(rate, now_s))
        self._buckets.move_to_end(name)
        if len(self._buckets) > BUCKETS_MAX:
            self._buckets.popitem(last=False)
        if not bucket.has_token(rate, now_s):
            return False
        bucket.take_tokens(1, rate, now_s)
        return True

    def _rate_of(self, address: str | None) -> float | None:
        return self._metadata.image.quotas.get(entity({IP: address}), {}).get(CONNECTION_CREATION_RATE)
