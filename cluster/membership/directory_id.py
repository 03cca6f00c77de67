"""The data directory's own id, generated with the folder, and the number of starts on it.

They distinguish a broker that lost its disk, or got an older copy of it, from one that was only down.
"""

import random
from typing import NamedTuple
from uuid import UUID

from ottla.common import formats
from ottla.storage import checkpoint
from ottla.storage.disk import Disk, shortage
from ottla.storage.errors import UnreadableFileError

FILE = "directory.id"
STARTS_FILE = "starts"
VERSION = 1


class DirectoryIdentity(NamedTuple):
    """Identifies a data directory and its age."""

    directory_id: UUID
    starts: int
    """The number of starts including the present one, or 0 if it could not be stored."""


async def count_start(disk: Disk) -> int:
    """Count a start durably and return the number of starts, or 0 on a full disk, on which a node must still start.

    Raises UnreadableFileError, OSError.
    """
    stored = checkpoint.read_known(disk, STARTS_FILE, formats.IDENTITY_FILE)
    starts = 1 if stored is None else int.from_bytes(stored) + 1
    try:
        await checkpoint.write(disk, STARTS_FILE, starts.to_bytes(8), VERSION)
    except OSError as error:
        if shortage(f"write {STARTS_FILE}", error) is None:
            raise
        return 0
    return starts


async def read_or_create_id(disk: Disk, rng: random.Random) -> UUID:
    """Return the folder's id, generating it if necessary. Raises UnreadableFileError, OSError."""
    stored = checkpoint.read_known(disk, FILE, formats.IDENTITY_FILE)
    if stored is not None:
        if len(stored) != 16:
            raise UnreadableFileError(f"{FILE} holds {len(stored)} bytes, an id has 16")
        return UUID(bytes=stored)
    directory_id = UUID(int=rng.getrandbits(128), version=4)
    await checkpoint.write(disk, FILE, directory_id.bytes, VERSION)
    return directory_id
