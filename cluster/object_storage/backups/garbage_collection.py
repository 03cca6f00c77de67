"""Deletes this cluster's objects that neither the metadata nor a kept restore point needs.

It reads no manifest. An object is needed if it overlaps the offsets for which some topic uses its folder. These have no
end for the topic that uploads there. So objects whose commits were lost in a recovery of the quorum stay, and so does
the last upload of a deposed leader.
"""

from math import inf
from uuid import UUID

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.object_storage.backups.catalog import Catalog
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import RESTORE_POINTS, ObjectName, RestorePoint, logs_folder
from ottla.kraft.metadata.image import MetadataImage
from ottla.object_store.store import MissingObjectError

MIN_AGE_MS = 24 * 3_600_000
"""A younger object may still be committed."""


class GarbageCollection:
    """One run. Create it between two cuts: later restore points need only what the metadata names then, or is newer."""

    def __init__(self, node: StorageDependencies, catalog: Catalog, url: str, kept: list[RestorePoint]) -> None:
        self._node = node
        self._catalog = catalog
        self._url = url
        self._kept = kept
        self._image = node.metadata.image
        self._used: dict[str, dict[UUID, tuple[int, float]]] = {}
        """The first offset and the end, by folder and topic id. A restored topic shares the folder of its original."""

    async def delete_unused(self) -> int:
        """Return the number of deleted objects. Raises OttlaError, also if a kept restore point cannot be read."""
        node, stores = self._node, self._catalog.stores
        await self._mark(self._image)
        for point in self._kept:
            try:
                await self._mark((await self._catalog.load(self._url, point)).image)
            except MissingObjectError:
                if not self._catalog.is_expired(point):
                    raise
        # A topic may have been restored from a restore point that has expired since.
        await node.driver.read()
        await self._mark(node.metadata.image)
        # Ages are measured by the store's own clock.
        points = stores.listing(self._url, f"{RESTORE_POINTS}/{node.cluster_id}")
        now_ms = max([stored.modified_ms async for stored in points if stored.key == self._kept[-1].key], default=0)
        deleted = 0
        async for stored in stores.listing(self._url, logs_folder(node.cluster_id)):
            name, used = ObjectName.parse(stored.key), self._used.get(stored.key.rpartition("/")[0], {}).values()
            is_needed = name and any(start < name.end_offset and name.base_offset < end for start, end in used)
            if not is_needed and now_ms - stored.modified_ms > MIN_AGE_MS:
                with stores.using(self._url) as store:
                    await store.delete(stored.key)
                deleted += 1
        return deleted

    async def _mark(self, image: MetadataImage) -> None:
        logs = ((topic_id, log) for topic_id, logs in image.remote_logs.items() for log in logs.values())
        async for topic_id, log in in_slices(logs):
            # The URL is not compared, because two URLs may lead to one store.
            for chain in log.chains:
                used = self._used.setdefault(chain.folder, {})
                start, end = used.get(topic_id) or (log.start_offset, inf if f"/{topic_id}/" in chain.folder else 0)
                used[topic_id] = min(start, log.start_offset), max(end, chain.end_offset)
