"""Writes restore points, lists the store and deletes what has expired, while this node is the active controller.

Records from an open transaction on get objects for that restore point alone, which list the transaction as aborted.
"""

import asyncio
import logging
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress

from msgspec.structs import replace

from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.object_storage.backups.catalog import Catalog
from ottla.cluster.object_storage.backups.consistent_cut import ConsistentCut
from ottla.cluster.object_storage.backups.garbage_collection import GarbageCollection
from ottla.cluster.object_storage.backups.listings import Listing, Listings
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import RestorePoint
from ottla.cluster.object_storage.messages import NAMED_MAX, BackupError, StoragePeers
from ottla.cluster.object_storage.stores import StoreCheck
from ottla.cluster.object_storage.unexpected_errors import UnexpectedErrors
from ottla.common.backoff import Backoff
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.effective_config import store_url
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import LastRestorePoint
from ottla.kraft.metadata.requests import CommitRestorePoint
from ottla.kraft.raft.errors import NotLeaderError

log = get_logger("object_storage")

CHECK_S, RETRY_S_MAX = 1.0, 30.0
COLLECTION_INTERVAL_MS = 6 * 3_600_000
PARTIAL_AFTER_MS = 4000
"""Attempts must have failed for this long before a restore point may be partial. A failover is over by then."""
REPLACE_DAMAGED_MS = 10_000
LISTED_WITH_POINT_MAX = 10_000
"""A store with at most this many objects is listed for each restore point, a larger one beside them."""
LISTING_INTERVAL_MS = 30 * 60_000
LISTING_PAUSE_S = 10.0
_FAILED, _NOT_COLLECTED, _NOT_LISTED = "no restore point", "unused objects not deleted", "store not listed"


