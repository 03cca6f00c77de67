"""Chooses a restore point, and lets the controller restore its metadata. It only reads from the source."""

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from uuid import UUID

from msgspec.structs import replace

from ottla.cluster.object_storage.backups.catalog import Catalog, KnownLoss, SavedMetadata
from ottla.cluster.object_storage.backups.restore_points import partition_names
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import RestorePoint
from ottla.cluster.object_storage.messages import NAMED_MAX, DescribeDownloads, Restore, StoragePeers, StorageReply
from ottla.cluster.object_storage.stores import StoreCheck, call_nodes
from ottla.cluster.peers.rpc import ATTEMPT_S
from ottla.common.wording import counted
from ottla.kraft.metadata.cluster_defaults import KAFKA, chosen_defaults
from ottla.kraft.metadata.errors import InvalidRequestError, ResourceNotFoundError
from ottla.kraft.metadata.replies import Restored
from ottla.kraft.metadata.requests import RestoreMetadata
from ottla.kraft.metadata.topic_names import TRANSACTIONS_TOPIC
from ottla.object_store.store import DamagedObjectError


async def restore(
    node: StorageDependencies, catalog: Catalog, store_check: StoreCheck, peers: StoragePeers, request: Restore
) -> StorageReply:
    """Return the restore point, and notes for the user. For one topic, the counts are its own. Raises OttlaError."""
    if request.new_name and not request.topic:
        raise InvalidRequestError(f"the new name {request.new_name!r} needs the topic to restore: add --topic")
    url = catalog.checked_url(request.url)
    async with catalog.in_use:
        points = _candidates(node, await catalog.restore_points(url), request, url)
        if request.topic:
            points = await _points_of_topic(catalog, url, points, request)
        point, saved = await _choose(catalog, url, points, request, node.metadata.image.restore.key)
        if _loses_protection(node, saved) and not request.allow_insecure:
            raise InvalidRequestError(
                f"cluster {point.cluster_id} checked ACLs, but this cluster has no authorizer, so every client could "
                "read the restored records: set authorizer.class.name=standard on its nodes, or add --allow-insecure"
            )
        await store_check.check_readable(url, point.key)
        losses = await catalog.known_losses(url, point, request.topic)
        change = RestoreMetadata(
            key=point.key,
            saved=saved.image,
            static=saved.static,
            now_ms=node.clock.wall_ms(),
            topic=request.topic,
            new_name=request.new_name or request.topic,
            validate_only=request.validate_only,
            incomplete=saved.incomplete,
            keep_in_store=request.keep_in_store,
            free_bytes=await _free_bytes(node, peers),
        )
        if not request.topic and not request.validate_only:
            # The topics may need several entries, and must all fit before the first one is written.
            await _submit(node, replace(change, validate_only=True))
        first = reply = await _submit(node, change)
        while reply.more:
            reply = await _submit(node, change)
    if (topic := saved.image.topic(request.topic)) is not None:
        size_bytes = sum(log.size_bytes for log in saved.image.remote_logs.get(topic.topic_id, {}).values())
        point = point._replace(topics=1, partitions=len(topic.partitions), size_bytes=size_bytes)
        point = point._replace(incomplete_partitions=len(_incomplete(saved, request.topic)))
    notes = [*first.notes, *_warnings(node, point, saved, request.topic, losses)]
    return StorageReply(restore_point=point, notes=notes, is_damaged=bool(losses))


def _warnings(
    node: StorageDependencies, point: RestorePoint, saved: SavedMetadata, topic: str, losses: Sequence[KnownLoss]
) -> Iterator[str]:
    if losses:
        named = ", ".join(map(str, losses[:NAMED_MAX]))
        more = f" and {len(losses) - NAMED_MAX} more" if len(losses) > NAMED_MAX else ""
        yield (
            f"WARNING: this restore point is damaged: the store has lost {named}{more}. "
            "The restore waits there for the objects or for `ottla backup accept-loss`. `ottla backup list` may show "
            "an intact restore point for --at."
        )
    elif point.cluster_id == node.cluster_id and node.metadata.image.last_restore_point.is_damaged:
        yield "WARNING: the store has lost objects, which this restore point may need: `ottla backup verify` checks it."
    if incomplete := _incomplete(saved, topic):
        yield (
            f"WARNING: this restore point is partial; missing or older in it: {partition_names(incomplete)}. "
            "It may hold parts of transactions, and groups may miss records."
            + ("" if topic else " Group offsets are lowered to the restored ends.")
        )
    if not topic and chosen_defaults(saved.image.cluster_config) == KAFKA:
        yield (
            "The source had Kafka's defaults, and this cluster takes them over: records and idle groups without their "
            "own retention expire after seven days. `ottla cluster describe` then says how to keep them."
        )
    if _loses_protection(node, saved):
        yield (
            "WARNING: the source checked ACLs, but this cluster has no authorizer.class.name: every client can read "
            "the restored records (docs/operations/access.md)."
        )


