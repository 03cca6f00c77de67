"""Log directories on a simulated disk."""

from ottla.simulator.disk import SimDisk
from ottla.storage.log_config import LogConfig
from ottla.storage.log_directory import LogDirectory
from tests.storage.batches import NOW_MS

CONFIG = LogConfig()
OLD, NEW = "00000000-0000-4000-8000-00000000000a", "00000000-0000-4000-8000-00000000000b"


async def loaded(disk: SimDisk) -> LogDirectory:
    """Open the data directory as node 1 of cluster c."""
    directory = await LogDirectory.open(disk, node_id=1, cluster_id="c")
    await directory.load(lambda _: CONFIG, now_ms=NOW_MS)
    return directory