class RestorePoints:
    """Writes restore points on a schedule that follows from the metadata, so that a new controller continues it."""

    def __init__(
        self,
        node: StorageDependencies,
        catalog: Catalog,
        listings: Listings,
        store_check: StoreCheck,
        peers: StoragePeers,
        errors: UnexpectedErrors,
    ) -> None:
        self._errors = errors
        self._failing_since_ms: int | None = None
        self._node = node
        self._catalog = catalog
        self._listings = listings
        self._store_check = store_check
        self._without_store: Mapping[int, str] = {}
        """Why nodes have failed the check before the last restore point."""
        self._unchecked_points = 0
        """Counts the restore points with objects that a listing which is running may not cover."""
        self._peers = peers
        self._lock = asyncio.Lock()
        self._collections = asyncio.Queue[GarbageCollection](1)
        self._failures: dict[str, str] = {}
        self._limited_log = RateLimitedLogger(log, LASTING_S)

    def problems(self) -> list[str]:
        """Return why the last attempts have failed."""
        if not self._node.controller.active or not self._node.url:
            return []
        return [f"{event}: {reason}" for event, reason in self._failures.items()]

    def nodes_without_store(self) -> list[str]:
        """Return why other nodes have failed the last check."""
        failures = self._without_store.items() if self._node.controller.active and self._node.url else ()
        return [f"node {node_id} cannot use the store: {reason}" for node_id, reason in failures][:NAMED_MAX]

    async def run_backups(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._collect_garbage())
            tasks.create_task(self._list_when_due())
            tasks.create_task(self._await_nodes_without_store())
            backoff = Backoff(CHECK_S, RETRY_S_MAX)
            while True:
                await asyncio.sleep(backoff.next_s())
                if self._is_due():
                    with suppress(OttlaError):
                        await self.create()
                elif not self._node.controller.active:
                    self._failures.clear()
                    self._without_store = {}
                if _FAILED not in self._failures:
                    backoff.reset()

    def _is_due(self) -> bool:
        node, image = self._node, self._node.metadata.image
        if not node.controller.active or not node.url or self._lock.locked():
            return False
        last = image.last_restore_point
        age_ms = abs(node.clock.wall_ms() - last.time_ms)
        if last.url != node.url or _FAILED in self._failures or age_ms >= node.setting("backup.interval.ms"):
            return True
        if last.is_damaged and age_ms >= REPLACE_DAMAGED_MS and not _has_losses(image):
            return True
        return bool(last.sources) and not any(self._sources(image))

    def _sources(self, image: MetadataImage) -> Iterator[str]:
        chains = (chain for logs in image.remote_logs.values() for remote in logs.values() for chain in remote.chains)
        return (chain.url for chain in chains if not self._node.owns(chain))

    async def create(self) -> RestorePoint:
        """Make one attempt. Raises OttlaError; the schedule then continues the attempts."""
        with self._reporting(_FAILED):
            return await self._create()

    async def _create(self) -> RestorePoint:
        node = self._node
        async with self._lock:
            url = node.require_url()
            await self._check_nodes(url)
            # The metadata may have lost the last ones.
            stored = await self._catalog.restore_points(url, node.cluster_id)
            before = node.metadata.image
            previous, time_ms = before.last_restore_point, node.clock.wall_ms()
            sequence = max([previous.sequence, *(point.sequence for point in stored)]) + 1
            image, incomplete = await self._cut()
            if store_url(image) != url:
                raise BackupError("the object store has just changed")
            point = await self._catalog.save(image, incomplete, sequence, time_ms)
            listing = await self._check_objects(url, image, previous, stored)
            if image.restore != node.metadata.image.restore:
                raise BackupError("the cluster has just been restored")
            last = LastRestorePoint(
                url=url,
                time_ms=time_ms,
                sources=tuple(sorted(set(self._sources(image)))),
                sequence=sequence,
                incomplete=partition_names(incomplete),
                complete_ms=previous.complete_ms if incomplete and previous.url == url else time_ms,
                is_damaged=_has_losses(before),
                loss_reports=previous.loss_reports,
            )
            if listing is not None:
                last = _with_listing(last, listing)
            await node.controller.submit(CommitRestorePoint(restore_point=last))
            took_ms = node.clock.wall_ms() - time_ms
            log.info("restore point written", key=point.key, took_ms=took_ms, incomplete=last.incomplete or None)
            await self._expire(url, point, previous.time_ms)
            return point

    async def _check_objects(
        self, url: str, image: MetadataImage, previous: LastRestorePoint, stored: Iterable[RestorePoint]
    ) -> Listing | None:
        """Return the listing that covers the objects of a new restore point, or None if the store needs one."""
        with suppress(OttlaError), self._reporting(_NOT_LISTED):
            if (listing := await self._listings.list_store(url, [image], LISTED_WITH_POINT_MAX)) is not None:
                return listing
            for point in [point for point in stored if (point.sequence, url) == (previous.sequence, previous.url)][-1:]:
                saved = await self._catalog.load(url, point)
                has_losses = await self._listings.look_up_new_objects(url, image, saved.image)
                return Listing(previous.listed_ms, previous.listed_reports, has_losses)
        self._unchecked_points += 1
        return None

    async def _check_nodes(self, url: str) -> None:
        """Note the nodes that cannot use the store. If this one cannot, another voter must write the restore points."""
        node, has_failed_before = self._node, _FAILED in self._failures
        try:
            self._without_store = await self._store_check.failing_nodes(url)
            if (reason := self._without_store.get(node.config.node_id)) is not None:
                raise BackupError(reason)
        except OttlaError:
            self._without_store = {}
            with_access = await self._store_check.nodes_with_access(url) if has_failed_before else set()
            if node.config.node_id not in with_access and (voters := with_access & node.driver.node.membership.voters):
                log.warning("transferring the quorum's leadership: this node cannot use the object store")
                node.driver.transfer_leadership(node.rng.choice(sorted(voters)))
            raise

    async def _await_nodes_without_store(self) -> None:
        """Write a restore point when all nodes can use the store again, because the next one may be far away."""
        while True:
            await asyncio.sleep(RETRY_S_MAX)
            if self._without_store and self._node.controller.active and not self._lock.locked():
                # `nodes_without_store` still has the reason.
                with suppress(OttlaError):
                    await self._store_check.check_nodes(self._node.require_url())
                    await self.create()

    async def _cut(self) -> tuple[MetadataImage, set[tuple[str, int]]]:
        now_ms = self._node.clock.now_ms()
        since_ms = now_ms if self._failing_since_ms is None else self._failing_since_ms
        self._failing_since_ms = since_ms
        may_be_partial = now_ms - since_ms >= PARTIAL_AFTER_MS
        if self._without_store and not may_be_partial:
            node_id, reason = min(self._without_store.items())
            raise BackupError(f"node {node_id}: {reason}")
        cut = ConsistentCut(self._node, self._peers, self._without_store, may_be_partial=may_be_partial)
        try:
            image = await cut.upload()
        except NotLeaderError as error:
            self._failing_since_ms = None
            raise BackupError("the active controller has just changed") from error
        if not cut.incomplete and not self._without_store:
            self._failing_since_ms = None
        return image, cut.incomplete

    async def _list_when_due(self) -> None:
        node = self._node
        while True:
            await asyncio.sleep(CHECK_S)
            last = node.metadata.image.last_restore_point
            is_due = _NOT_LISTED in self._failures or not last.is_listed(node.clock.wall_ms(), LISTING_INTERVAL_MS)
            if is_due and node.controller.active and last.url == node.url != "":
                with suppress(OttlaError), self._reporting(_NOT_LISTED):
                    await self._list_whole_store()
                await asyncio.sleep(LISTING_PAUSE_S)

    async def _list_whole_store(self) -> None:
        """Check what the newest restore point needs, and what later ones will need of the present objects."""
        node = self._node
        before, images = node.metadata.image.last_restore_point, list[MetadataImage]()
        unchecked_points = self._unchecked_points
        points = [] if before.is_damaged else await self._catalog.restore_points(before.url, node.cluster_id)
        for point in [point for point in points if point.sequence == before.sequence][-1:]:
            images.append((await self._catalog.load(before.url, point)).image)
        listing = await self._listings.list_store(before.url, [*images, node.metadata.image])
        assert listing is not None
        async with self._lock:
            last = node.metadata.image.last_restore_point
            if (last.url, last.listed_ms, self._unchecked_points) == (before.url, before.listed_ms, unchecked_points):
                await node.controller.submit(CommitRestorePoint(restore_point=_with_listing(last, listing)))

    async def _expire(self, url: str, newest: RestorePoint, previous_ms: int) -> None:
        with suppress(OttlaError), self._reporting("old restore points not deleted"):
            retained = await self._catalog.delete_expired(url)
            is_due = newest.time_ms // COLLECTION_INTERVAL_MS != previous_ms // COLLECTION_INTERVAL_MS
            if (is_due or _NOT_COLLECTED in self._failures) and retained[-1:] == [newest] and self._collections.empty():
                self._collections.put_nowait(GarbageCollection(self._node, self._catalog, url, retained))

    async def _collect_garbage(self) -> None:
        while collection := await self._collections.get():
            with suppress(OttlaError), self._reporting(_NOT_COLLECTED):
                if deleted := await collection.delete_unused():
                    log.info("unused objects deleted", objects=deleted)

    @contextmanager
    def _reporting(self, event: str) -> Iterator[None]:
        """Log the block's error before it is raised, and keep it for `problems` until such a block succeeds."""
        try:
            with self._errors.as_job_failure():
                yield
        except OttlaError as error:
            self._failures[event] = str(error)
            self._limited_log.write(logging.WARNING, event, reason=str(error))
            raise
        else:
            self._failures.pop(event, None)


def partition_names(partitions: Collection[tuple[str, int]]) -> str:
    """Name the first of some partitions, given by topic and number."""
    names = ", ".join(f"{topic}-{number}" for topic, number in sorted(partitions)[:NAMED_MAX])
    return names + (f" and {len(partitions) - NAMED_MAX} more" if len(partitions) > NAMED_MAX else "")


def _has_losses(image: MetadataImage) -> bool:
    return any(remote.losses for logs in image.remote_logs.values() for remote in logs.values())


def _with_listing(point: LastRestorePoint, listing: Listing) -> LastRestorePoint:
    is_damaged = point.is_damaged or listing.has_losses
    return replace(point, listed_ms=listing.began_ms, listed_reports=listing.loss_reports, is_damaged=is_damaged)
