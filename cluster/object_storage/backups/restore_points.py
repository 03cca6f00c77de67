"""Writes restore points and deletes what has expired, while this node is the active controller."""

import asyncio
import logging
from collections.abc import Iterator
from contextlib import contextmanager

from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.object_storage.backups.catalog import Catalog
from ottla.cluster.object_storage.backups.consistent_cut import ConsistentCut
from ottla.cluster.object_storage.backups.garbage_collection import GarbageCollection
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import RestorePoint
from ottla.cluster.object_storage.messages import BackupError, StoragePeers
from ottla.cluster.object_storage.stores import StoreCheck
from ottla.errors import OttlaError
from ottla.kraft.metadata.effective_config import store_url
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import LastRestorePoint
from ottla.kraft.metadata.requests import CommitRestorePoint
from ottla.kraft.raft.errors import NotLeaderError
from ottla.node_log import get_logger

log = get_logger("object_storage")

CHECK_S, RETRY_S_MAX = 1.0, 30.0
COLLECTION_INTERVAL_MS = 6 * 3_600_000
_FAILED = "no restore point"


class RestorePoints:
    """Its schedule follows from the metadata, so a new controller continues it."""

    def __init__(
        self, node: StorageDependencies, catalog: Catalog, store_check: StoreCheck, peers: StoragePeers
    ) -> None:
        self._node = node
        self._catalog = catalog
        self._store_check = store_check
        self._peers = peers
        self._turn = asyncio.Lock()
        self._collections = asyncio.Queue[GarbageCollection](1)
        self._failures: dict[str, str] = {}
        self._lines = RateLimitedLogger(log, LASTING_S)

    def problems(self) -> list[str]:
        """Return why the last attempts have failed."""
        is_responsible = self._node.controller.active and self._node.url
        return [f"{event}: {reason}" for event, reason in self._failures.items() if is_responsible]

    async def run_backups(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._collect_garbage())
            pause_s = CHECK_S
            while True:
                await asyncio.sleep(pause_s)
                with self._reporting(_FAILED):
                    if self._is_due():
                        await self.create()
                pause_s = min(2 * pause_s, RETRY_S_MAX) if _FAILED in self._failures else CHECK_S

    def _is_due(self) -> bool:
        node, image = self._node, self._node.metadata.image
        if not node.controller.active or not node.url or self._turn.locked():
            return False
        last = image.last_restore_point
        if last.url != node.url or abs(node.clock.wall_ms() - last.time_ms) >= node.setting("backup.interval.ms"):
            return True
        return bool(last.sources) and not any(self._sources(image))

    def _sources(self, image: MetadataImage) -> Iterator[str]:
        chains = (chain for logs in image.remote_logs.values() for remote in logs.values() for chain in remote.chains)
        return (chain.url for chain in chains if not self._node.owns(chain))

    async def create(self) -> RestorePoint:
        """Make one attempt. Raises OttlaError."""
        node = self._node
        async with self._turn:
            await self._store_check.check_nodes(node.require_url())
            time_ms, previous_ms = node.clock.wall_ms(), node.metadata.image.last_restore_point.time_ms
            try:
                image = await ConsistentCut(node, self._peers).upload()
            except NotLeaderError as error:
                raise BackupError("the active controller has just changed") from error
            url, point = store_url(image), await self._catalog.save(image, time_ms)
            if image.restore != node.metadata.image.restore:
                raise BackupError("the cluster has just been restored")
            last = LastRestorePoint(url=url, time_ms=time_ms, sources=tuple(sorted(set(self._sources(image)))))
            await node.controller.submit(CommitRestorePoint(restore_point=last))
            self._failures.pop(_FAILED, None)
            log.info("restore point written", key=point.key, took_ms=node.clock.wall_ms() - time_ms)
            await self._expire(url, point, previous_ms)
            return point

    async def _expire(self, url: str, newest: RestorePoint, previous_ms: int) -> None:
        with self._reporting("old restore points not deleted"):
            kept = await self._catalog.delete_expired(url, newest)
            is_due = newest.time_ms // COLLECTION_INTERVAL_MS != previous_ms // COLLECTION_INTERVAL_MS
            if is_due and newest in kept and self._collections.empty():
                self._collections.put_nowait(GarbageCollection(self._node, self._catalog, url, kept))

    async def _collect_garbage(self) -> None:
        while collection := await self._collections.get():
            with self._reporting("unused objects not deleted"):
                if deleted := await collection.delete_unused():
                    log.info("unused objects deleted", objects=deleted)

    @contextmanager
    def _reporting(self, event: str) -> Iterator[None]:
        """Log the block's error, and keep it for `problems` until such a block succeeds."""
        try:
            yield
        except OttlaError as error:
            self._failures[event] = str(error)
            self._lines.write(logging.WARNING, event, reason=str(error))
        else:
            self._failures.pop(event, None)
