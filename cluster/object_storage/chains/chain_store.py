"""Reads and extends chains of objects. All methods raise ObjectStoreError."""

from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Sequence
from io import BytesIO

from msgspec.structs import replace

from ottla.cluster.object_storage.chains.object_format import (
    Chunk,
    damaged,
    decode_chunk,
    decode_manifest,
    encode_object,
    summary,
)
from ottla.cluster.object_storage.keys import ObjectName
from ottla.cluster.object_storage.stores import Stores
from ottla.kraft.metadata.remote_log import ManifestEntry, ObjectChain, RemoteLog
from ottla.object_store.store import DamagedObjectError, MissingObjectError, ObjectStoreError
from ottla.storage.log_config import MAX_BATCH_BYTES
from ottla.storage.work_steps import yield_to_loop

LOST = (MissingObjectError, DamagedObjectError)
MANIFESTS_CACHED = 256
"""They take about 5 MB."""
READ_BYTES_MAX = 2 * MAX_BATCH_BYTES


class ChainStore:
    """Finds chunks through the manifests, of which it caches the recent ones."""

    def __init__(self, stores: Stores) -> None:
        self.stores = stores
        self._manifests = OrderedDict[str, list[ManifestEntry]]()

    async def walk(
        self, chain: ObjectChain, is_wanted: Callable[[ManifestEntry], bool]
    ) -> AsyncIterator[ManifestEntry]:
        """Yield chunks in order. is_wanted: False skips a chunk, or everything that a higher entry covers."""
        stack = [chain.root]
        while stack:
            entry = stack.pop()
            if entry.end_offset <= chain.first.base_offset or not is_wanted(entry):
                continue
            if entry.level:
                stack += reversed(await self._children(chain, entry))
            else:
                yield entry

    async def chunks_between(
        self, log: RemoteLog, start: int, end: int
    ) -> AsyncIterator[tuple[ObjectChain, ManifestEntry]]:
        """Yield the chunks that overlap the offsets [start, end)."""
        for chain in log.chains:
            async for entry in self.walk(chain, lambda entry: start < entry.end_offset and entry.base_offset < end):
                yield chain, entry

    def chunk_ends(self, entry: ManifestEntry) -> list[int]:
        """Return where a chunk and the later ones of its object end, as far as the cache knows."""
        later = (sibling.end_offset for sibling in self._manifests.get(entry.name, ()))
        return [entry.end_offset, *(end for end in later if end > entry.end_offset)]

    async def _children(self, chain: ObjectChain, parent: ManifestEntry) -> list[ManifestEntry]:
        try:
            entries = await self.manifest(chain, parent.name)
        except LOST:
            # The previous object's manifest leads to all other records. The rest becomes a chunk without bytes.
            base_offset = _parse(chain, parent.name).base_offset
            earlier = [name async for name in self.names(chain) if parent.base_offset < name.end_offset <= base_offset]
            if not earlier:
                return [replace(parent, level=0)]
            previous = max(earlier, key=lambda name: (name.end_offset, name.leader_epoch))
            return [
                replace(parent, name=str(previous), end_offset=previous.end_offset),
                replace(parent, base_offset=previous.end_offset, level=0),
            ]
        return [entry for entry in entries if entry.end_offset > parent.base_offset]

    async def names(self, chain: ObjectChain) -> AsyncIterator[ObjectName]:
        """Yield the objects in a chain's folder, including those that were never committed."""
        async for stored in self.stores.listing(chain.url, chain.folder):
            if (name := ObjectName.parse(stored.key)) is not None and name.base_offset < name.end_offset:
                yield name

    async def manifest(self, chain: ObjectChain, name: str) -> list[ManifestEntry]:
        """Return the manifest of an object."""
        entries = self._manifests.get(name)
        if entries is None:
            parsed = _parse(chain, name)
            with self.stores.using(chain.url) as store:
                data = await store.get(f"{chain.folder}/{name}", 0, min(parsed.manifest_bytes, READ_BYTES_MAX))
                entries = decode_manifest(data, parsed, _where(chain, name))
        self._remember(name, entries)
        return entries

    def _remember(self, name: str, entries: list[ManifestEntry]) -> None:
        self._manifests[name] = entries
        self._manifests.move_to_end(name)
        if len(self._manifests) > MANIFESTS_CACHED:
            self._manifests.popitem(last=False)

    async def read_chunk(self, chain: ObjectChain, entry: ManifestEntry) -> Chunk:
        """Download a chunk, and check it."""
        position = await self._position(chain, entry)
        with self.stores.using(chain.url) as store:
            data = await store.get(f"{chain.folder}/{entry.name}", position, min(entry.stored_bytes, READ_BYTES_MAX))
            return decode_chunk(data, entry, _where(chain, entry.name))

    async def require_stored(self, chain: ObjectChain, entry: ManifestEntry) -> None:
        """Check that the store has the last byte of a chunk."""
        end = await self._position(chain, entry) + entry.stored_bytes
        with self.stores.using(chain.url) as store:
            if not await store.get(f"{chain.folder}/{entry.name}", end - 1, 1):
                raise damaged(_where(chain, entry.name), "its end")

    async def _position(self, chain: ObjectChain, entry: ManifestEntry) -> int:
        if not entry.stored_bytes:
            await self.manifest(chain, entry.name)
            raise ObjectStoreError(f"{_where(chain, entry.name)} could not be read a moment ago: try again")
        return _parse(chain, entry.name).manifest_bytes + entry.position

    async def begin_chain(
        self, url: str, folder: str, chunks: Sequence[Chunk], leader_epoch: int, now_ms: int
    ) -> ObjectChain:
        """Upload the first object of a chain."""
        entries = await self._upload(url, folder, [], chunks, leader_epoch)
        return ObjectChain(url, folder, entries[0], summary(entries[-1].name, entries), 1, now_ms)

    async def extend_chain(self, chain: ObjectChain, chunks: Sequence[Chunk], leader_epoch: int) -> ObjectChain:
        """Upload the next object of a chain."""
        try:
            previous = await self.manifest(chain, chain.root.name)
        except LOST:
            # One lost object must not end the backup of all later records.
            previous = [chain.root]
        previous = [entry for entry in previous if entry.end_offset > chain.first.base_offset]
        entries = await self._upload(chain.url, chain.folder, previous, chunks, leader_epoch)
        return replace(chain, root=summary(entries[-1].name, entries), objects=chain.objects + 1)

    async def _upload(
        self, url: str, folder: str, previous: list[ManifestEntry], chunks: Sequence[Chunk], leader_epoch: int
    ) -> list[ManifestEntry]:
        entries, parts = encode_object(previous, chunks, leader_epoch)
        data = BytesIO()
        for part in parts:
            # New pages are slow to touch: one copy of the whole object would delay acknowledgements.
            data.write(part)
            await yield_to_loop()
        with self.stores.using(url) as store:
            if url.startswith("file:"):
                # Without its mount, the folder would accept the object and hide it later.
                await self.stores.require_not_emptied(store)
            await store.put(f"{folder}/{entries[-1].name}", data.getvalue())
        self._remember(entries[-1].name, entries)
        return entries


def _where(chain: ObjectChain, name: str) -> str:
    return f"{chain.url}/{chain.folder}/{name}"


def _parse(chain: ObjectChain, name: str) -> ObjectName:
    if (parsed := ObjectName.parse(name)) is None:
        raise damaged(_where(chain, name), "its name")
    return parsed
