"""Tracks the periods in which this node may run group members for its clients.

A node without a lease, or a fenced one, counts as dead: its members are removed, and other members get their
partitions. The node does not learn of that, and when it counts as alive again, a coordinator with old metadata may
still be about to remove them. So no member continues before its coordinator has confirmed it, and only the answer of
a coordinator with sufficiently new metadata counts.
"""

import asyncio
import math

from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.event_loop.retry import retry_with_backoff
from ottla.cluster.services.metadata_view import MetadataView
from ottla.common.callbacks import Callbacks


class ServiceEpoch:
    """Starts a new epoch each time this node counts as alive again, once it has caught up with the metadata."""

    def __init__(self, metadata_view: MetadataView) -> None:
        self.on_begin: Callbacks[()] = Callbacks()
        self.offset = -1
        """The metadata offset that a coordinator must have applied to confirm a member."""
        self._metadata_view = metadata_view
        self._number = 0
        """Of the latest epoch; 0 before the first."""
        self._services = 0
        """How often this node has begun to serve. If it rises during a catch-up, that one begins no epoch."""
        self._serves = False
        """What `service_changed` has said last."""
        self._revived = asyncio.Event()
        """Set if this node has begun to serve since the last catch-up began."""
        self._begun = asyncio.Event()
        """Set while the epoch `_number` lasts, which implies `_serves`."""

    def service_changed(self, serves: bool) -> None:
        """Record whether this node currently serves."""
        self._serves = serves
        if serves:
            self._services += 1
            self._revived.set()
        else:
            self._begun.clear()

    def is_in(self, number: int) -> bool:
        """Return whether `number` is the current epoch."""
        return number == self._number and self._begun.is_set()

    async def begun(self) -> int:
        """Wait for an epoch and return its number."""
        await self._begun.wait()
        return self._number

    async def run_epochs(self) -> None:
        """Start epochs whenever possible, until cancelled."""
        while True:
            await self._revived.wait()
            self._revived.clear()
            service = self._services
            await retry_with_backoff(self._catch_up, math.inf)
            if self._serves and service == self._services:
                self._number += 1
                self.offset = self._metadata_view.image.offset
                self._begun.set()
                self.on_begin.run()

    async def _catch_up(self, _timeout_s: float) -> None:
        if not await self._metadata_view.catch_up():
            raise NotCaughtUpError("there is no controller")
