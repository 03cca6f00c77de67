"""Reads a restore point back from its store, a part with each request, so that the client can show progress."""

import asyncio
from itertools import islice
from typing import NamedTuple

from ottla.cluster.object_storage.backups.catalog import Catalog
from ottla.cluster.object_storage.chains.chain_store import LOST, ChainStore
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import RestorePoint
from ottla.cluster.object_storage.messages import ReportLostObject, StoragePeers
from ottla.cluster.peers.rpc import ATTEMPT_S
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.kraft.metadata.errors import InvalidRequestError

PART_S = 1.0
PROBLEMS_MAX = 100


class VerifiedPart(NamedTuple):
    """problems: the missing and damaged objects. position: for the next request, or None at the end."""

    size_bytes: int
    problems: list[str]
    position: tuple[int, int] | None


class Verifier:
    """Checks every manifest and chunk against its checksum, without any cache."""

    def __init__(self, node: StorageDependencies, catalog: Catalog, peers: StoragePeers) -> None:
        self._catalog = catalog
        self._node = node
        self._peers = peers
        self._turn = asyncio.Lock()

    async def verify(self, url: str, key: str, position: tuple[int, int] = (0, 0)) -> VerifiedPart:
        """Check the next part. position: a number of partitions, and an offset. Raises OttlaError."""
        point = RestorePoint.parse(key)
        if point is None or min(position) < 0:
            raise InvalidRequestError(
                f"{key!r} at {position} is no part of a restore point: take a key from their list"
            )
        async with self._turn:
            image = (await self._catalog.load(self._catalog.checked_url(url), point)).image
            loop, chains = asyncio.get_running_loop(), ChainStore(self._catalog.stores)
            size_bytes, problems = 0, dict[str, str]()
            deadline_s, (first, offset) = loop.time() + PART_S, position
            for index, (topic, number, _) in islice(enumerate(image.partitions()), first, None):
                log = image.remote_log(topic.topic_id, number)
                async for chain, entry in chains.chunks_between(log, max(offset, log.start_offset), log.end_offset):
                    try:
                        await chains.manifest(chain, entry.name)
                        size_bytes += len((await chains.read_chunk(chain, entry)).batches)
                    except LOST as error:
                        problems[entry.name] = f"{topic.name}-{number}: {error}"
                        await self._report(TopicIdPartition(topic.topic_id, number), entry.end_offset - 1)
                    if loop.time() > deadline_s or len(problems) >= PROBLEMS_MAX:
                        return VerifiedPart(size_bytes, list(problems.values()), (index, entry.end_offset))
                offset = 0
        return VerifiedPart(size_bytes, list(problems.values()), None)

    async def _report(self, identity: TopicIdPartition, offset: int) -> None:
        if (registration := self._node.metadata.image.partition(*identity)) is not None:
            await self._peers.call_or_none(registration.leader, ReportLostObject(identity, offset), ATTEMPT_S)
