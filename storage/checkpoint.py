"""Small files that are replaced atomically, with version and CRC. Reading a damaged file raises an error that names it.
The file is never treated as empty: that would lose a vote, or delete data that the file does not mention (NATS #7556).

    "OTCP" 4 | version 2 | payload length 4 | CRC-32C of version, length and payload 4 | payload
"""

from functools import partial
from struct import Struct

from crc32c import crc32c

from ottla.common.formats import Format
from ottla.records.buffer import Buffer
from ottla.storage.disk import Disk
from ottla.storage.disk_reserve import await_with_reserve
from ottla.storage.errors import UnreadableFileError

_MAGIC = b"OTCP"
_HEAD = Struct(">4sHII")
_CHECKED = Struct(">HI")


def encode(payload: Buffer, version: int) -> bytes:
    """Return the file's content. `version` (0..65535) is that of the payload and is chosen by the caller."""
    crc = crc32c(bytes(payload), crc32c(_CHECKED.pack(version, len(payload))))
    return _HEAD.pack(_MAGIC, version, len(payload), crc) + bytes(payload)


def decode(data: Buffer, path: str) -> tuple[int, bytes]:
    """Return (version, payload). Raises UnreadableFileError naming `path`."""
    if len(data) < _HEAD.size:
        raise UnreadableFileError(f"{path} is damaged: {len(data)} bytes, a checkpoint has {_HEAD.size} or more")
    magic, version, length, crc = _HEAD.unpack_from(data)
    payload = bytes(data[_HEAD.size :])
    if magic != _MAGIC or length != len(payload):
        raise UnreadableFileError(f"{path} is damaged: it is not a checkpoint or is truncated")
    if crc32c(payload, crc32c(_CHECKED.pack(version, length))) != crc:
        raise UnreadableFileError(f"{path} is damaged: its CRC-32C does not match")
    return version, payload


def read(disk: Disk, path: str) -> tuple[int, bytes] | None:
    """Read a file: (version, payload), or None if it does not exist. Raises UnreadableFileError, also for an
    I/O error.
    """
    try:
        data = disk.read_file(path)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise UnreadableFileError(f"{path} cannot be read: {error}") from error
    return decode(data, path)


def read_known(disk: Disk, path: str, kind: Format) -> bytes | None:
    """Return the payload of a file, or None if it does not exist. Raises UnreadableFileError, UnknownFormatError."""
    content = read(disk, path)
    if content is None:
        return None
    kind.check(content[0], path)
    return content[1]


async def write(disk: Disk, path: str, payload: Buffer, version: int) -> None:
    """Replace the file durably, on a full disk with its reserve. Raises OSError and keeps the old content."""
    await await_with_reserve(disk, partial(disk.write_atomic, path, encode(payload, version)))
