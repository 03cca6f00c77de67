"""Reads a restore point back from its store, a part with each request, so that the client can show progress."""

import asyncio
from collections.abc import Iterable, Iterator
from contextlib import nullcontext
from itertools import islice
from typing import NamedTuple

from ottla.cluster.object_storage.backups.catalog import Catalog
from ottla.cluster.object_storage.chains.chain_store import ChainStore, result_or_error
from ottla.cluster.object_storage.chains.lost_objects import LostObjects
from ottla.cluster.object_storage.chains.reading_back import ReadBack, read_back
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import RestorePoint
from ottla.cluster.object_storage.leaders.commits import RemoteLogCommits
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.image import MetadataImage, TopicImage
from ottla.kraft.metadata.remote_log import Loss, RemoteLog, without

PART_S = 1.0
PROBLEMS_MAX = 100
GROUP_LOGS, GROUP_BYTES = 16, 1 << 20


class _Log(NamedTuple):
    """A partition of a restore point."""

    position: int
    topic: TopicImage
    number: int
    log: RemoteLog


class VerifiedPart(NamedTuple):
    """The result of one request of a verification."""

    size_bytes: int
    problems: list[str]
    """The missing and damaged objects."""
    position: tuple[int, int] | None
    """Where the next request continues, or None at the end."""


class Verifier:
    """Checks all manifests and chunks that a restore would read against their checksums, without any cache."""

    def __init__(
        self, node: StorageDependencies, catalog: Catalog, commits: RemoteLogCommits, lost_objects: LostObjects
    ) -> None:
        self._lost_objects = lost_objects
        self._catalog = catalog
        self._node = node
        self._commits = commits
        self._lock = asyncio.Lock()
        self._loaded: dict[tuple[str, RestorePoint], MetadataImage] = {}
        """The restore point of a verification that has not ended."""

    async def verify(self, url: str, key: str, position: tuple[int, int] = (0, 0)) -> VerifiedPart:
        """Check the next part, from a partition's index and an offset on. Raises OttlaError."""
        point = RestorePoint.parse(key)
        if point is None or min(position) < 0:
            raise InvalidRequestError(
                f"{key!r} at {position} is no part of a restore point: take a key from their list"
            )
        url = self._catalog.checked_url(url)
        async with self._lock:
            image = self._loaded.get((url, point)) if any(position) else None
            self._loaded = {}
            image = image or (await self._catalog.load(url, point)).image
            part = await self._verify_part(url, point, image, position)
            if part.position is not None:
                self._loaded = {(url, point): image}
            return part

    async def _verify_part(
        self, url: str, point: RestorePoint, image: MetadataImage, position: tuple[int, int]
    ) -> VerifiedPart:
        loop, chains = asyncio.get_running_loop(), ChainStore(self._catalog.stores, only_at=url)
        size_bytes, problems = 0, list[str]()
        noted = {note.folder for note in await self._lost_objects.notes(url, point.cluster_id)}
        deadline_s, (first, offset) = loop.time() + PART_S, position
        logs = (
            _Log(index, topic, number, image.remote_log(topic.topic_id, number))
            for index, (topic, number, _) in islice(enumerate(image.partitions()), first, None)
        )

        def start_offset(log: RemoteLog, index: int) -> int:
            return max(offset if index == first else 0, log.start_offset)

        async def read(entry: _Log) -> ReadBack | OttlaError:
            offsets = range(start_offset(entry.log, entry.position), entry.log.end_offset)
            limit_s = deadline_s - loop.time()
            return await result_or_error(read_back(chains, entry.log, offsets, limit_s=limit_s, with_manifests=False))

        for group in _groups(logs):
            for (index, topic, number, log), part in zip(group, await asyncio.gather(*map(read, group)), strict=True):
                if isinstance(part, OttlaError):
                    raise part
                size_bytes += part.size_bytes
                problems += (
                    f"{topic.name}-{number}, offsets {loss.start_offset} to {loss.end_offset - 1}: {loss.reason}"
                    for loss in part.losses
                )
                if part.losses or any(chain.folder in noted for chain in log.chains):
                    identity = TopicIdPartition(topic.topic_id, number)
                    offsets = range(start_offset(log, index), part.end_offset)
                    await self._note_result(url, point, identity, log, offsets, part.losses)
                if part.end_offset < log.end_offset:
                    return VerifiedPart(size_bytes, problems, (index, part.end_offset))
                if (index == group[-1].position and loop.time() > deadline_s) or len(problems) >= PROBLEMS_MAX:
                    return VerifiedPart(size_bytes, problems, (index + 1, 0))
        return VerifiedPart(size_bytes, problems, None)

    async def _note_result(
        self,
        url: str,
        point: RestorePoint,
        identity: TopicIdPartition,
        log: RemoteLog,
        offsets: range,
        losses: list[Loss],
    ) -> None:
        is_own = (url, point.cluster_id) == (self._node.url, self._node.cluster_id)
        if is_own or url in self._node.metadata.image.last_restore_point.sources:
            await self._commits.report_losses(identity, losses)
        with nullcontext() if is_own else self._lost_objects.logging_errors():
            await self._lost_objects.note_losses(log, losses, point.sequence)
            await self._lost_objects.check_notes(log, without(offsets, (loss.offsets for loss in losses)))


def _groups(logs: Iterable[_Log]) -> Iterator[list[_Log]]:
    """Yield the logs that are read at the same time: several small ones, or one large one."""
    group: list[_Log] = []
    for entry in logs:
        if group and (len(group) >= GROUP_LOGS or sum(other.log.size_bytes for other in (*group, entry)) > GROUP_BYTES):
            yield group
            group = []
        group.append(entry)
    if group:
        yield group
