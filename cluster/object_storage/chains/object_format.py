"""The format of an object with records: a manifest, and then chunks. Pure.

A chunk is record batches, followed by the aborted transactions that overlap them. The manifest lists the object's
chunks, and before them everything else in the chain. It stays small because FAN_OUT entries of one level become one
entry of the next, which refers to an older manifest. The name has the manifest's digest, and the manifest has the
checksums of the chunks.

The manifest begins with a nonce, so no key is written twice: a repeated or late upload could damage one that is in use.
"""

from collections.abc import Sequence
from hashlib import blake2b
from itertools import pairwise, takewhile
from typing import NamedTuple

import msgspec
from crc32c import crc32c
from msgspec.structs import replace

from ottla.cluster.object_storage.keys import NO_PREVIOUS, ObjectName
from ottla.common import formats
from ottla.kraft.metadata.remote_log import ManifestEntry
from ottla.object_store.store import DamagedObjectError
from ottla.records.batch import batch_without_records, iter_headers
from ottla.records.buffer import Buffer
from ottla.records.transactions import AbortedBatches, AbortedTransaction

FAN_OUT = 16
TOP_LEVEL = 100
NONCE_BYTES = 8
_VERSION = b"\x01"


class Chunk(NamedTuple):
    """The batches of the offsets [base_offset, end_offset); the first one may begin earlier. Use `of`."""

    base_offset: int
    end_offset: int
    max_timestamp: int
    append_ms: int
    records_end: int
    batches: memoryview
    aborted: list[AbortedTransaction]
    crc: int

    @classmethod
    def of(cls, offsets: range, append_ms: int, batches: memoryview, aborted: list[AbortedTransaction]) -> "Chunk":
        """Describe one read of a log."""
        headers, skipped = [header for _, header in iter_headers(batches)], AbortedBatches(aborted)
        max_timestamp = max(header.max_timestamp for header in headers)
        ends = (header.next_offset for header in reversed(headers) if not header.is_control and header not in skipped)
        crc = crc32c(msgspec.msgpack.encode(aborted), crc32c(batches))
        return cls(offsets.start, offsets.stop, max_timestamp, append_ms, next(ends, 0), batches, aborted, crc)

    @classmethod
    def without_records(cls, offsets: range, append_ms: int = 0) -> "Chunk":
        """Return a chunk that only lets its readers continue after these offsets."""
        return cls.of(offsets, append_ms, memoryview(batch_without_records(offsets[-1], -1)), [])

    def part(self, offsets: range) -> "Chunk":
        """Return the batches that overlap some of its offsets."""
        if offsets == range(self.base_offset, self.end_offset):
            return self
        data, end_offset = bytearray(), offsets.start
        for position, header in iter_headers(self.batches):
            if header.next_offset > offsets.start and header.base_offset < offsets.stop:
                data += self.batches[position : position + header.size]
                end_offset = header.next_offset
        if end_offset < offsets.stop:
            data += batch_without_records(offsets[-1], -1)
        aborted = [transaction for transaction in self.aborted if transaction.first_offset < offsets.stop]
        return self.of(offsets, self.append_ms, memoryview(data), aborted)

    @classmethod
    def joined(cls, chunks: Sequence["Chunk"]) -> "Chunk":
        """Return the first of some adjacent chunks as one, as far as they agree about their aborted transactions.

        A chunk's list holds for its own batches alone: after an unclean election, it may name a marker that is lost, or
        a later one that has replaced it. The producer's batches in between belong to other transactions.
        """
        chunks = [chunks[0], *(later for _, later in takewhile(_agree, pairwise(chunks)))]
        if len(chunks) == 1:
            return chunks[0]
        aborted = {transaction for chunk in chunks for transaction in chunk.aborted}
        return cls.of(
            range(chunks[0].base_offset, chunks[-1].end_offset),
            max(chunk.append_ms for chunk in chunks),
            memoryview(b"".join(chunk.batches for chunk in chunks)),
            sorted(aborted, key=lambda transaction: (transaction.first_offset, transaction)),
        )


def _agree(pair: tuple[Chunk, Chunk]) -> bool:
    earlier, later = pair
    continued = {transaction for transaction in earlier.aborted if transaction.last_offset >= later.base_offset}
    return continued == {transaction for transaction in later.aborted if transaction.first_offset < later.base_offset}


