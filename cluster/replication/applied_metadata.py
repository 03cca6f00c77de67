"""The position up to which this node has applied the metadata log, stored next to its partition logs.

It distinguishes logs whose partitions were deleted from logs whose metadata was lost
(docs/design/consensus.md#lost-metadata). The metadata log cannot do that: it starts over when the cluster is recovered
without this node.

The position is stored in every new term, because restored voters lack the later terms. After a loss of metadata it is
"unknown" while a log could not be read or renamed, or has records that are neither committed again nor set aside. The
next start then keeps such a log.
"""

import msgspec

from ottla.common import formats
from ottla.common.node_log import get_logger
from ottla.kraft.metadata.image import MetadataPosition
from ottla.storage import checkpoint
from ottla.storage.disk import Disk
from ottla.storage.errors import UnreadableFileError

log = get_logger("replicas")

FILE = "applied-metadata"


def read(disk: Disk) -> MetadataPosition | None:
    """Return the position written last, or None when it is unknown, also because the file is damaged."""
    try:
        payload = checkpoint.read_known(disk, FILE, formats.APPLIED_METADATA)
        return None if payload is None else msgspec.msgpack.decode(payload, type=MetadataPosition | None)
    except (UnreadableFileError, msgspec.MsgspecError) as error:
        log.warning(f"{FILE} is ignored: logs of deleted topics will be kept as stray logs", error=str(error))
        return None


async def write(disk: Disk, position: MetadataPosition | None, metadata_level: int) -> None:
    """Replace the stored position. Raises OSError."""
    await checkpoint.write(
        disk, FILE, msgspec.msgpack.encode(position), formats.APPLIED_METADATA.version_at(metadata_level)
    )
