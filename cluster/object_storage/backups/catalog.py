"""The restore points in a store. Each is one object: a snapshot of the metadata with the remote logs of its cut."""

import asyncio
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from itertools import pairwise
from typing import NamedTuple
from uuid import UUID

import msgspec
from msgspec.structs import replace

from ottla.cluster.object_storage.backups.expiry import expired_points
from ottla.cluster.object_storage.chains.chain_store import LOST
from ottla.cluster.object_storage.chains.lost_objects import LostObjects
from ottla.cluster.object_storage.chains.object_format import damaged, digest
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import RESTORE_POINTS, LostOffsets, RestorePoint, cluster_key
from ottla.cluster.object_storage.leaders.commits import RemoteLogCommits
from ottla.cluster.object_storage.messages import LISTING_AGE_MAX_MS
from ottla.cluster.object_storage.stores import Stores
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.common import formats
from ottla.common.concurrency import run_to_their_ends
from ottla.errors import OttlaError
from ottla.kraft.metadata import records
from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.effective_config import store_url
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage, snapshot_records
from ottla.kraft.metadata.remote_log import Loss, overlap
from ottla.migrations.object_store import long_point_content
from ottla.object_store.store import DamagedObjectError
from ottla.object_store.urls import normalized_url

RESTORE_POINT_BYTES_MAX = 256 << 20
READS_MAX = 16
_VERSION = b"\x01"


class SavedMetadata(NamedTuple):
    """The content of a restore point."""

    image: MetadataImage
    static: Mapping[str, str]
    """The broker settings of the node that has written it."""
    incomplete: tuple[tuple[str, int], ...]
    """The topic and number of the partitions that are missing or older."""
    has_authorizer: bool


class SavedTopic(NamedTuple):
    """A topic in a restore point."""

    topic_id: UUID
    partitions: int
    size_bytes: int


class KnownLoss(NamedTuple):
    """Records of a restore point that were found lost."""

    topic: str
    partition: int
    offsets: range
    note: LostOffsets

    def __str__(self) -> str:
        return f"the offsets {self.offsets.start} to {self.offsets.stop - 1} of {self.topic}-{self.partition}"


class _Content(msgspec.Struct, array_like=True):
    """A restore point as it is stored."""

    url: str
    static: dict[str, str]
    has_authorizer: bool
    incomplete: tuple[tuple[str, int], ...]
    topics: dict[str, SavedTopic]
    """Repeats a part of the snapshot, which takes long to decode."""
    snapshot: bytes


_content_decoder = msgspec.msgpack.Decoder(_Content)


