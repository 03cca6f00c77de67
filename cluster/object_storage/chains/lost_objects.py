"""Notes in the store which objects were found lost, because restore points that need them cannot change.

The metadata forgets a loss when it is repaired or accepted, or when its topic is deleted. The notes also reach a
cluster that replaces this one.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence

from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import LostOffsets, lost_folder
from ottla.cluster.object_storage.stores import Stores
from ottla.kraft.metadata.remote_log import Loss, ObjectChain, overlap, without


class LostObjects:
    """Reads, writes and deletes this cluster's notes. Raises ObjectStoreError."""

    def __init__(self, node: StorageDependencies, stores: Stores) -> None:
        self._node = node
        self._stores = stores

    async def noted_losses(self) -> dict[str, list[Loss]]:
        """Return the losses that the notes name, by folder."""
        losses = defaultdict[str, list[Loss]](list)
        async for stored in self._stores.listing(self._node.url, lost_folder(self._node.cluster_id)):
            if (note := LostOffsets.parse(stored.key)) is not None:
                reason = f"objects in {note.folder} were found lost"
                losses[note.folder].append(Loss(note.start_offset, note.end_offset, reason))
        return dict(losses)

    async def note_losses(
        self, chains: Iterable[ObjectChain], losses: Sequence[Loss], checked: Collection[range] = (), sequence: int = 0
    ) -> None:
        """Note the losses of the chains of a restore point: that with this `sequence`, or else the newest.

        What else the chains have of the offsets `checked` is intact, perhaps again.
        """
        sequence = sequence or self._node.metadata.image.last_restore_point.sequence
        for chain in (chain for chain in chains if chain.url and self._node.url):
            lost = [part for loss in losses if (part := overlap(loss.offsets, chain.offsets))]
            read = [part for offsets in checked if (part := overlap(offsets, chain.offsets))]
            if lost or read:
                intact = [part for offsets in read for part in without(offsets, lost)]
                await self._update(chain.folder, lost, intact, sequence)

    async def _update(self, folder: str, lost: list[range], intact: list[range], sequence: int) -> None:
        url, cluster_id = self._node.url, self._node.cluster_id
        listing = self._stores.listing(url, f"{lost_folder(cluster_id)}/{folder}")
        old = {note async for stored in listing if (note := LostOffsets.parse(stored.key))}
        new = {
            note._replace(start_offset=part.start, end_offset=part.stop)
            for note in old
            for part in without(note.offsets, intact)
        }
        for offsets in lost:
            unknown = without(offsets, [note.offsets for note in new])
            new.update(LostOffsets(cluster_id, folder, part.start, part.stop, sequence) for part in unknown)
        with self._stores.using(url) as store:
            if new - old:
                await self._stores.require_not_emptied(store)
            for note in sorted(new - old):
                await store.put(note.key, b"1")
            for note in sorted(old - new):
                await store.delete(note.key)
