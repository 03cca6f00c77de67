"""Compares a listing of the cluster's store with the objects that are needed.

The backup is healthy only if each object that the newest restore point needs was read back after its upload, and has
not been missing or truncated in a recent listing. A listing costs one request for 1,000 objects, and reads none of them
unless their names leave a doubt. Between the listings of a large store, each restore point looks up its new objects.

A listing cannot show a changed bit. Whoever has read one notes it in the store, and these notes reach all partitions
that use the object: a restored topic shares the objects of its original.
"""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Sequence
from functools import partial
from itertools import batched
from math import inf
from typing import NamedTuple

from msgspec.structs import replace

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.object_storage.chains.chain_store import LOST, ChainStore, result_or_error
from ottla.cluster.object_storage.chains.listed_objects import ListedObjects
from ottla.cluster.object_storage.chains.lost_objects import LostObjects
from ottla.cluster.object_storage.chains.reading_back import add_loss
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import logs_folder
from ottla.cluster.object_storage.leaders.commits import RemoteLogCommits
from ottla.cluster.object_storage.stores import Stores
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.errors import OttlaError
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.remote_log import Loss, ObjectChain, RemoteLog, overlap, without
from ottla.object_store.limits import PAGE_OBJECTS
from ottla.object_store.store import MissingObjectError

LOOKUPS_MAX = 32
"""How many chains are looked up at a time."""


class Listing(NamedTuple):
    """A listing of the whole store."""

    began_ms: int
    loss_reports: int
    """The cluster's number of reports when it began. It has missed what caused the later ones."""
    has_losses: bool


_Needed = dict[str, dict[ObjectChain, set[TopicIdPartition]]]
"""By folder: the used parts of the chains, and the partitions that use each."""
_Walk = tuple[ObjectChain, int]
"""A chain, and the hash of the objects that its folder had."""


