"""The position up to which this node has applied the metadata log, stored next to its partition logs.

It distinguishes logs whose partitions were deleted from logs whose metadata was lost (decision 0025). The metadata
log cannot do that: it starts over when the cluster is recovered without this node.
"""

import msgspec

from ottla import formats
from ottla.kraft.metadata.image import MetadataPosition
from ottla.storage import checkpoint
from ottla.storage.disk import Disk
from ottla.storage.errors import UnreadableFileError

FILE = "applied-metadata"


def read(disk: Disk) -> MetadataPosition | None:
    """Return the position written last, or None when it is unknown. Raises UnreadableFileError."""
    found = checkpoint.read_known(disk, FILE, formats.APPLIED_METADATA)
    if found is None:
        return None
    try:
        return msgspec.msgpack.decode(found, type=MetadataPosition | None)
    except msgspec.MsgspecError as error:
        raise UnreadableFileError(f"{FILE} is damaged: {error}") from error


async def write(disk: Disk, position: MetadataPosition | None, metadata_level: int) -> None:
    """Replace the stored position. Raises OSError."""
    await checkpoint.write(
        disk, FILE, msgspec.msgpack.encode(position), formats.APPLIED_METADATA.version_at(metadata_level)
    )
