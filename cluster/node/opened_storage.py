"""Opens what a node keeps on its disk, before its parts are created."""

import asyncio
from contextlib import suppress

from ottla.cluster.membership import directory_id
from ottla.cluster.node.environment import BrokerEnvironment
from ottla.cluster.replication import high_watermarks
from ottla.cluster.settings.node_config import NodeConfig
from ottla.common.concurrency import run_until_first_ends
from ottla.common.node_log import get_logger
from ottla.kraft import recovery
from ottla.kraft.store import RaftStore
from ottla.storage.errors import UnreadableFileError
from ottla.storage.log_config import LogConfig
from ottla.storage.log_directory import LogDirectory

log = get_logger("broker")

FOLDER_ID_BYTES = 16
PROGRESS_EVERY_S = 2.0


async def open_storage(
    config: NodeConfig, environment: BrokerEnvironment
) -> tuple[LogDirectory, directory_id.DirectoryIdentity, RaftStore]:
    """Lock and load the data directory.

    Raises DataDirectoryError and the storage's errors for unreadable files.
    """
    disk = environment.disk
    directory = await LogDirectory.open(
        disk, node_id=config.node_id, cluster_id=config.cluster_id or None, is_translated=bool(config.translation)
    )
    data_directory_id = await directory_id.read_or_create_id(disk, environment.rng)
    identity = directory_id.DirectoryIdentity(data_directory_id, await directory_id.count_start(disk))
    wall_ms = environment.wall_clock.shown_ms()
    committed: high_watermarks.HighWatermarks = {}
    # The replicas read the file again, and report its damage.
    with suppress(UnreadableFileError):
        committed = high_watermarks.read(disk)
    loading = directory.load(lambda _: LogConfig(), now_ms=wall_ms, high_watermarks=committed)
    await run_until_first_ends(loading, _log_progress(directory))
    for folder, error in directory.failed.items():
        log.error("log cannot be opened", folder=folder, error=str(error))
    for opened in directory.logs.values():
        if opened.notes and (opened.is_damaged or opened.lost_end):
            log.error("log is damaged", folder=opened.folder, error=opened.notes[0])
    if await recovery.set_aside_if_left_behind(disk):
        log.warning(
            "joining again: the cluster was recovered without this node's metadata log", kept=recovery.KEPT_FOLDER
        )
    store = await RaftStore.open(disk, wall_ms=wall_ms, new_id=environment.rng.randbytes(FOLDER_ID_BYTES))
    store.require_hard_state()
    return directory, identity, store


async def _log_progress(directory: LogDirectory) -> None:
    while True:
        await asyncio.sleep(PROGRESS_EVERY_S)
        progress = directory.recovery
        log.info(
            "recovering logs",
            remaining_logs=progress.remaining_logs,
            segment=progress.path,
            scanned_percent=progress.percent,
            replayed_batches=progress.replayed_batches,
        )
