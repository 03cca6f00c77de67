"""Delays metadata answers while a partition leader may be dead and is about to be replaced.

A client that asks in the tens of milliseconds between a leader's death and its replacement would be sent to the dead
leader again, and some clients then wait a second or two before they ask again (librdkafka's leader query ends with
any answer that names a leader). So the answer is delayed briefly.
"""

import asyncio
from collections.abc import Callable, Iterable

from ottla.cluster.peers.raft_links import RaftLinks
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata_cache import Metadata

MAX_WAIT_S = 0.3
"""A dead process is replaced well within this time; waiting longer for an unresponsive one gains nothing."""


class LeaderLiveness:
    """Checks that leaders are alive before clients are sent to them."""

    def __init__(self, metadata: Metadata, links: RaftLinks) -> None:
        self._metadata = metadata
        self._links = links
        self._waiting: dict[asyncio.Event, None] = {}

    def metadata_changed(self, _old: MetadataImage, _new: MetadataImage) -> None:
        """Wake the waiting requests because there is a newer image."""
        self.wake_waiters()

    def wake_waiters(self) -> None:
        """Wake the waiting requests because a connection was made or lost."""
        for event in self._waiting:
            event.set()

    async def settled(
        self, leaders: Callable[[MetadataImage], Iterable[int]], limit_s: float = MAX_WAIT_S, *, ping: bool = True
    ) -> None:
        """Wait up to `limit_s` while one of the `leaders` in the newest image may be dead.

        With `ping`, their links are tested first.
        """
        leader_ids = set(leaders(self._metadata.image))
        if self._links.broken.isdisjoint(leader_ids):
            if ping:
                await self._links.verify(sorted(leader_ids))
            if self._all_live(leaders):
                return
        changed = asyncio.Event()
        self._waiting[changed] = None
        try:
            async with asyncio.timeout(limit_s):
                while not self._all_live(leaders):
                    changed.clear()
                    await changed.wait()
        except TimeoutError:
            pass
        finally:
            del self._waiting[changed]

    def _all_live(self, leaders: Callable[[MetadataImage], Iterable[int]]) -> bool:
        broken = self._links.broken
        return not broken or broken.isdisjoint(leaders(self._metadata.image))
