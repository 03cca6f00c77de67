"""Notes in the stores which objects were found lost, because restore points that need them cannot change.

The metadata forgets a loss when it is repaired or accepted, or when its topic is deleted. The notes also reach a
cluster that replaces this one. A note names one copy of an object, and ends only when that copy has been read intact,
including its manifest: a restore point may need a manifest that a later one does not.

A note is kept in the cluster's store, and in a previous one that has the object, for the restore points there.
"""

import logging
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext

from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.object_storage.chains.chain_store import ChainStore
from ottla.cluster.object_storage.chains.reading_back import read_back
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import LostOffsets, RestorePoint, cluster_key, lost_folder, store_digest
from ottla.cluster.object_storage.messages import CHECK_S
from ottla.cluster.object_storage.stores import Stores, time_limit
from ottla.common.node_log import get_logger
from ottla.kraft.metadata.remote_log import Loss, ObjectChain, RemoteLog, overlap, without
from ottla.object_store.store import ObjectStoreError


class LostObjects:
    """Reads notes, and writes and deletes those of this cluster. Raises ObjectStoreError."""

    def __init__(self, node: StorageDependencies, stores: Stores) -> None:
        self._node = node
        self._stores = stores
        self._limited_log = RateLimitedLogger(get_logger("object_storage"), LASTING_S)

    async def notes(self, url: str, cluster_id: str) -> list[LostOffsets]:
        """Return what a cluster has noted in a store, and what this cluster has noted in its own."""
        notes, own = list(await self._listed(url, cluster_id)), (self._node.url, self._node.cluster_id)
        if self._node.url and own != (url, cluster_id):
            # Another store is needed most when the cluster's own one fails.
            with self.logging_errors():
                async with time_limit(CHECK_S, f"a listing of {self._node.url}"):
                    notes += await self._listed(*own)
        return notes

    async def note_losses(self, log: RemoteLog, losses: Sequence[Loss], sequence: int = 0) -> None:
        """Note the losses of a log of the restore point with this `sequence`, or else of the metadata."""
        # Other restore points than those of a restored topic have its original.
        sequences = {sequence or self._node.metadata.image.last_restore_point.sequence}
        sequences |= {log.restored_sequence} - {0}
        for chain in log.chains:
            if not (lost := [part for loss in losses if (part := overlap(loss.offsets, chain.offsets))]):
                continue
            for url in self._urls(chain.url, self._node.has_written(chain)):
                with self._optional_unless_own(url):
                    known = [
                        note.offsets
                        for note, noted_ms in (await self._of_chain(url, chain)).items()
                        if (note.sequence == sequence if sequence else noted_ms >= log.restored_ms)
                    ]
                    new = [
                        self._note(chain.url, chain.folder, part, number)
                        for offsets in lost
                        for part in without(offsets, known)
                        for number in sorted(sequences)
                    ]
                    await self._write(url, new)

    async def note_damaged_point(self, url: str, point: RestorePoint) -> None:
        """Record that the object of a restore point is damaged, so that a list of restore points reads it again."""
        for notes_url in self._urls(url, point.cluster_id == self._node.cluster_id):
            with self.logging_errors():
                await self._write(notes_url, [self._note(url, point.key, range(1), point.sequence)])

    async def check_notes(self, log: RemoteLog, offsets: Sequence[range]) -> list[range]:
        """Read the noted objects with these offsets, and delete the notes of the intact ones.

        Returns the offsets that stay noted in the cluster's store.
        """
        noted: list[range] = []
        for chain in log.chains:
            if not (used := [part for other in offsets if (part := overlap(other, chain.offsets))]):
                continue
            for url in self._urls(chain.url, self._node.has_written(chain)):
                with self._optional_unless_own(url):
                    rest = await self._check_chain(url, chain, used)
                    noted += rest if url == self._node.url else ()
        return noted

    async def _check_chain(self, url: str, chain: ObjectChain, offsets: Sequence[range]) -> list[range]:
        old = (await self._of_chain(url, chain)).keys()
        noted = [part for other in offsets for part in without(other, without(other, (note.offsets for note in old)))]
        intact = [part for other in noted for part in await self._intact(chain, other)]
        new = {
            note._replace(start_offset=part.start, end_offset=part.stop)
            for note in old
            for part in without(note.offsets, intact)
        }
        await self._write(url, sorted(new - old))
        with self._stores.using(url) as store:
            for note in sorted(old - new):
                await store.delete(note.key_in(url))
        return [part for other in noted for part in without(other, intact)]

    async def _intact(self, chain: ObjectChain, offsets: range) -> list[range]:
        chains, intact = ChainStore(self._stores, only_at=chain.url), list[range]()
        with self._optional_unless_own(chain.url):
            losses = (await read_back(chains, RemoteLog(chains=(chain,)), offsets)).losses
            # An object that stands in for a lost one is not the one that a note names.
            intact += () if chains.guessed else without(offsets, (loss.offsets for loss in losses))
        return intact

    def _optional_unless_own(self, url: str) -> AbstractContextManager[None]:
        return nullcontext() if url == self._node.url else self.logging_errors()

    @contextmanager
    def logging_errors(self) -> Iterator[None]:
        """Log the error of a store that the caller can do without. A previous one may be read-only or gone."""
        try:
            yield
        except ObjectStoreError as error:
            self._limited_log.write(logging.WARNING, "notes of lost objects are not accessible", error=str(error))

    def _urls(self, url: str, is_own_object: bool) -> list[str]:
        """Return the stores that keep the notes about an object. Nothing is written to another cluster's store."""
        urls = (url if is_own_object else "", self._node.url) if url else ()
        return [other for other in dict.fromkeys(urls) if other]

    def _note(self, url: str, folder: str, offsets: range, sequence: int) -> LostOffsets:
        return LostOffsets(self._node.cluster_id, folder, offsets.start, offsets.stop, sequence, store_digest(url))

    async def _listed(self, url: str, cluster_id: str, folder: str = "") -> dict[LostOffsets, int]:
        """Return notes, and when they were written."""
        listing = self._stores.listing(url, f"{lost_folder(cluster_id)}/{folder}".removesuffix("/"))
        return {note: stored.modified_ms async for stored in listing if (note := LostOffsets.parse(stored.key, url))}

    async def _of_chain(self, url: str, chain: ObjectChain) -> dict[LostOffsets, int]:
        notes = await self._listed(url, self._node.cluster_id, chain.folder)
        return {note: noted_ms for note, noted_ms in notes.items() if note.is_in_store(chain.url)}

    async def _write(self, url: str, notes: Sequence[LostOffsets]) -> None:
        if not notes:
            return
        with self._stores.using(url) as store:
            if url == self._node.url:
                await self._stores.require_not_emptied(store)
            else:
                # The folder of a previous store may have lost its mount.
                await store.get(cluster_key(self._node.cluster_id), 0, 1)
            for note in notes:
                await store.put(note.key_in(url), b"1")
