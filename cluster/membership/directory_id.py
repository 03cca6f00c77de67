"""The data directory's own id, generated with the folder.

It distinguishes a broker that lost its disk from one that was only down.
"""

import random
from uuid import UUID

from ottla.storage import checkpoint
from ottla.storage.disk import Disk
from ottla.storage.errors import UnreadableFileError

FILE = "directory.id"
VERSION = 1


async def read_or_draw(disk: Disk, rng: random.Random) -> UUID:
    """Return the folder's id, generating it if necessary. Raises UnreadableFileError, OSError."""
    found = checkpoint.read(disk, FILE)
    if found is not None:
        if len(found[1]) != 16:
            raise UnreadableFileError(f"{FILE} holds {len(found[1])} bytes, an id has 16")
        return UUID(bytes=found[1])
    drawn = UUID(int=rng.getrandbits(128), version=4)
    await checkpoint.write(disk, FILE, drawn.bytes, VERSION)
    return drawn