def summary(name: str, entries: Sequence[ManifestEntry], level: int = TOP_LEVEL) -> ManifestEntry:
    """Return one entry for the last entries of an object's manifest."""
    first, last = entries[0], entries[-1]
    largest = (
        max(entry.max_timestamp for entry in entries),
        max(entry.append_ms for entry in entries),
        max(entry.records_end for entry in entries),
    )
    return ManifestEntry(name, first.base_offset, last.end_offset, first.start_byte, last.end_byte, *largest, level)


def encode_object(
    previous: Sequence[ManifestEntry], chunks: Sequence[Chunk], leader_epoch: int, nonce: bytes
) -> tuple[list[ManifestEntry], list[Buffer]]:
    """Return the manifest and the parts of a chain's next object, given the entries of the last manifest."""
    entries, level = list(previous), 0
    while (count := sum(entry.level == level for entry in entries)) >= FAN_OUT:
        level += 1
        entries[-count:] = [summary(previous[-1].name, entries[-count:], level)]
    parts: list[Buffer] = []
    position, byte = 0, previous[-1].end_byte if previous else 0
    for base, end, max_timestamp, append_ms, records_end, batches, aborted, crc in chunks:
        assert not entries or entries[-1].end_offset == base, "an upload begins where the chain ends (KAFKA-16511)"
        parts += batches, msgspec.msgpack.encode(aborted)
        size = len(batches) + len(parts[-1])
        entries.append(
            ManifestEntry(
                name="",
                base_offset=base,
                end_offset=end,
                start_byte=byte,
                end_byte=byte + len(batches),
                max_timestamp=max_timestamp,
                append_ms=append_ms,
                records_end=records_end,
                level=0,
                position=position,
                stored_bytes=size,
                crc=crc,
            )
        )
        position, byte = position + size, byte + len(batches)
    assert len(nonce) == NONCE_BYTES, nonce
    manifest = _VERSION + nonce + msgspec.msgpack.encode(entries)
    name = ObjectName(
        base_offset=chunks[0].base_offset,
        end_offset=chunks[-1].end_offset,
        leader_epoch=leader_epoch,
        manifest_bytes=len(manifest),
        size_bytes=len(manifest) + position,
        previous=last.digest if previous and (last := ObjectName.parse(previous[-1].name)) else NO_PREVIOUS,
        digest=digest(manifest),
    )
    return _named(entries, name), [manifest, *parts]


def check_manifest(data: memoryview, name: ObjectName, label: str) -> None:
    """Raise DamagedObjectError unless this is the start of the object with that name."""
    if not data or digest(data) != name.digest:
        raise damaged(label, "its manifest")


def decode_manifest(data: memoryview, name: ObjectName, label: str) -> list[ManifestEntry]:
    """Decode the start of an object. Raises DamagedObjectError, UnknownFormatError."""
    check_manifest(data, name, label)
    formats.MANIFEST.check(data[0], label)
    try:
        return _named(msgspec.msgpack.decode(data[1 + NONCE_BYTES :], type=list[ManifestEntry]), name)
    except msgspec.MsgspecError as error:
        raise damaged(label, "its manifest") from error


def decode_chunk(data: memoryview, entry: ManifestEntry, label: str) -> Chunk:
    """Decode a chunk. Raises DamagedObjectError."""
    part, size = f"the offsets {entry.base_offset} to {entry.end_offset - 1}", entry.end_byte - entry.start_byte
    if len(data) != entry.stored_bytes or crc32c(data) != entry.crc:
        raise damaged(label, part)
    try:
        aborted = msgspec.msgpack.decode(data[size:], type=list[AbortedTransaction])
    except msgspec.MsgspecError as error:
        raise damaged(label, part) from error
    return Chunk(
        entry.base_offset,
        entry.end_offset,
        entry.max_timestamp,
        entry.append_ms,
        entry.records_end,
        data[:size],
        aborted,
        entry.crc,
    )


def digest(data: Buffer) -> str:
    """Return a checksum of 16 hexadecimal digits."""
    return blake2b(data, digest_size=8).hexdigest()


def damaged(label: str, part: str) -> DamagedObjectError:
    """Return the error for a part of an object."""
    return DamagedObjectError(f"{label} is truncated or damaged in {part}")


def _named(entries: list[ManifestEntry], name: ObjectName) -> list[ManifestEntry]:
    text = str(name)
    return [entry if entry.name else replace(entry, name=text) for entry in entries]
