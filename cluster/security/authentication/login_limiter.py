"""Limits the logins of all listeners of a node, so that guessing is slow and does not disturb other clients."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from ottla.cluster.security.authentication.errors import LoginFailedError, LoginUnavailableError
from ottla.cluster.security.authentication.failure_budget import FailureBudget, limited_address
from ottla.common.clock import Clock

WAITING_MAX = 1024
RESERVED_FOR_FIRST = 256
"""These places are only for addresses without a waiting login, so that a few addresses cannot take all."""
WAITING_OF_ADDRESS_MAX = 256
SHARE_OF_FAILING = 16
"""Addresses that have used up their budget get one sixteenth of both limits, so that others still find room."""
DELAYED_MAX = 256
TOO_MANY = "too many logins are waiting or have failed: try again later"


class _AddressQueue:
    """The logins of one address that wait for their check."""

    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        self.length = 0


class LoginLimiter:
    """Checks the logins of each address one at a time, and slowly if too many of them fail.

    A failing address is not locked out: many clients may share it, and those with the right password still log in.
    """

    def __init__(self, failures_per_s: int, clock: Clock) -> None:
        self._budget = FailureBudget(failures_per_s)
        self._clock = clock
        self._queues: dict[str, _AddressQueue] = {}
        self._waiting = self._delayed = 0

    @asynccontextmanager
    async def checking(self, host: str) -> AsyncIterator[None]:
        """Wait until a login may be checked, and count it if it fails. Raises LoginUnavailableError."""
        address = limited_address(host)
        queue = self._queues.get(address) or _AddressQueue()
        share = SHARE_OF_FAILING if self._budget.wait_s(address, self._clock.now_s()) else 1
        waiting_max = WAITING_MAX - RESERVED_FOR_FIRST if queue.length else WAITING_MAX
        if share * queue.length >= WAITING_OF_ADDRESS_MAX or share * self._waiting >= waiting_max:
            raise LoginUnavailableError(TOO_MANY)
        self._queues[address] = queue
        queue.length += 1
        self._waiting += 1
        try:
            async with queue.lock:
                if wait_s := self._budget.wait_s(address, self._clock.now_s()):
                    # The queue may have filled before the first failure, and each gRPC call in it holds memory.
                    if SHARE_OF_FAILING * queue.length > WAITING_OF_ADDRESS_MAX:
                        raise LoginUnavailableError(TOO_MANY)
                    await asyncio.sleep(wait_s)
                try:
                    yield
                except LoginFailedError, asyncio.CancelledError:
                    # A client could cancel every call that is not answered at once, and so never fail.
                    self._budget.count_failure(address, self._clock.now_s())
                    raise
        finally:
            self._waiting -= 1
            queue.length -= 1
            if not queue.length:
                del self._queues[address]

    async def delay_failure(self, until_s: float) -> None:
        """Wait before a failure is answered. It is answered at once if many wait: each holds a connection."""
        if self._delayed >= DELAYED_MAX:
            return
        self._delayed += 1
        try:
            await asyncio.sleep(until_s - self._clock.now_s())
        finally:
            self._delayed -= 1
