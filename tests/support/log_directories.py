"""Log directories on a simulated disk."""

from ottla.errors import OttlaError
from ottla.simulator.disk import SimDisk
from ottla.storage.log_config import LogConfig
from ottla.storage.log_directory import LogDirectory, LogIdentity
from ottla.storage.partition_log import PartitionLog
from tests.storage.batches import NOW_MS

CONFIG = LogConfig()
OLD, NEW = "00000000-0000-4000-8000-00000000000a", "00000000-0000-4000-8000-00000000000b"


async def loaded(disk: SimDisk) -> LogDirectory:
    """Open the data directory as node 1 of cluster c."""
    directory = await LogDirectory.open(disk, node_id=1, cluster_id="c")
    await directory.load(lambda _: CONFIG, now_ms=NOW_MS)
    return directory


async def create_log(directory: LogDirectory, identity: LogIdentity, config: LogConfig) -> PartitionLog:
    """Create one empty log, or raise its error."""
    (result,) = await directory.create_logs([(identity, config)], now_ms=0)
    if isinstance(result, OttlaError):
        raise result
    return result
