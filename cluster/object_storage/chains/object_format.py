"""The format of the objects in which a store keeps the records of a partition. Pure.

A chunk is the unit of a download: record batches, followed by the aborted transactions that overlap them. An object is
a manifest and then its chunks. A chain is a series of objects, each of which begins at the offset where the last ended.

    object:    | manifest | chunk | chunk | ...
    manifest:  | version | nonce | entries |
    chunk:     | batches | aborted transactions |

A manifest lists the whole chain up to the end of its object, so a reader needs only the newest object to find any
offset. An entry of level 0 describes one chunk. To keep manifests small, FAN_OUT entries of one level are replaced by a
summary: one entry of the next level, which names the older object whose manifest still has them. If each object has one
chunk of ten offsets, the manifest of the 18th has these entries:

    level  offsets     object
    1      [0, 160)    16th    a summary: the manifest of that object lists the 16 chunks
    0      [160, 170)  17th    a chunk of that object
    0      [170, 180)  ""      a chunk of this object

An object's name contains the digest of its manifest, and the manifest has the checksums of the chunks, so the name
verifies all of the object. That is also why a manifest cannot contain its own object's name: decoding fills it in.

The nonce makes each name unique, so no key is written twice: a repeated or late upload could damage one that is in use.
"""

from collections.abc import Sequence
from hashlib import blake2b
from typing import NamedTuple

import msgspec
from crc32c import crc32c
from msgspec.structs import replace

from ottla.cluster.object_storage.keys import NO_PREVIOUS, ObjectName
from ottla.common import formats
from ottla.kraft.metadata.remote_log import ManifestEntry
from ottla.migrations.object_store import UNKNOWN_SIZE
from ottla.object_store.store import DamagedObjectError
from ottla.records.batch import batch_without_records, iter_headers
from ottla.records.buffer import Buffer
from ottla.records.transactions import AbortedBatches, AbortedTransaction

FAN_OUT = 16
TOP_LEVEL = 100
"""The level of a summary of a whole chain. No entry of a manifest reaches it."""
NONCE_BYTES = 8
_VERSION = b"\x01"
_manifest_decoder = msgspec.msgpack.Decoder(list[ManifestEntry])
_aborted_decoder = msgspec.msgpack.Decoder(list[AbortedTransaction])


