"""Fills the log of a restored partition before it serves. Its followers replicate the records as usual.

The partition keeps its chains afterwards. So every restore point has its records, and their objects stay in use until
the leader has replaced those of another store with its own uploads.
"""

import asyncio
from functools import partial

from msgspec.structs import replace

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.object_storage.chains.chain_store import ChainStore
from ottla.cluster.object_storage.chains.object_format import Chunk
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.leaders.commits import RemoteLogCommits
from ottla.cluster.object_storage.leaders.repairs import intact_chunks
from ottla.cluster.object_storage.leaders.restored_offsets import offset_lowering
from ottla.cluster.object_storage.leaders.uploads import with_epochs
from ottla.cluster.object_storage.messages import BackupError, StorageReply
from ottla.cluster.replication.disk_guard import RESERVE_BYTES
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.common.rounds import yield_to_loop
from ottla.kraft.metadata.remote_log import RemoteLog, RemoteState
from ottla.kraft.metadata.topic_names import RESERVED_TOPICS
from ottla.records.batch import CONTROL_BIT, HEADER_BYTES, TRANSACTIONAL_BIT, empty_batch, iter_headers, seal
from ottla.records.replaced_values import with_replaced_values
from ottla.records.transactions import AbortedBatches
from ottla.storage.log_append import AppendInfo

DOWNLOADS_MAX = 8


class Downloader:
    """Downloads restored records. It continues at the end of the log, so that a new leader repeats nothing."""

    def __init__(self, node: StorageDependencies, chains: ChainStore, commits: RemoteLogCommits) -> None:
        self._node = node
        self._chains = chains
        self._commits = commits
        self._slots = asyncio.Semaphore(DOWNLOADS_MAX)

    async def download(self, partition: Partition, epoch: int) -> None:
        """Append the next records, or let the partition serve when all are committed. Raises OttlaError."""
        remote = partition.remote
        async with self._slots:
            partition.require_writable(acks_all=True)
            offsets = range(partition.log.log_end_offset, remote.end_offset)
            window = await anext(self._chains.windows(remote, offsets), None)
            if window is not None:
                await self._append(
                    partition, epoch, await intact_chunks(self._chains, self._commits, partition, window)
                )
        await _until_committed(partition, epoch)
        if window is not None:
            return
        if self._node.url and partition.topic not in RESERVED_TOPICS:
            new = with_epochs(replace(remote, state=RemoteState.SERVING, freed_offset=0), partition)
        else:
            # The download may have lowered the offsets of groups, so the objects of internal topics are outdated.
            new = RemoteLog(version=remote.version)
        await self._commits.commit_log(partition, epoch, remote, new)

    async def _append(self, partition: Partition, epoch: int, chunks: list[Chunk]) -> None:
        lowering = offset_lowering(self._node.metadata.image, partition.topic)
        for chunk in chunks:
            await yield_to_loop()
            partition.leader_in(epoch)
            end = partition.log.log_end_offset
            batches = _plain_batches(chunk, end, max(partition.log.state.epochs.epoch_at(end - 1), 0))
            if lowering is not None:
                batches = await self._node.disk.work(partial(with_replaced_values, batches, lowering))
                partition.leader_in(epoch)
            partition.append_restored(batches, self._node.clock.wall_ms())
        self._node.replicas.request_flush(partition)


async def describe_downloads(node: StorageDependencies) -> StorageReply:
    """Return this node's progress, and its space for further downloads. Raises BackupError."""
    downloaded_bytes = missing_bytes = 0
    async for partition in in_slices(list(node.replicas.partitions.values())):
        if partition.remote.is_downloading:
            size_bytes = min(partition.log.size_bytes, partition.remote.size_bytes)
            missing_bytes += partition.remote.size_bytes - size_bytes
            downloaded_bytes += size_bytes if isinstance(partition.role, LeaderState) else 0
    try:
        free_bytes = max(node.disk.free_bytes() - RESERVE_BYTES - missing_bytes, 0)
    except OSError as error:
        raise BackupError(f"the free space of {node.config.log_dir} is unknown: {error}") from error
    return StorageReply(free_bytes=free_bytes, downloaded_bytes=downloaded_bytes)


async def _until_committed(partition: Partition, epoch: int) -> None:
    if (committed := partition.committed(AppendInfo(0, partition.log.log_end_offset, epoch))) is not None:
        await committed


def _plain_batches(chunk: Chunk, start_offset: int, last_epoch: int) -> bytes:
    """Return the committed batches without their producers, whose ids may be in use in this cluster (redpanda#31659).

    The last batch stays in any case, if only without records, so that the log ends where the chunk does. A batch that
    stands for lost records has no leader epoch, and gets `last_epoch`.
    """
    aborted, batches = AbortedBatches(chunk.aborted), []
    for position, header in iter_headers(chunk.batches):
        attributes = header.attributes & ~(TRANSACTIONAL_BIT | CONTROL_BIT)
        plain = header._replace(attributes=attributes, producer_id=-1, producer_epoch=-1, base_sequence=-1)
        if header.partition_leader_epoch < last_epoch:
            plain = plain._replace(partition_leader_epoch=last_epoch)
        if header.next_offset > start_offset and not header.is_control and header not in aborted:
            batches.append(seal(plain, chunk.batches[position + HEADER_BYTES : position + header.size]))
        elif header.next_offset == chunk.end_offset:
            batches.append(empty_batch(plain))
    return b"".join(batches)
