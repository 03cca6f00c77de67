"""Deletes this cluster's objects that neither the metadata nor a kept restore point needs.

It reads no manifest: the name of an object has its offsets.
"""

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.object_storage.backups.catalog import Catalog
from ottla.cluster.object_storage.backups.expiry import UsedOffsets
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import (
    RESTORE_POINTS,
    LostOffsets,
    RestorePoint,
    logs_folder,
    lost_folder,
    partition_folder,
)
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.remote_log import RemoteState
from ottla.object_store.store import DamagedObjectError, MissingObjectError

MIN_AGE_MS = 24 * 3_600_000
"""A younger object may still be committed."""


class GarbageCollection:
    """One run. Create it between two cuts: later restore points need only what the metadata names then, or is newer."""

    def __init__(self, node: StorageDependencies, catalog: Catalog, url: str, retained: list[RestorePoint]) -> None:
        self._node = node
        self._catalog = catalog
        self._url = url
        self._retained = retained
        self._image = node.metadata.image
        self._used = UsedOffsets()
        self._searched: set[str] = set()
        """The folders of partitions that may need objects which the metadata has lost."""

    async def delete_unused(self) -> int:
        """Return the number of deleted objects. Raises OttlaError, also if a kept restore point cannot be read."""
        node, stores = self._node, self._catalog.stores
        await self._mark(self._image)
        for point in self._retained:
            self._used.add_point(point)
            try:
                await self._mark((await self._catalog.load(self._url, point)).image)
            except DamagedObjectError as error:
                raise DamagedObjectError(f"{error}: delete this object, or put an intact copy back") from error
            except MissingObjectError:
                # It may have expired since.
                present = await self._catalog.restore_points(self._url, node.cluster_id)
                if point in present or not present:
                    raise
        # A topic may have been restored from a restore point that has expired since.
        await node.driver.read()
        await self._mark(node.metadata.image)
        # Ages are measured by the store's own clock.
        points = stores.listing(self._url, f"{RESTORE_POINTS}/{node.cluster_id}")
        now_ms = max([stored.modified_ms async for stored in points if stored.key == self._retained[-1].key], default=0)
        deleted = 0
        for folder in (logs_folder(node.cluster_id), lost_folder(node.cluster_id)):
            async for stored in stores.listing(self._url, folder):
                if not self._is_needed(stored.key) and now_ms - stored.modified_ms > MIN_AGE_MS:
                    with stores.using(self._url) as store:
                        await store.delete(stored.key)
                    deleted += 1
        return deleted

    def _is_needed(self, key: str) -> bool:
        note = LostOffsets.parse(key, self._url)
        if note and not (note.is_in_store(self._url) and f"/{self._node.cluster_id}/" in note.folder):
            # The restore points of another store or cluster may need it for any time.
            return True
        return self._used.is_needed(key) or key.rsplit("/", 2)[0] in self._searched

    async def _mark(self, image: MetadataImage) -> None:
        logs = ((topic_id, *entry) for topic_id, logs in image.remote_logs.items() for entry in logs.items())
        async for topic_id, number, log in in_slices(logs):
            self._used.add_log(topic_id, log)
            if log.state is RemoteState.SEARCHING:
                self._searched.add(partition_folder(self._node.cluster_id, topic_id, number))