class Catalog:
    """Lists, reads, writes and deletes restore points. All methods raise ObjectStoreError."""

    def __init__(
        self, node: StorageDependencies, stores: Stores, commits: RemoteLogCommits, lost_objects: LostObjects
    ) -> None:
        self._lost_objects = lost_objects
        self._commits = commits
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
        """Return the restore points of one cluster or of all, each cluster's oldest first."""
        last, own_id = self._node.metadata.image.last_restore_point, self._node.cluster_id
        listing = self.stores.listing(url, f"{RESTORE_POINTS}/{cluster_id}".removesuffix("/"))
        points = [point async for stored in listing if (point := RestorePoint.parse(stored.key))]
        if cluster_id in ("", own_id) and not any(
            point.cluster_id == own_id and point.sequence >= last.sequence for point in points
        ):
            await self._report_if_newest(url, last.sequence, "the store does not list the newest restore point")
        return sorted(points, key=lambda point: (point.cluster_id, point.sequence, point.time_ms))

    async def save(
        self, image: MetadataImage, incomplete: Iterable[tuple[str, int]], sequence: int, time_ms: int
    ) -> RestorePoint:
        """Write a restore point to the store that the image names, and read it back."""
        config = self._node.config
        saved = SavedMetadata(image, config.static, tuple(sorted(incomplete)), bool(config.authorizer_class_name))
        point, data = await self._node.disk.work(partial(_encode, saved, sequence, time_ms))
        with self.stores.using(store_url(image)) as store:
            if image.last_restore_point.url != store.url:
                await store.put(cluster_key(image.cluster_id), _VERSION)
            await store.put(point.key, data)
            try:
                await self._read(store.url, point)
            except DamagedObjectError:
                await store.delete(point.key)
                raise
        return point

    async def _read(self, url: str, point: RestorePoint) -> _Content:
        try:
            with self.stores.using(url) as store:
                data = await store.get(point.key, 0, RESTORE_POINT_BYTES_MAX)
                return await self._node.disk.work(partial(_decode, data, f"{url}/{point.key}", point))
        except LOST as error:
            if point.cluster_id == self._node.cluster_id:
                await self._report_if_newest(url, point.sequence, str(error))
            raise

    async def _report_if_newest(self, url: str, sequence: int, reason: str) -> None:
        last = self._node.metadata.image.last_restore_point
        if (last.url, last.sequence, last.is_damaged) == (url, sequence, False) and url == self._node.url:
            # A report without offsets marks only the restore point.
            await self._commits.report_losses(TopicIdPartition(UUID(int=0), 0), [Loss(0, 0, reason)])

    async def load(self, url: str, point: RestorePoint) -> SavedMetadata:
        """Read a restore point. Also raises UnknownFormatError, UnreadableMetadataError."""
        try:
            return await self._node.disk.work(partial(_replay, await self._read(url, point), url, point))
        except DamagedObjectError:
            await self._lost_objects.note_damaged_point(url, point)
            raise

    async def topics_named(
        self, url: str, points: Sequence[RestorePoint], name: str
    ) -> tuple[dict[RestorePoint, SavedTopic], dict[RestorePoint, OttlaError]]:
        """Return each topic that had a name, by the newest of these restore points that has it, oldest first. The
        second result has the damaged restore points that it has met.

        A topic id never returns, so the restore points between two with the same id are not read.
        """
        errors: dict[RestorePoint, OttlaError] = {}

        async def read(point: RestorePoint) -> SavedTopic | None:
            try:
                return (await self._read(url, point)).topics.get(name)
            except LOST as error:
                errors[point] = error
                return None

        topics = await _read_changes(points, read, lambda topic: topic and topic.topic_id)
        newest = {topic.topic_id: (index, topic) for index, topic in sorted(topics.items()) if topic}
        return {points[index]: topic for index, topic in sorted(newest.values())}, errors

    async def known_losses(self, url: str, point: RestorePoint, topic: str = "") -> list[KnownLoss]:
        """Return the records of a restore point, or of one of its topics, that were found lost. Raises as `load`."""
        notes = await self._lost_objects.notes(url, point.cluster_id)
        losses = await self._losses_in(url, point, notes) if notes else []
        # Several notes may name the same offsets.
        return list({str(loss): loss for loss in losses if topic in ("", loss.topic)}.values())

    async def _losses_in(self, url: str, point: RestorePoint, notes: Sequence[LostOffsets]) -> list[KnownLoss]:
        return await self._node.disk.work(partial(_known_losses, (await self.load(url, point)).image, notes))

    async def damaged_points(self, url: str, points: Sequence[RestorePoint]) -> set[RestorePoint]:
        """Return those of one cluster's restore points, given oldest first, that need records which were found lost."""
        if not points or not (notes := await self._lost_objects.notes(url, points[0].cluster_id)):
            return set()

        async def read(point: RestorePoint) -> frozenset[LostOffsets] | None:
            try:
                return frozenset(loss.note for loss in await self._losses_in(url, point, notes))
            except LOST:
                return None

        sequences = [point.sequence for point in points]
        noted = {bisect_left(sequences, note.sequence) + later for note in notes for later in range(3)}
        needed = await _read_changes(points, read, lambda needed_notes: needed_notes, noted)
        damaged, is_damaged = set[RestorePoint](), False
        for index, point in enumerate(points):
            if is_damaged := needed[index] != frozenset() if index in needed else is_damaged:
                damaged.add(point)
        return damaged

    async def delete_expired(self, url: str) -> list[RestorePoint]:
        """Delete the old restore points of this cluster, and return the others."""
        node = self._node
        async with self.in_use:
            points = await self.restore_points(url, node.cluster_id)
            limits = node.setting("backup.retention.ms"), node.setting("backup.interval.ms")
            expired = expired_points(points, node.clock.wall_ms(), *limits) if node.clock.may_delete else []
            assert not set(expired).intersection(points[-1:]), points
            deleted = set[RestorePoint]()
            for point in expired:
                if not self._is_checked(url, points[-1]):
                    # An older restore point may be the last intact one.
                    break
                with self.stores.using(url) as store:
                    await store.delete(point.key)
                deleted.add(point)
        return [point for point in points if point not in deleted]

    def _is_checked(self, url: str, point: RestorePoint) -> bool:
        """Return whether a restore point is the newest, and a listing has found its objects since the last loss."""
        last = self._node.metadata.image.last_restore_point
        is_listed = last.is_listed(self._node.clock.wall_ms(), LISTING_AGE_MAX_MS)
        return is_listed and (last.url, last.sequence, last.is_damaged) == (url, point.sequence, False)


