"""Reads and extends chains of objects. All methods raise ObjectStoreError."""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from io import BytesIO
from typing import NamedTuple

from msgspec.structs import replace

from ottla.cluster.object_storage.chains.object_format import (
    NONCE_BYTES,
    Chunk,
    check_manifest,
    damaged,
    decode_chunk,
    decode_manifest,
    encode_object,
    summary,
)
from ottla.cluster.object_storage.keys import ObjectName
from ottla.cluster.object_storage.stores import Stores
from ottla.common.rounds import yield_to_loop
from ottla.errors import OttlaError
from ottla.kraft.metadata.remote_log import Loss, ManifestEntry, ObjectChain, RemoteLog, entry_without_object, overlap
from ottla.object_store.limited_store import repeated
from ottla.object_store.store import DamagedObjectError, MissingObjectError, ObjectStore, ObjectStoreError
from ottla.storage.log_config import MAX_BATCH_BYTES

LOST = (MissingObjectError, DamagedObjectError)
MANIFESTS_CACHED = 256
"""They take about 5 MB."""
READ_BYTES_MAX = 2 * MAX_BATCH_BYTES
WINDOW_CHUNKS, WINDOW_BYTES = 128, 4 << 20
"""The chunks of a window are downloaded at the same time."""
REASON_MAX = 300


class ChunkPlace(NamedTuple):
    """The location of a chunk in a chain."""

    chain: ObjectChain
    entry: ManifestEntry
    offsets: range
    """Those of the chunk's offsets that are requested."""

    def loss(self, error: OttlaError) -> Loss:
        """Describe the loss of the whole chunk."""
        offsets = overlap(self.entry.offsets, self.chain.offsets)
        return Loss(offsets.start, offsets.stop, str(error)[-REASON_MAX:])


