"""A reader's position in a topic, as the text that clients store. Pure.

The text is base64url of a version, the kind of selection, the topic id, 15 bytes for each partition, and a CRC-32.
The checksum finds a cursor that was cut short, for example by a database column. It is no signature: a client can make
up any cursor, so leaders check its positions, and rights never depend on it.
"""

import base64
import struct
import zlib
from dataclasses import dataclass
from typing import NamedTuple
from uuid import UUID

from ottla.kraft.metadata.errors import InvalidRequestError

VERSION = 1
CURSOR_BYTES_MAX = 4096
PARTITIONS_MAX = 200
"""This many fit into CURSOR_BYTES_MAX."""

_HEAD, _POSITION, _CRC = struct.Struct(">B?16s"), struct.Struct(">3sqi"), struct.Struct(">I")


class Position(NamedTuple):
    """Where a reader continues in one partition."""

    offset: int
    last_epoch: int = -1
    """The leader epoch of the record before `offset`, or -1 if it is unknown."""


@dataclass
class Cursor:
    """The positions of a reader, by partition."""

    topic_id: UUID
    is_whole_topic: bool
    """Whether partitions that are added later belong to it."""
    positions: dict[int, Position]

    def to_text(self) -> str:
        """Return the cursor in characters that are safe in URLs and HTTP headers."""
        data = _HEAD.pack(VERSION, self.is_whole_topic, self.topic_id.bytes) + b"".join(
            [_POSITION.pack(partition.to_bytes(3), *position) for partition, position in self.positions.items()]
        )
        return base64.urlsafe_b64encode(data + _CRC.pack(zlib.crc32(data))).decode().rstrip("=")


def parse_cursor(text: str) -> Cursor:
    """Return the cursor that a client has sent. Raises InvalidRequestError."""
    try:
        return _parse(text)
    except (ValueError, struct.error):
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
    if version != VERSION:
        raise InvalidRequestError(f"the cursor has version {version}, but this node reads {VERSION}: upgrade the node")
    positions = {
        int.from_bytes(partition): Position(offset, last_epoch)
        for partition, offset, last_epoch in _POSITION.iter_unpack(data[_HEAD.size :])
    }
    if not positions or any(offset < 0 or last_epoch < -1 for offset, last_epoch in positions.values()):
        raise ValueError("invalid positions")
    return Cursor(UUID(bytes=topic_id), is_whole_topic, positions)
