"""The restore points in a store. Each is one object: a snapshot of the metadata with the remote logs of its cut."""

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from ottla import formats
from ottla.cluster.object_storage.chains.object_format import damaged, digest
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import RESTORE_POINTS, RestorePoint, cluster_key
from ottla.cluster.object_storage.stores import Stores
from ottla.kraft.metadata import records
from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.effective_config import store_url
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage, snapshot_records
from ottla.object_store.urls import normalized_url

RESTORE_POINT_BYTES_MAX = 256 << 20
_VERSION = b"\x01"


class SavedMetadata(NamedTuple):
    """The content of a restore point. static: the broker settings of the node that has written it."""

    image: MetadataImage
    static: Mapping[str, str]


class Catalog:
    """Lists, reads, writes and deletes restore points. All methods raise ObjectStoreError."""

    def __init__(self, node: StorageDependencies, stores: Stores) -> None:
        self.stores = stores
        self.in_use = asyncio.Lock()
        """No restore point expires between its choice for a restore and the commit of that restore."""
        self._node = node

    def checked_url(self, url: str) -> str:
        """Return the URL that a client has given, or for "" that of the cluster. Raises InvalidRequestError."""
        try:
            return normalized_url(url) if url else self._node.require_url()
        except ValueError as error:
            raise InvalidRequestError(f"the URL of the backup is invalid: {error}") from None

    async def restore_points(self, url: str, cluster_id: str = "") -> list[RestorePoint]:
        """Return the restore points of one cluster or of all, oldest first."""
        listing = self.stores.listing(url, f"{RESTORE_POINTS}/{cluster_id}".removesuffix("/"))
        points = [point async for stored in listing if (point := RestorePoint.parse(stored.key))]
        return sorted(points, key=lambda point: point.time_ms)

    async def save(self, image: MetadataImage, time_ms: int) -> RestorePoint:
        """Write a restore point to the store that the image names."""
        point, data = await self._node.disk.work(partial(_encode, image, self._node.config.static, time_ms))
        with self.stores.using(store_url(image)) as store:
            if image.last_restore_point.url != store.url:
                await store.put(cluster_key(image.cluster_id), _VERSION)
            await store.put(point.key, data)
        return point

    async def load(self, url: str, point: RestorePoint) -> SavedMetadata:
        """Read a restore point. Also raises UnknownFormatError, UnreadableMetadataError."""
        with self.stores.using(url) as store:
            data = await store.get(point.key, 0, RESTORE_POINT_BYTES_MAX)
            return await self._node.disk.work(partial(_decode, data, url, point))

    def is_expired(self, point: RestorePoint) -> bool:
        """Return whether a restore point of this cluster is older than `backup.retention.ms`."""
        clock = self._node.clock
        return clock.may_delete and clock.wall_ms() - point.time_ms > int(self._node.setting("backup.retention.ms"))

    async def delete_expired(self, url: str, newest: RestorePoint) -> list[RestorePoint]:
        """Delete the old restore points of this cluster, and return the others."""
        kept = []
        async with self.in_use:
            for point in await self.restore_points(url, self._node.cluster_id):
                if point.time_ms < newest.time_ms and self.is_expired(point):
                    with self.stores.using(url) as store:
                        await store.delete(point.key)
                else:
                    kept.append(point)
        return kept


def _encode(image: MetadataImage, static: Mapping[str, str], time_ms: int) -> tuple[RestorePoint, bytes]:
    snapshot = records.encode(snapshot_records(replace(image, term_starts=())), image.metadata_level)
    data = _VERSION + msgspec.msgpack.encode((store_url(image), dict(static), snapshot))
    partitions = sum(len(topic.partitions) for topic in image.topics_by_id.values())
    size_bytes = sum(log.size_bytes for logs in image.remote_logs.values() for log in logs.values())
    return RestorePoint(image.cluster_id, time_ms, len(image.topics_by_id), partitions, size_bytes, digest(data)), data


def _decode(data: memoryview, url: str, point: RestorePoint) -> SavedMetadata:
    where = f"{url}/{point.key}"
    if not data or digest(data) != point.digest:
        raise damaged(where, "its metadata")
    formats.RESTORE_POINT.check(data[0], where)
    delta = MetadataDelta(EMPTY_IMAGE)
    try:
        saved_url, static, snapshot = msgspec.msgpack.decode(data[1:], type=tuple[str, dict[str, str], bytes])
        for record in records.decode(snapshot):
            if isinstance(record, records.RemoteLogRecord):
                # The backup may have been copied to another bucket or folder.
                chains = tuple(
                    replace(chain, url=url if chain.url == saved_url else normalized_url(chain.url))
                    for chain in record.log.chains
                )
                record = replace(record, log=replace(record.log, chains=chains))
            delta.replay(record)
    except (msgspec.MsgspecError, ValueError) as error:
        raise damaged(where, "its metadata") from error
    return SavedMetadata(delta.apply(0, 0), static)