class ChainStore:
    """Finds chunks through the manifests, of which it caches the recent ones. A new instance sees the store as it is.

    A chain in the store `only_at` is not looked for in the cluster's present one.
    """

    def __init__(self, stores: Stores, *, only_at: str = "") -> None:
        self.stores = stores
        self.guessed: set[str] = set()
        """The objects that stand in for lost ones with the same offsets. Nobody may have read them back."""
        self._only_at = only_at
        self._manifests = OrderedDict[str, list[ManifestEntry]]()

    async def walk(
        self, chain: ObjectChain, is_wanted: Callable[[ManifestEntry], bool], *, reads_ahead: bool = False
    ) -> AsyncIterator[ChunkPlace]:
        """Yield chunks in order. If `is_wanted` refuses an entry, all chunks that it covers are skipped."""
        stack, offsets = [chain.root], chain.offsets

        def is_needed(entry: ManifestEntry) -> bool:
            return bool(overlap(entry.offsets, offsets)) and is_wanted(entry)

        while stack:
            if not is_needed(entry := stack.pop()):
                continue
            if entry.level:
                children = await self._children(chain, entry)
                stack += reversed(children)
                if reads_ahead and entry.level == 2:
                    # An error is raised when its manifest is needed.
                    names = [child.name for child in children if child.level and is_needed(child)]
                    await asyncio.gather(*(result_or_error(self.manifest(chain, name)) for name in names))
            else:
                yield ChunkPlace(chain, entry, overlap(entry.offsets, offsets))
                offsets = range(entry.end_offset, offsets.stop)

    async def _places(self, log: RemoteLog, offsets: range) -> AsyncIterator[ChunkPlace]:
        """Yield adjacent places for all of these offsets that the log has, also where no object is left."""
        for chain in log.chains:
            requested = overlap(offsets, chain.offsets)
            part, start = replace(chain, start_offset=requested.start, end_offset=requested.stop), requested.start
            async for _, entry, covered in self.walk(part, lambda _: True, reads_ahead=True):
                if missing := range(start, covered.start):
                    yield ChunkPlace(chain, entry_without_object(missing), missing)
                yield ChunkPlace(chain, entry, covered)
                start = covered.stop
            if missing := range(start, requested.stop):
                yield ChunkPlace(chain, entry_without_object(missing), missing)

    async def windows(self, log: RemoteLog, offsets: range, max_bytes: int = 0) -> AsyncIterator[list[ChunkPlace]]:
        """Yield the places of these offsets, as many at a time as `read_chunks` may get."""
        window, size_bytes = list[ChunkPlace](), 0
        async for place in self._places(log, offsets):
            window.append(place)
            size_bytes += place.entry.stored_bytes
            if len(window) >= WINDOW_CHUNKS or size_bytes >= (max_bytes or WINDOW_BYTES):
                yield window
                window, size_bytes = [], 0
        if window:
            yield window

    def chunk_ends(self, place: ChunkPlace) -> list[int]:
        """Return where a chunk and the later ones of its object end, as far as the cache knows."""
        chain, entry, _ = place
        later = (sibling.end_offset for sibling in self._manifests.get(f"{chain.folder}/{entry.name}", ()))
        return [entry.end_offset, *(end for end in later if end > entry.end_offset)]

    async def _children(self, chain: ObjectChain, parent: ManifestEntry) -> list[ManifestEntry]:
        try:
            entries = await self.manifest(chain, parent.name)
        except LOST:
            # The previous object's manifest leads to all other records. The rest becomes a chunk without bytes.
            lost, names = _parse(chain, parent.name), await self._names(chain)
            earlier = [name for name in names if parent.base_offset < name.end_offset <= lost.base_offset]
            if not earlier:
                return [replace(parent, level=0)]
            previous = max(earlier, key=lambda name: (name.digest == lost.previous, name.end_offset, name.leader_epoch))
            if previous.digest != lost.previous:
                self.guessed.add(str(previous))
            return [
                replace(parent, name=str(previous), end_offset=previous.end_offset),
                replace(parent, base_offset=previous.end_offset, level=0),
            ]
        return [entry for entry in entries if entry.end_offset > parent.base_offset]

    async def _names(self, chain: ObjectChain) -> list[ObjectName]:
        """Return the objects in a chain's folder, including those that were never committed."""
        keys = [stored.key for url in self._urls(chain) async for stored in self.stores.listing(url, chain.folder)]
        return [name for key in keys if (name := ObjectName.parse(key)) and name.base_offset < name.end_offset]

    def _urls(self, chain: ObjectChain) -> list[str]:
        return [chain.url] if chain.url == self._only_at else self.stores.urls_of(chain)

    async def _read[T](self, chain: ObjectChain, read: Callable[[ObjectStore], Awaitable[T]]) -> T:
        """Try each store. An object is lost only if all of them say so."""
        errors: dict[str, ObjectStoreError] = {}
        for url in self._urls(chain):
            try:
                with self.stores.using(url) as store:
                    return await read(store)
            except ObjectStoreError as error:
                errors[url] = error
        raise next((error for error in errors.values() if not isinstance(error, LOST)), errors[chain.url])

    async def manifest(self, chain: ObjectChain, name: str) -> list[ManifestEntry]:
        """Return the manifest of an object."""

        parsed, key = _parse(chain, name), f"{chain.folder}/{name}"

        async def read(store: ObjectStore) -> list[ManifestEntry]:
            data = await store.get(key, 0, min(parsed.manifest_bytes, READ_BYTES_MAX))
            return decode_manifest(data, parsed, f"{store.url}/{key}")

        entries = self._manifests[key] if key in self._manifests else await self._read(chain, read)
        self._remember(key, entries)
        return entries

    def _remember(self, key: str, entries: list[ManifestEntry]) -> None:
        self._manifests[key] = entries
        self._manifests.move_to_end(key)
        if len(self._manifests) > MANIFESTS_CACHED:
            self._manifests.popitem(last=False)

    async def read_chunks(
        self, window: Sequence[ChunkPlace], *, with_manifests: bool = False
    ) -> list[Chunk | OttlaError]:
        """Do `read_chunk` for all places at the same time, and return the errors instead of raising them."""
        return await asyncio.gather(*(result_or_error(self.read_chunk(place, with_manifests)) for place in window))

    async def read_chunk(self, place: ChunkPlace, with_manifest: bool = False) -> Chunk:
        """Download and check a chunk, and with `with_manifest` the manifest that is directly before it."""
        chain, entry, offsets = place
        if not chain.url:
            return Chunk.without_records(offsets)
        if not entry.name:
            raise MissingObjectError(f"{chain.url}/{chain.folder} has no object with offset {offsets.start}")
        if not entry.stored_bytes:
            await self.manifest(chain, entry.name)
            raise ObjectStoreError(f"{chain.url}/{chain.folder}/{entry.name} could not be read a moment ago: try again")

        async def read(store: ObjectStore) -> Chunk:
            name, key = _parse(chain, entry.name), f"{chain.folder}/{entry.name}"
            before = name.manifest_bytes if with_manifest and not entry.position else 0
            start = name.manifest_bytes + entry.position - before
            data = await store.get(key, start, min(before + entry.stored_bytes, READ_BYTES_MAX))
            if before:
                check_manifest(data[:before], name, f"{store.url}/{key}")
            return decode_chunk(data[before:], entry, f"{store.url}/{key}")

        return (await self._read(chain, read)).part(offsets)

    async def look_up(self, place: ChunkPlace) -> None:
        """Raise one of LOST unless the store has the last byte of a chunk."""
        chain, entry, _ = place
        if not entry.stored_bytes or entry.name in self.guessed:
            await self.read_chunk(place)
            return
        key, start = f"{chain.folder}/{entry.name}", _parse(chain, entry.name).manifest_bytes + entry.position

        async def read(store: ObjectStore) -> None:
            if not await store.get(key, start + entry.stored_bytes - 1, 1):
                raise damaged(f"{store.url}/{key}", "its end")

        await self._read(chain, read)

    async def begin_chain(
        self, url: str, folder: str, chunks: Sequence[Chunk], leader_epoch: int, now_ms: int
    ) -> ObjectChain:
        """Upload the first object of a chain."""
        entries = await repeated(lambda: self._upload(url, folder, [], chunks, leader_epoch))
        root = summary(entries[-1].name, entries)
        return ObjectChain(url, folder, root.base_offset, root.end_offset, entries[0], root, now_ms)

    async def extend_chain(self, chain: ObjectChain, chunks: Sequence[Chunk], leader_epoch: int) -> ObjectChain:
        """Upload the next object of a chain. Raises one of LOST if its last object is."""
        previous = await self.manifest(chain, chain.root.name)
        previous = [entry for entry in previous if entry.end_offset > chain.first.base_offset]
        entries = await repeated(lambda: self._upload(chain.url, chain.folder, previous, chunks, leader_epoch))
        return replace(chain, end_offset=entries[-1].end_offset, root=summary(entries[-1].name, entries))

    async def _upload(
        self, url: str, folder: str, previous: list[ManifestEntry], chunks: Sequence[Chunk], leader_epoch: int
    ) -> list[ManifestEntry]:
        """Write an object with a new key and read it back. A store can confirm bytes that have changed on the way."""
        entries, parts = encode_object(previous, chunks, leader_epoch, self.stores.rng.randbytes(NONCE_BYTES))
        key, data = f"{folder}/{entries[-1].name}", BytesIO()
        for part in parts:
            # New pages are slow to touch: one copy of the whole object would delay acknowledgements.
            data.write(part)
            await yield_to_loop()
        with self.stores.using(url) as store:
            await self.stores.check_before_upload(store)
            await store.put(key, data.getvalue())
            if not await _has_object(store, key, data.getvalue()):
                await store.delete(key)
                raise ObjectStoreError(f"{url}/{key} has not arrived intact, and its upload will be repeated")
        self._remember(key, entries)
        return entries


async def _has_object(store: ObjectStore, key: str, data: bytes) -> bool:
    try:
        stored = await store.get(key, 0, len(data))
    except MissingObjectError:
        return False
    # `==` would compare a memoryview byte by byte.
    return len(stored) == len(data) and data.startswith(stored)


async def result_or_error[T](request: Awaitable[T]) -> T | OttlaError:
    """Let concurrent requests all end before one of their errors is raised."""
    try:
        return await request
    except OttlaError as error:
        return error


def _parse(chain: ObjectChain, name: str) -> ObjectName:
    if (parsed := ObjectName.parse(name)) is None:
        raise damaged(f"{chain.url}/{chain.folder}/{name}", "its name")
    return parsed
