"""Applies quotas to the calls of ottla.v1. These have no field for a throttle time, so the node delays them."""

import asyncio
import math
from collections.abc import Coroutine
from typing import Any

from google.protobuf.message import Message

from ottla.cluster.limits.quota_buckets import ClientQuotas, ThrottlingQuotaExceededError
from ottla.cluster.security.caller import Caller
from ottla.kraft.metadata.client_quotas import CONSUMER_BYTE_RATE, PRODUCER_BYTE_RATE, REQUEST_PERCENTAGE

DELAY_MAX_S = 10.0
"""A unary call that would wait longer is refused: its request uses memory that all clients share."""
PAUSE_MIN_S, PAUSE_MAX_S = 0.001, 1.0
"""The limits of one pause. A waiting call notices after a second that its quota was raised."""


class CallThrottle:
    """Delays one call while its client is above a quota. A call is charged only after its delay, so that a client is
    not charged for calls that it gives up.
    """

    def __init__(self, quotas: ClientQuotas, caller: Caller, byte_quota: str | None) -> None:
        self._quotas = quotas
        self._caller = caller
        self._key = byte_quota

    async def wait_for_quota(self, max_wait_s: float = math.inf) -> None:
        """Wait until the client is within its quotas. Raises ThrottlingQuotaExceededError."""
        while True:
            wait_s, key = self.longest_wait()
            if not wait_s:
                return
            if wait_s > max_wait_s:
                raise ThrottlingQuotaExceededError(self._caller, key, wait_s)
            pause_s = min(max(wait_s, PAUSE_MIN_S), PAUSE_MAX_S)
            max_wait_s -= pause_s
            await asyncio.sleep(pause_s)

    def longest_wait(self) -> tuple[float, str]:
        """Return the seconds until the client is within its quotas, and the quota that causes this wait."""
        keys = (REQUEST_PERCENTAGE,) if self._key is None else (REQUEST_PERCENTAGE, self._key)
        return max((self._wait_s(key), key) for key in keys)

    def _wait_s(self, key: str) -> float:
        if key == CONSUMER_BYTE_RATE:
            return self._quotas.consumer_wait_s(self._caller)
        return self._quotas.throttle_s(self._caller, key)

    def charge_message(self, key: str, message: object) -> None:
        """Count a message for the quota `key`, if that is the quota of this call."""
        if key == self._key and isinstance(message, Message):
            self._quotas.charge_quota(self._caller, key, message.ByteSize())

    async def run_and_charge(self, request: object, work: Coroutine[Any, Any, Any]) -> Any:
        """Return the response of `work`, and charge the client for the call."""
        self.charge_message(PRODUCER_BYTE_RATE, request)
        response = await self._quotas.timed(self._caller, work)
        self.charge_message(CONSUMER_BYTE_RATE, response)
        return response
