"""An operator who limits, pauses and purges a queue while its workers run."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress

from ottla.chaos.clients.messaging import RETRY_S
from ottla.chaos.jobs.controls import ControlTracker, Limits, Span
from ottla.client.admin import Admin
from ottla.client.errors import ClientError

LIMITS = Limits(40, 100), Limits(150, 20)
"""In the first, the backlog reaches the rate. The second allows fewer jobs at once than there are busy keys."""
QUICK_S = 1.0
"""A call that takes longer may have been repeated, and its first attempt may still be on its way."""
PURGE_ATTEMPTS = 5


class QueueOperator:
    """Tells the tracker of each step before it may take effect, and again when it is confirmed."""

    def __init__(self, bootstrap: str, group: str, tracker: ControlTracker, rng: random.Random) -> None:
        self._bootstrap = bootstrap
        self._group = group
        self._tracker = tracker
        self._rng = rng
        self._now_s = asyncio.get_running_loop().time
        self._may_resume_late = False

    async def _call[T](self, request: Callable[[Admin], Awaitable[T]]) -> T:
        """Send a request with a new client, as each command does."""
        async with Admin(self._bootstrap) as admin:
            return await request(admin)

    async def _limit(self, limits: Limits) -> None:
        await self._call(
            lambda admin: admin.limit_group(
                self._group, max_deliveries_per_second=limits.per_second, max_in_progress=limits.in_progress
            )
        )

    async def _resume(self) -> None:
        await self._call(lambda admin: admin.resume_group(self._group))

    async def set_limits(self) -> None:
        """Limit the group before it has workers. Raises ClientError."""
        limits = self._rng.choice(LIMITS)
        await self._limit(limits)
        self._tracker.limits = limits

    async def run_controls(self, every_s: float) -> None:
        """Pause and purge in turn until cancelled. A step that fails because of a fault is left out."""
        steps = [self._pause, self._purge]
        self._rng.shuffle(steps)
        while True:
            for step in steps:
                await asyncio.sleep(self._rng.uniform(0, 2 * every_s))
                await step()

    async def _pause(self) -> None:
        with suppress(ClientError):
            await self._call(lambda admin: admin.pause_group(self._group))
            if not self._may_resume_late:
                self._tracker.on_paused(self._now_s())
            await asyncio.sleep(self._rng.uniform(2, 6))
        self._tracker.on_resuming()
        began_s = self._now_s()
        try:
            await self._resume()
        except ClientError:
            # The next pause or `release` tries again.
            self._may_resume_late = True
        self._may_resume_late |= self._now_s() - began_s > QUICK_S

    async def _purge(self) -> None:
        began_s = self._now_s()
        try:
            plan = await self._call(lambda admin: admin.plan_purge(self._group))
        except ClientError:
            return
        counting = Span(began_s, self._now_s())
        # The jobs that are published while a user reads the count must all run.
        await asyncio.sleep(self._rng.uniform(0.5, 2))
        self._tracker.on_purging(counting)
        for _ in range(PURGE_ATTEMPTS):
            with suppress(ClientError):
                await self._call(lambda admin: admin.purge_group(self._group, plan))
                self._tracker.on_purged(self._now_s())
                return
            await asyncio.sleep(RETRY_S)

    async def release(self) -> None:
        """Remove the pause and the limits. It tries until it is cancelled."""
        tracker = self._tracker
        tracker.on_resuming()
        tracker.limits_end_s = min(tracker.limits_end_s, self._now_s())
        await _until_done(self._resume)
        await _until_done(lambda: self._limit(Limits(-1, -1)))


async def _until_done(call: Callable[[], Awaitable[object]]) -> None:
    while True:
        with suppress(ClientError):
            await call()
            return
        await asyncio.sleep(RETRY_S)