async def _read_changes[T](
    points: Sequence[RestorePoint],
    read: Callable[[RestorePoint], Awaitable[T]],
    identity: Callable[[T], object],
    indexes: Iterable[int] = (),
) -> dict[int, T]:
    """Read the first and last restore point, those at `indexes`, and both sides of each change between them.

    The points between two results with the same identity are not read, unless that is None. Returns results by index.
    """
    results: dict[int, T] = {}
    required = {index for index in (0, len(points) - 1, *indexes) if 0 <= index < len(points)}
    while True:
        ids = {index: identity(result) for index, result in results.items()}
        changes = ((a, b) for a, b in pairwise(sorted(ids)) if b - a > 1 and (ids[a] is None or ids[a] != ids[b]))
        if not (unread := sorted(required - results.keys()) or [(a + b) // 2 for a, b in changes]):
            return results
        group = unread[:READS_MAX]
        results.update(zip(group, await run_to_their_ends(read(points[index]) for index in group), strict=True))


def _known_losses(image: MetadataImage, notes: Iterable[LostOffsets]) -> list[KnownLoss]:
    by_folder = defaultdict[str, list[LostOffsets]](list)
    for note in notes:
        by_folder[note.folder].append(note)
    return [
        KnownLoss(image.topics_by_id[topic_id].name, number, offsets, note)
        for topic_id, logs in image.remote_logs.items()
        for number, log in logs.items()
        for chain in log.chains
        for note in by_folder.get(chain.folder, ())
        if note.is_in_store(chain.url) and (offsets := overlap(overlap(note.offsets, chain.offsets), log.offsets))
    ]


def _encode(saved: SavedMetadata, sequence: int, time_ms: int) -> tuple[RestorePoint, bytes]:
    image = saved.image
    topics = {
        topic.name: SavedTopic(
            topic_id, len(topic.partitions), sum(log.size_bytes for log in image.remote_logs.get(topic_id, {}).values())
        )
        for topic_id, topic in image.topics_by_id.items()
    }
    snapshot = records.encode(snapshot_records(replace(image, term_starts=())), image.metadata_level)
    content = _Content(store_url(image), dict(saved.static), saved.has_authorizer, saved.incomplete, topics, snapshot)
    data = _VERSION + msgspec.msgpack.encode(content)
    counts = (
        len(topics),
        sum(topic.partitions for topic in topics.values()),
        sum(topic.size_bytes for topic in topics.values()),
    )
    return RestorePoint(image.cluster_id, sequence, time_ms, *counts, len(saved.incomplete), digest(data)), data


def decode_restore_point(data: memoryview, url: str, point: RestorePoint) -> SavedMetadata:
    """Decode the object of a restore point. Raises DamagedObjectError, UnknownFormatError, UnreadableMetadataError."""
    return _replay(_decode(data, f"{url}/{point.key}", point), url, point)


def _decode(data: memoryview, label: str, point: RestorePoint) -> _Content:
    if not data or digest(data) != point.digest:
        raise damaged(label, "its metadata")
    formats.RESTORE_POINT.check(data[0], label)
    try:
        return _content_decoder.decode(long_point_content(data[1:], point.sequence))
    except msgspec.MsgspecError as error:
        raise damaged(label, "its metadata") from error


def _replay(content: _Content, url: str, point: RestorePoint) -> SavedMetadata:
    # The backup may have been copied to another bucket or folder.
    urls, delta = {content.url: url, "": ""}, MetadataDelta(EMPTY_IMAGE)
    try:
        for record in records.decode(content.snapshot):
            if isinstance(record, records.RemoteLogRecord):
                chains = tuple(
                    replace(chain, url=urls[chain.url] if chain.url in urls else normalized_url(chain.url))
                    for chain in record.log.chains
                )
                record = replace(record, log=replace(record.log, chains=chains))
            delta.replay(record)
    except ValueError as error:
        raise damaged(f"{url}/{point.key}", "its metadata") from error
    return SavedMetadata(delta.apply(0, 0), content.static, content.incomplete, content.has_authorizer)