class Chunk(NamedTuple):
    """The batches of the offsets [base_offset, end_offset). The first batch may begin before `base_offset`.

    Create one with `of`, which computes the fields that follow from the batches.
    """

    base_offset: int
    end_offset: int
    max_timestamp: int
    append_ms: int
    """No record was appended later than this."""
    records_end: int
    """The end of the last batch that is neither a marker nor aborted; 0 if there is no such batch."""
    batches: memoryview
    aborted: list[AbortedTransaction]
    crc: int

    @classmethod
    def of(cls, offsets: range, append_ms: int, batches: memoryview, aborted: list[AbortedTransaction]) -> Chunk:
        """Return the chunk for batches that were read from a log, and for the aborted transactions among them."""
        headers = [header for _, header in iter_headers(batches)]
        aborted_batches = AbortedBatches(aborted)
        records_end = 0
        for header in reversed(headers):
            if not header.is_control and header not in aborted_batches:
                records_end = header.next_offset
                break
        return cls(
            base_offset=offsets.start,
            end_offset=offsets.stop,
            max_timestamp=max(header.max_timestamp for header in headers),
            append_ms=append_ms,
            records_end=records_end,
            batches=batches,
            aborted=aborted,
            crc=crc32c(msgspec.msgpack.encode(aborted), crc32c(batches)),
        )

    @classmethod
    def without_records(cls, offsets: range, append_ms: int = 0) -> Chunk:
        """Return a chunk that only lets its readers continue after these offsets."""
        return cls.of(offsets, append_ms, memoryview(batch_without_records(offsets[-1], -1)), [])

    def part(self, offsets: range) -> Chunk:
        """Return a chunk for some of this one's offsets, with the batches that overlap them."""
        if offsets == range(self.base_offset, self.end_offset):
            return self
        data, end_offset = bytearray(), offsets.start
        for position, header in iter_headers(self.batches):
            if header.next_offset > offsets.start and header.base_offset < offsets.stop:
                data += self.batches[position : position + header.size]
                end_offset = header.next_offset
        if end_offset < offsets.stop:
            # No batch has the last offset, so an empty one lets readers continue after it.
            data += batch_without_records(offsets[-1], -1)
        aborted = [transaction for transaction in self.aborted if transaction.first_offset < offsets.stop]
        return self.of(offsets, self.append_ms, memoryview(data), aborted)

    @classmethod
    def joined(cls, chunks: Sequence[Chunk]) -> Chunk:
        """Join adjacent chunks into one. It ends before the first chunk that disagrees with the one before it.

        Two chunks disagree if they list different aborted transactions across their boundary. That can happen after an
        unclean election: one list may name a marker that is lost, or a later one that has replaced it. The producer's
        batches in between belong to other transactions, so each list holds only for the batches of its own chunk.
        """
        run = [chunks[0]]
        for chunk in chunks[1:]:
            if not _agree_at_boundary(run[-1], chunk):
                break
            run.append(chunk)
        if len(run) == 1:
            return run[0]
        aborted = {transaction for chunk in run for transaction in chunk.aborted}
        return cls.of(
            range(run[0].base_offset, run[-1].end_offset),
            max(chunk.append_ms for chunk in run),
            memoryview(b"".join(chunk.batches for chunk in run)),
            sorted(aborted, key=lambda transaction: (transaction.first_offset, transaction)),
        )


def _agree_at_boundary(earlier: Chunk, later: Chunk) -> bool:
    boundary = later.base_offset
    ending_after = {transaction for transaction in earlier.aborted if transaction.last_offset >= boundary}
    begun_before = {transaction for transaction in later.aborted if transaction.first_offset < boundary}
    return ending_after == begun_before


def summary(name: str, entries: Sequence[ManifestEntry], level: int = TOP_LEVEL) -> ManifestEntry:
    """Return one entry that stands for several. They are the last ones in the manifest of the object `name`."""
    first, last = entries[0], entries[-1]
    return ManifestEntry(
        name=name,
        base_offset=first.base_offset,
        end_offset=last.end_offset,
        start_byte=first.start_byte,
        end_byte=last.end_byte,
        max_timestamp=max(entry.max_timestamp for entry in entries),
        append_ms=max(entry.append_ms for entry in entries),
        records_end=max(entry.records_end for entry in entries),
        level=level,
    )


def _with_summaries(manifest: Sequence[ManifestEntry]) -> list[ManifestEntry]:
    """Return a manifest's entries for the next one to begin with: each full level is replaced by its summary."""
    entries, level = list(manifest), 0
    while (count := sum(entry.level == level for entry in entries)) >= FAN_OUT:
        # Levels fall towards the end of a manifest, so these entries are the last. Their summary may fill its level.
        level += 1
        entries[-count:] = [summary(manifest[-1].name, entries[-count:], level)]
    return entries


