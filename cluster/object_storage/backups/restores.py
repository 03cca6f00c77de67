"""Chooses a restore point, and lets the controller restore its metadata. It only reads from the source."""

from datetime import UTC, datetime

from ottla.cluster.object_storage.backups.catalog import Catalog, SavedMetadata
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import RestorePoint
from ottla.cluster.object_storage.messages import Restore, StorageReply
from ottla.cluster.object_storage.stores import StoreCheck
from ottla.kraft.metadata.errors import InvalidRequestError, ResourceNotFoundError
from ottla.kraft.metadata.replies import Refused, Restored
from ottla.kraft.metadata.requests import RestoreMetadata
from ottla.object_store.store import DamagedObjectError


async def restore(
    node: StorageDependencies, catalog: Catalog, store_check: StoreCheck, request: Restore
) -> StorageReply:
    """Return the restore point, and notes for the user. For one topic, the counts are its own. Raises OttlaError."""
    if request.new_name and not request.topic:
        raise InvalidRequestError(f"the new name {request.new_name!r} needs the topic to restore: add --topic")
    url = catalog.checked_url(request.url)
    async with catalog.in_use:
        points = _candidates(node, await catalog.restore_points(url), request, url)
        point, saved = await _newest(catalog, url, points, request.topic)
        await store_check.check_readable(url, point.key)
        change = RestoreMetadata(
            key=point.key,
            saved=saved.image,
            static=saved.static,
            now_ms=node.clock.wall_ms(),
            topic=request.topic,
            new_name=request.new_name or request.topic,
            validate_only=request.validate_only,
        )
        first = reply = await _submit(node, change)
        while reply.more:
            reply = await _submit(node, change)
    if (topic := saved.image.topic(request.topic)) is not None:
        size_bytes = sum(log.size_bytes for log in saved.image.remote_logs.get(topic.topic_id, {}).values())
        point = point._replace(topics=1, partitions=len(topic.partitions), size_bytes=size_bytes)
    return StorageReply(restore_point=point, notes=first.notes)


async def _submit(node: StorageDependencies, change: RestoreMetadata) -> Restored:
    reply = (await node.controller.submit(change)).reply
    if isinstance(reply, Refused):
        raise reply.refusal.to_error()
    assert isinstance(reply, Restored), reply
    return reply


def _candidates(
    node: StorageDependencies, points: list[RestorePoint], request: Restore, url: str
) -> list[RestorePoint]:
    """Return the restore points of the source that are not too new, oldest first."""
    image = node.metadata.image
    cluster_id = request.cluster_id or (node.cluster_id if request.topic and not request.url else "")
    points = [point for point in points if point.topics and cluster_id in ("", point.cluster_id)]
    if not request.topic:
        # A replacement of a lost cluster has its settings, and so writes restore points to the same URL.
        points = [point for point in points if point.cluster_id != node.cluster_id]
        begun = [point for point in points if point.key == image.restore.key]
        if begun and request.at_ms is None:
            return begun
    newest = {point.cluster_id: point for point in points}
    if len(newest) > 1:
        choices = ", ".join(
            f"{point.cluster_id} ({point.topics} topics at {_time(point)})" for point in newest.values()
        )
        raise InvalidRequestError(f"several clusters have backups in {url}: choose one with --cluster-id: {choices}")
    if not points:
        whose = f"cluster {cluster_id}" if cluster_id else "any cluster" if request.topic else "another cluster"
        raise ResourceNotFoundError(f"{url} has no restore point with topics of {whose}: check the URL")
    if request.at_ms is not None and request.at_ms < points[0].time_ms:
        raise ResourceNotFoundError(
            f"the oldest restore point of cluster {points[0].cluster_id} is from {_time(points[0])}: give a later "
            "time, or another cluster with --cluster-id"
        )
    return [point for point in points if request.at_ms is None or point.time_ms <= request.at_ms]


async def _newest(
    catalog: Catalog, url: str, points: list[RestorePoint], topic: str
) -> tuple[RestorePoint, SavedMetadata]:
    for point in reversed(points):
        try:
            saved = await catalog.load(url, point)
        except DamagedObjectError as error:
            raise InvalidRequestError(f"{error}, or give a time before {_time(point)} with --at") from error
        if not topic or saved.image.topic(topic):
            return point, saved
    raise ResourceNotFoundError(
        f"no restore point from {_time(points[0])} to {_time(points[-1])} has the topic {topic!r}: check its name"
    )


def _time(point: RestorePoint) -> str:
    return f"{datetime.fromtimestamp(point.time_ms / 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