class Listings:
    """Lists the store, and reports the needed objects that it lacks."""

    def __init__(
        self, node: StorageDependencies, stores: Stores, commits: RemoteLogCommits, lost_objects: LostObjects
    ) -> None:
        self._node = node
        self._stores = stores
        self._commits = commits
        self._lost_objects = lost_objects
        self._intact: set[_Walk] = set()
        """The chains whose manifests have shown at the last listing that they need no missing object.

        A repaired chain stays in doubt for good, because its names still lead to the lost object.
        """

    async def list_store(self, url: str, images: Sequence[MetadataImage], objects_max: float = inf) -> Listing | None:
        """Check the chains of these images that this cluster has uploaded to `url`. Raises OttlaError.

        Returns None if the store has more than `objects_max` objects.
        """
        began_ms, loss_reports = self._node.clock.wall_ms(), self._node.metadata.image.last_restore_point.loss_reports
        needed, intact, count = await self._needed_chains(url, images), set[_Walk](), 0
        complete = set[ObjectChain]()
        async for folder, listed in self._folders(url, objects_max):
            if (count := count + len(listed)) > objects_max:
                return None
            for chain in needed.get(folder, ()):
                if chain not in complete and await self._doubt(chain, listed, intact) is None:
                    complete.add(chain)
        has_losses = await self._report_noted(url, needed)
        async for folder, of_folder in in_slices(needed.items()):
            chains = {chain: identities for chain, identities in of_folder.items() if chain not in complete}
            # Not every store lists the objects of a folder one after the other.
            listed = await self._folder(url, folder) if chains else ListedObjects()
            for chain, identities in chains.items():
                if (walk := await self._doubt(chain, listed, intact)) is None:
                    continue
                if losses := await self._walk(chain, listed):
                    await self._report(chain, identities, losses)
                    has_losses = True
                else:
                    intact.add(walk)
        self._intact = intact
        return Listing(began_ms, loss_reports, has_losses)

    async def look_up_new_objects(self, url: str, image: MetadataImage, previous: MetadataImage) -> bool:
        """Check the objects that a restore point has beyond the previous one. Returns whether it needs lost ones."""
        needed, known = await self._needed_chains(url, [image]), await self._needed_chains(url, [previous])
        has_losses = await self._report_noted(url, needed)
        parts = [
            (replace(chain, start_offset=offsets.start, end_offset=offsets.stop), identities)
            async for folder, chains in in_slices(needed.items())
            for chain, identities in chains.items()
            for offsets in without(chain.offsets, (other.offsets for other in known.get(folder, ())))
        ]
        for group in batched(parts, LOOKUPS_MAX, strict=False):
            results = await asyncio.gather(*(result_or_error(self._look_up(chain)) for chain, _ in group))
            for (chain, identities), losses in zip(group, results, strict=True):
                if isinstance(losses, OttlaError):
                    raise losses
                if losses:
                    await self._report(chain, identities, losses)
                    has_losses = True
        return has_losses

    async def _look_up(self, chain: ObjectChain) -> list[Loss]:
        """Return the offsets of a chain whose objects do not have the last byte that it needs."""
        chains, losses = ChainStore(self._stores), list[Loss]()
        async for window in chains.windows(RemoteLog(chains=(chain,)), chain.offsets):
            last_places = {place.entry.name: place for place in window}
            results = await asyncio.gather(*(result_or_error(chains.look_up(place)) for place in last_places.values()))
            errors = dict(zip(last_places, results, strict=True))
            for place in window:
                if isinstance(error := errors[place.entry.name], LOST):
                    add_loss(losses, place.loss(error))
                elif error is not None:
                    raise error
        return losses

    async def _report_noted(self, url: str, needed: _Needed) -> bool:
        """Let the leaders check the needed objects that anybody has found lost. Returns whether there are any."""
        has_losses, by_folder = False, defaultdict[str, set[range]](set)
        for note in await self._lost_objects.notes(url, self._node.cluster_id):
            if note.is_in_store(url):
                by_folder[note.folder].add(note.offsets)
        for folder, noted in by_folder.items():
            for chain, identities in needed.get(folder, {}).items():
                parts = (overlap(offsets, chain.offsets) for offsets in noted)
                if losses := [Loss(part.start, part.stop, f"{folder} has lost objects") for part in parts if part]:
                    await self._report_to_leaders(identities, sorted(losses, key=lambda loss: loss.start_offset))
                    has_losses = True
        return has_losses

    async def _needed_chains(self, url: str, images: Iterable[MetadataImage]) -> _Needed:
        needed: _Needed = defaultdict(lambda: defaultdict(set))
        logs = ((key, *entry) for image in images for key, logs in image.remote_logs.items() for entry in logs.items())
        async for topic_id, number, log in in_slices(logs):
            for chain in log.chains:
                if chain.url == url and self._node.has_written(chain) and (used := overlap(chain.offsets, log.offsets)):
                    needed[chain.folder][replace(chain, start_offset=used.start)].add(
                        TopicIdPartition(topic_id, number)
                    )
        return needed

    async def _folders(self, url: str, objects_max: float) -> AsyncIterator[tuple[str, ListedObjects]]:
        """Yield each run of objects in one folder, so that the memory does not grow with the store."""
        folder, listed = "", ListedObjects()
        async for stored in self._stores.listing(url, logs_folder(self._node.cluster_id)):
            if (parent := stored.key.rpartition("/")[0]) != folder or len(listed) > objects_max:
                yield folder, listed
                folder, listed = parent, ListedObjects()
            listed.add(stored.key, stored.size)
        yield folder, listed

    async def _folder(self, url: str, folder: str) -> ListedObjects:
        listed = ListedObjects()
        async for stored in self._stores.listing(url, folder):
            listed.add(stored.key, stored.size)
        return listed

    async def _doubt(self, chain: ObjectChain, listed: ListedObjects, intact: set[_Walk]) -> _Walk | None:
        """Return None if the names show that a chain is complete, or an earlier walk does, which `intact` then gets."""
        compare = partial(_doubtful_walk, chain, listed)
        walk = await self._node.disk.work(compare) if len(listed) > PAGE_OBJECTS else compare()
        if walk in self._intact:
            intact.add(walk)
            return None
        return walk

    async def _walk(self, chain: ObjectChain, listed: ListedObjects) -> list[Loss]:
        """Follow the manifests, as a restore would."""
        chains, losses = ChainStore(self._stores), list[Loss]()
        async for window in chains.windows(RemoteLog(chains=(chain,)), chain.offsets):
            for place in window:
                if not listed.has_chunk(place.entry):
                    object_url = f"{chain.url}/{chain.folder}/{place.entry.name}"
                    add_loss(losses, place.loss(MissingObjectError(f"{object_url} is missing or truncated")))
                elif place.entry.name in chains.guessed:
                    try:
                        await chains.read_chunk(place)
                    except LOST as error:
                        add_loss(losses, place.loss(error))
        return losses

    async def _report(self, chain: ObjectChain, identities: Iterable[TopicIdPartition], losses: list[Loss]) -> None:
        await self._report_to_leaders(identities, losses)
        await self._lost_objects.note_losses(RemoteLog(chains=(chain,)), losses)

    async def _report_to_leaders(self, identities: Iterable[TopicIdPartition], losses: list[Loss]) -> None:
        for identity in sorted(identities):
            known = [loss.offsets for loss in self._node.metadata.image.remote_log(*identity).losses]
            await self._commits.report_losses(identity, [loss for loss in losses if without(loss.offsets, known)])


def _doubtful_walk(chain: ObjectChain, listed: ListedObjects) -> _Walk | None:
    """Return None if the names show that a chain is complete."""
    if listed.has_all_before(chain.root, chain.offsets):
        return None
    return chain, listed.hash_before(chain.root.end_offset)