def encode_object(
    previous: Sequence[ManifestEntry], chunks: Sequence[Chunk], leader_epoch: int, nonce: bytes
) -> tuple[list[ManifestEntry], list[Buffer]]:
    """Encode a chain's next object. `previous` is the manifest of its newest object, and empty for a new chain.

    Returns the entries of the new manifest, of which the last has the object's name, and the buffers to upload.
    """
    entries = _with_summaries(previous)
    parts: list[Buffer] = []
    position = 0  # In this object, after the manifest.
    chain_bytes = previous[-1].end_byte if previous else 0  # Counts only batches, but those of the whole chain.
    for chunk in chunks:
        is_adjacent = not entries or entries[-1].end_offset == chunk.base_offset
        assert is_adjacent, "an upload begins where the chain ends (KAFKA-16511)"
        aborted = msgspec.msgpack.encode(chunk.aborted)
        parts += chunk.batches, aborted
        entry = ManifestEntry(
            name="",
            base_offset=chunk.base_offset,
            end_offset=chunk.end_offset,
            start_byte=chain_bytes,
            end_byte=chain_bytes + len(chunk.batches),
            max_timestamp=chunk.max_timestamp,
            append_ms=chunk.append_ms,
            records_end=chunk.records_end,
            level=0,
            position=position,
            stored_bytes=len(chunk.batches) + len(aborted),
            crc=chunk.crc,
        )
        entries.append(entry)
        position += entry.stored_bytes
        chain_bytes = entry.end_byte
    assert len(nonce) == NONCE_BYTES, nonce
    manifest = _VERSION + nonce + msgspec.msgpack.encode(entries)
    previous_name = ObjectName.parse(previous[-1].name) if previous else None
    name = ObjectName(
        base_offset=chunks[0].base_offset,
        end_offset=chunks[-1].end_offset,
        leader_epoch=leader_epoch,
        manifest_bytes=len(manifest),
        size_bytes=len(manifest) + position,
        previous=previous_name.digest if previous_name else NO_PREVIOUS,
        digest=digest(manifest),
    )
    return _with_own_name(entries, name), [manifest, *parts]


def check_manifest(data: memoryview, name: ObjectName, label: str) -> None:
    """Raise DamagedObjectError unless this is the manifest of the object `name`. Errors call the object `label`."""
    if not data or digest(data) != name.digest:
        raise damaged(label, "its manifest")


def decode_manifest(data: memoryview, name: ObjectName, label: str) -> list[ManifestEntry]:
    """Return the entries of an object's manifest. Raises DamagedObjectError, UnknownFormatError."""
    check_manifest(data, name, label)
    formats.MANIFEST.check(data[0], label)
    nonce_bytes = 0 if name.size_bytes == UNKNOWN_SIZE else NONCE_BYTES
    try:
        entries = _manifest_decoder.decode(data[len(_VERSION) + nonce_bytes :])
    except msgspec.MsgspecError as error:
        raise damaged(label, "its manifest") from error
    return _with_own_name(entries, name)


def decode_chunk(data: memoryview, entry: ManifestEntry, label: str) -> Chunk:
    """Decode the chunk that an entry of level 0 describes. Raises DamagedObjectError."""
    part = f"the offsets {entry.base_offset} to {entry.end_offset - 1}"
    batch_bytes = entry.end_byte - entry.start_byte
    if len(data) != entry.stored_bytes or crc32c(data) != entry.crc:
        raise damaged(label, part)
    try:
        aborted = _aborted_decoder.decode(data[batch_bytes:])
    except msgspec.MsgspecError as error:
        raise damaged(label, part) from error
    return Chunk(
        base_offset=entry.base_offset,
        end_offset=entry.end_offset,
        max_timestamp=entry.max_timestamp,
        append_ms=entry.append_ms,
        records_end=entry.records_end,
        batches=data[:batch_bytes],
        aborted=aborted,
        crc=entry.crc,
    )


def digest(data: Buffer) -> str:
    """Return a checksum of 16 hexadecimal digits."""
    return blake2b(data, digest_size=8).hexdigest()


def damaged(label: str, part: str) -> DamagedObjectError:
    """Return the error for a part of an object."""
    return DamagedObjectError(f"{label} is truncated or damaged in {part}")


def _with_own_name(entries: list[ManifestEntry], name: ObjectName) -> list[ManifestEntry]:
    """Fill in an object's name in the entries of its own chunks, which are stored without one."""
    text = str(name)
    return [entry if entry.name else replace(entry, name=text) for entry in entries]
