"""A reader's position in a topic, as the text that clients store. Pure.

The text is base64url of a version, the kind of selection, the topic id, 15 bytes for each partition, and a CRC-32.
Version 2 says before the positions what the read has left out: whether it began with `tail`, the number of its keys,
and a hash of each. Version 3 has a time before that. A cursor is written in the lowest version that can hold it.

The checksum finds a cursor that was cut short, for example by a database column. It is no signature: a client can make
up any cursor, so leaders check its positions, and rights never depend on it.
"""

import base64
import struct
import zlib
from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple
from uuid import UUID

from ottla.common.formats import CURSOR
from ottla.kraft.metadata.errors import InvalidRequestError

CURSOR_BYTES_MAX = 4096
PARTITIONS_MAX = 200
KEYS_MAX = 10
"""This many partitions and keys together fit into CURSOR_BYTES_MAX."""
SHOWN_KEY_BYTES_MAX = 100

_HEAD, _POSITION, _CRC = struct.Struct(">B?16s"), struct.Struct(">3sqi"), struct.Struct(">I")
_COVERAGE, _TIME = struct.Struct(">?B"), struct.Struct(">q")


class Position(NamedTuple):
    """Where a reader continues in one partition."""

    offset: int
    last_epoch: int = -1
    """The leader epoch of the record before `offset`, or -1 if it is unknown."""


class Coverage(NamedTuple):
    """Which of the records before a cursor its reader has seen, as far as nodes know. It can only become narrower."""

    key_hashes: frozenset[int] = frozenset()
    """Empty for all keys. A collision of hashes can let a mistake pass, but never refuses a correct request."""
    began_with_tail: bool = False

    def narrowed_to(self, keys: frozenset[bytes] | None) -> Coverage:
        """Return the coverage after a read of these keys, or of all. Raises InvalidRequestError if it needs more."""
        if keys is not None:
            self._check_keys(sorted(keys))
            return self._replace(key_hashes=frozenset(map(zlib.crc32, keys)))
        if self.key_hashes:
            raise _not_covered("all keys")
        return self

    def check_condition(self, keys: Iterable[bytes]) -> None:
        """Raise InvalidRequestError if a conditional publish of these keys cannot rest on the read."""
        if self.began_with_tail:
            raise InvalidRequestError(
                "the cursor is from a Read that began with `tail`, which may have left out the latest record of a "
                "key: read again without the cursor and without `tail`, and decide with those records"
            )
        self._check_keys(keys)

    def _check_keys(self, keys: Iterable[bytes]) -> None:
        if not self.key_hashes:
            return
        for key in keys:
            if zlib.crc32(key) not in self.key_hashes:
                raise _not_covered(describe_key(key))


FULL_COVERAGE = Coverage()


def describe_key(key: bytes) -> str:
    """Return the words for a key in an error message. A long key is cut short."""
    return f"the key {key[:SHOWN_KEY_BYTES_MAX].decode(errors='backslashreplace')!r}"


def _not_covered(needed: str) -> InvalidRequestError:
    return InvalidRequestError(
        f"this request needs {needed}, but the cursor is from a Get or a Read of other keys: call Get for a single "
        "key, or Read without the cursor, either with all keys that you need in `keys` or `key_texts` "
        f"(up to {KEYS_MAX}), or without any"
    )


@dataclass
class Cursor:
    """The positions of a reader, by partition."""

    topic_id: UUID
    is_whole_topic: bool
    """Whether partitions that are added later belong to it."""
    positions: dict[int, Position]
    coverage: Coverage = FULL_COVERAGE
    synced_ms: int | None = None
    """When the read began without a cursor, or was last at the end of all partitions. None in older versions."""

    def to_text(self) -> str:
        """Return the cursor in characters that are safe in URLs and HTTP headers."""
        version = 3 if self.synced_ms is not None else 1 if self.coverage == FULL_COVERAGE else 2
        data = _HEAD.pack(version, self.is_whole_topic, self.topic_id.bytes)
        if version >= 3:
            data += _TIME.pack(self.synced_ms)
        if version >= 2:
            hashes, began_with_tail = self.coverage
            data += _COVERAGE.pack(began_with_tail, len(hashes)) + b"".join(map(_CRC.pack, sorted(hashes)))
        data += b"".join(
            [_POSITION.pack(partition.to_bytes(3), *position) for partition, position in self.positions.items()]
        )
        return base64.urlsafe_b64encode(data + _CRC.pack(zlib.crc32(data))).decode().rstrip("=")


def parse_cursor(text: str) -> Cursor:
    """Return the cursor that a client has sent. Raises InvalidRequestError."""
    try:
        return _parse(text)
    except ValueError, struct.error:
        raise InvalidRequestError(
            f"the text of {len(text)} characters that begins with {text[:20]!r} is not a cursor: "
            f"send the whole `cursor` of a response, unchanged"
        ) from None


def _parse(text: str) -> Cursor:
    if len(text) > CURSOR_BYTES_MAX:
        raise ValueError("too long")
    data = base64.b64decode(text + "=" * (-len(text) % 4), altchars="-_", validate=True)
    data, checksum = data[: -_CRC.size], data[-_CRC.size :]
    if checksum != _CRC.pack(zlib.crc32(data)):
        raise ValueError("wrong checksum")
    version, is_whole_topic, topic_id = _HEAD.unpack_from(data)
    if not 1 <= version <= len(CURSOR.levels):
        raise InvalidRequestError(f"the cursor has version {version}, which this node does not know: upgrade the node")
    coverage, synced_ms, data = FULL_COVERAGE, None, data[_HEAD.size :]
    if version >= 3:
        (synced_ms,), data = _TIME.unpack_from(data), data[_TIME.size :]
        if synced_ms < 0:
            raise ValueError("invalid time")
    if version >= 2:
        began_with_tail, count = _COVERAGE.unpack_from(data)
        if count > KEYS_MAX:
            raise ValueError("too many keys")
        hashes = struct.unpack_from(f">{count}I", data, _COVERAGE.size)
        coverage, data = Coverage(frozenset(hashes), began_with_tail), data[_COVERAGE.size + count * _CRC.size :]
    positions = {
        int.from_bytes(partition): Position(offset, last_epoch)
        for partition, offset, last_epoch in _POSITION.iter_unpack(data)
    }
    if not positions or any(offset < 0 or last_epoch < -1 for offset, last_epoch in positions.values()):
        raise ValueError("invalid positions")
    return Cursor(UUID(bytes=topic_id), is_whole_topic, positions, coverage, synced_ms)