def _loses_protection(node: StorageDependencies, saved: SavedMetadata) -> bool:
    return saved.has_authorizer and not node.config.authorizer_class_name


async def _free_bytes(node: StorageDependencies, peers: StoragePeers) -> dict[int, int]:
    live = [broker.node_id for broker in node.metadata.image.brokers.values() if not broker.fenced]
    replies = await call_nodes(peers, dict.fromkeys(live, DescribeDownloads()), ATTEMPT_S)
    return {node_id: reply.free_bytes for node_id, reply in zip(live, replies, strict=True)}


async def _submit(node: StorageDependencies, change: RestoreMetadata) -> Restored:
    reply = (await node.controller.submit(change)).reply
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
            f"{point.cluster_id} ({counted(point.topics, 'topic')} at {_time(point)})" for point in newest.values()
        )
        raise InvalidRequestError(f"several clusters have backups in {url}: choose one with --cluster-id: {choices}")
    if not points:
        whose = f"cluster {cluster_id}" if cluster_id else "any cluster" if request.topic else "another cluster"
        raise ResourceNotFoundError(f"{url} has no restore point with topics of {whose}: check the URL")
    oldest = min(points, key=lambda point: point.time_ms)
    if request.at_ms is not None and request.at_ms < oldest.time_ms:
        raise ResourceNotFoundError(
            f"the oldest restore point of cluster {oldest.cluster_id} is from {_time(oldest)}: give a later "
            "time, or another cluster with --cluster-id"
        )
    return [point for point in points if request.at_ms is None or point.time_ms <= request.at_ms]


async def _points_of_topic(
    catalog: Catalog, url: str, points: list[RestorePoint], request: Restore
) -> list[RestorePoint]:
    """Return the restore points up to the newest one that has the topic."""
    named, errors = await catalog.topics_named(url, points, request.topic)
    topics = {point: topic for point, topic in named.items() if request.topic_id in (None, topic.topic_id)}
    chosen = list(topics)[-1] if topics else None
    for point, error in errors.items():
        if chosen is None or (point.sequence, point.time_ms) > (chosen.sequence, chosen.time_ms):
            raise InvalidRequestError(f"{error}, and may have this topic: give a time before {_time(point)} with --at")
        if request.at_ms is None and request.topic_id is None:
            raise InvalidRequestError(
                f"{error}, and may have an earlier topic with this name: "
                "for the last one, add --at with its time from `ottla backup list`"
            )
    if chosen is None:
        raise ResourceNotFoundError(
            f"no restore point from {_time(points[0])} to {_time(points[-1])} has the topic {request.topic!r}"
            + (
                f" with the id {request.topic_id}: check both"
                if request.topic_id
                else ": check its name, or give a previous store with --from"
            )
        )
    if len(topics) > 1 and (request.at_ms is None or points[-1] not in topics):
        choices = ", ".join(
            f"{topic.topic_id} ({topic.size_bytes} bytes at {_time(point)})"
            for point, topic in list(topics.items())[-10:]
        )
        raise InvalidRequestError(
            f"earlier topics had the name {request.topic}, too: choose one with --topic-id: {choices}"
        )
    return points[: points.index(chosen) + 1]


async def _choose(
    catalog: Catalog, url: str, points: list[RestorePoint], request: Restore, begun_key: str
) -> tuple[RestorePoint, SavedMetadata]:
    """Return the newest restore point. If it is partial, the request must choose between it and a complete one."""
    newest, saved = points[-1], await _load(catalog, url, points[-1])
    incomplete = _incomplete(saved, request.topic)
    if not incomplete or request.partial or (newest.key == begun_key and not request.topic):
        return newest, saved
    problem = f"the restore point of {_time(newest)} is partial; missing or older in it: {partition_names(incomplete)}"
    point = next((point for point in reversed(points) if not point.incomplete_partitions), None)
    if point is not None:
        complete = await _load(catalog, url, point)
        if not request.topic or _topic_id(complete, request.topic) == _topic_id(saved, request.topic):
            if request.partial is None:
                raise InvalidRequestError(
                    f"{problem}. Add --partial for it, or --complete for the one of {_time(point)}"
                )
            return point, complete
    raise InvalidRequestError(f"{problem}. There is no complete one before it: add --partial")


async def _load(catalog: Catalog, url: str, point: RestorePoint) -> SavedMetadata:
    try:
        return await catalog.load(url, point)
    except DamagedObjectError as error:
        raise InvalidRequestError(f"{error}: give a time before {_time(point)} with --at") from error


def _topic_id(saved: SavedMetadata, name: str) -> UUID | None:
    return topic.topic_id if (topic := saved.image.topic(name)) else None


def _incomplete(saved: SavedMetadata, topic: str) -> list[tuple[str, int]]:
    """Without a coordinator's partition, any topic may lack the marker of a committed transaction."""
    return [(name, number) for name, number in saved.incomplete if not topic or name in (topic, TRANSACTIONS_TOPIC)]


def _time(point: RestorePoint) -> str:
    return f"{datetime.fromtimestamp(point.time_ms / 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
