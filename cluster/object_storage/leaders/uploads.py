"""Uploads committed records. Objects are ranges of offsets, because replicas begin their segments at different ones."""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial

from msgspec.structs import replace

from ottla.cluster.object_storage.chains.chain_store import LOST, ChainStore
from ottla.cluster.object_storage.chains.object_format import Chunk, summary
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import partition_folder
from ottla.cluster.object_storage.leaders.commits import RemoteLogCommits
from ottla.cluster.object_storage.leaders.cuts import PartitionCut
from ottla.cluster.object_storage.leaders.lost_objects import accept_loss
from ottla.cluster.object_storage.messages import BackupError
from ottla.cluster.replication.partition import Partition
from ottla.kraft.metadata.remote_log import ObjectChain, RemoteLog
from ottla.object_store.store import ObjectStoreError
from ottla.records.transactions import AbortedTransaction
from ottla.storage.disk_reads import DiskReads, read_without_blocking
from ottla.storage.work_steps import yield_to_loop

CHUNK_BYTES = 1 << 20
OBJECT_BYTES = 8 << 20
OBJECT_CHUNKS_MAX = 64
UPLOADS_MAX, SMALL_UPLOADS_MAX = 4, 16
"""A restore point uploads a little of every active partition, which takes time but no memory."""
FAILURE_PAUSE_S = 1.0


class Uploader:
    """The jobs that change the chains of a partition in one leader epoch. They raise OttlaError."""

    def __init__(self, node: StorageDependencies, chains: ChainStore, commits: RemoteLogCommits) -> None:
        self._node = node
        self._chains = chains
        self._commits = commits
        self._slots = asyncio.Semaphore(UPLOADS_MAX)
        self._small_slots = asyncio.Semaphore(SMALL_UPLOADS_MAX)

    async def upload(self, partition: Partition, epoch: int, end_offset: int) -> None:
        """Upload and commit the next object. end_offset: at most the last stable offset."""
        async with self._slot(bytes_between(partition, partition.uploaded_offset, end_offset)):
            remote = partition.remote
            chunks = await _read_object(partition, epoch, range(partition.uploaded_offset, end_offset), {})
            if not chunks:
                return
            chains = await self._with_object(partition, epoch, remote.chains, chunks)
        await self._commits.commit_log(partition, epoch, _ending_with(remote, chains, partition))

    async def replace_backup(self, partition: Partition, epoch: int, end_offset: int) -> None:
        """Upload the whole local log again, so that a restore does not download what compaction has removed."""
        remote, is_unchanged = partition.remote, partition.log.unchanged()
        with partition.pause_compaction():
            offsets = range(partition.start_offset, max(end_offset, remote.end_offset))
            chains = await self._new_chain(partition, epoch, offsets, {})
        if not is_unchanged():
            raise BackupError(f"{partition.name} was compacted during its upload, which will be repeated")
        await self._commits.commit_log(partition, epoch, _ending_with(remote, chains, partition))

    async def upload_cut(self, partition: Partition, cut: PartitionCut) -> RemoteLog:
        """Return the remote log of a restore point.

        Records that the partition's own chains must not have get a chain for this restore point alone: those from an
        open transaction on, which counts as aborted there, and those that were deleted since the cut began.
        """
        while partition.uploaded_offset < cut.stable_offset:
            await self.upload(partition, cut.leader_epoch, cut.stable_offset)
        partition.leader_in(cut.leader_epoch)
        remote = partition.remote if partition.start_offset == cut.start_offset else cut.remote
        offsets = range(max(remote.end_offset, cut.start_offset), cut.end_offset)
        tail = await self._new_chain(partition, cut.leader_epoch, offsets, cut.open_transactions)
        return RemoteLog(start_offset=cut.start_offset, chains=remote.chains + tail)

    async def copy(self, partition: Partition, epoch: int) -> None:
        """Copy one object's worth of records from the source of a restore, or from the previous store."""
        remote, start = partition.remote, partition.start_offset
        index = next(index for index, chain in enumerate(remote.chains) if not self._node.owns(chain))
        source, later, chunks = remote.chains[index], remote.chains[index + 1 :], list[Chunk]()
        async for entry in self._chains.walk(source, lambda entry: entry.end_offset > start):
            if _is_full(chunks):
                later = (replace(source, first=entry), *later)
                break
            try:
                chunks.append(await self._chains.read_chunk(source, entry))
            except LOST as error:
                local_start = partition.log.local_start_offset
                if entry.base_offset < local_start:
                    lost = replace(entry, end_offset=min(entry.end_offset, local_start))
                    chunks.append(accept_loss(self._node, partition, lost, error))
                if entry.end_offset > local_start:
                    # The disk has the rest, which is uploaded again.
                    remote, later = replace(remote, last_epoch=-1), ()
                    break
        chains = remote.chains[:index]
        if chunks:
            chains = await self._with_object(partition, epoch, chains, chunks)
        await self._commits.commit_log(partition, epoch, replace(remote, chains=chains + later))

    async def forget_chains(self, partition: Partition, epoch: int) -> None:
        """Stop using the previous store for a partition whose records are all local."""
        await self._commits.commit_log(partition, epoch, replace(partition.remote, chains=()))

    async def close_gap(self, partition: Partition, epoch: int) -> None:
        """Handle a local log that starts after the uploaded end.

        After a recovery of the quorum, the store has the records although the metadata has lost their commits.
        Otherwise this replica's own retention has deleted them before the cluster had a store (redpanda#26052).
        """
        remote, local_start = partition.remote, partition.log.local_start_offset
        chain = remote.chains[-1]
        await self._chains.require_stored(chain, (await self._chains.manifest(chain, chain.root.name))[-1])
        candidates = [
            name async for name in self._chains.names(chain) if name.base_offset < local_start <= name.end_offset
        ]
        partition.leader_in(epoch)
        if not candidates and partition.remote.version == remote.version:
            registration = self._node.metadata.image.partition(*partition.identity)
            if registration is None or registration.unclean_epoch <= remote.leader_epoch:
                await self._commits.commit_start(partition, local_start)
                return
        name = max(candidates, key=lambda name: name.leader_epoch, default=None)
        if name is None or name.end_offset > partition.high_watermark:
            raise BackupError(
                f"the metadata has lost the objects of {partition.name} from offset {remote.end_offset} on: restore "
                f"the topic under another name, and delete the records before offset {local_start} here"
            )
        chain = replace(chain, root=summary(str(name), await self._chains.manifest(chain, str(name))))
        await self._commits.commit_log(partition, epoch, _ending_with(remote, (*remote.chains[:-1], chain), partition))

    async def _new_chain(
        self, partition: Partition, epoch: int, offsets: range, open_transactions: Mapping[int, int]
    ) -> tuple[ObjectChain, ...]:
        chains: tuple[ObjectChain, ...] = ()
        while offsets:
            async with self._slot(bytes_between(partition, offsets.start, offsets.stop)):
                chunks = await _read_object(partition, epoch, offsets, open_transactions)
                chains = await self._with_object(partition, epoch, chains, chunks)
            offsets = range(chains[-1].end_offset, offsets.stop)
        return chains

    async def _with_object(
        self, partition: Partition, epoch: int, chains: tuple[ObjectChain, ...], chunks: list[Chunk]
    ) -> tuple[ObjectChain, ...]:
        """Upload an object that follows these chains. It empties `chunks`, because its caller may wait for long."""
        url, folder = self._node.require_url(), partition_folder(self._node.cluster_id, *partition.identity)
        if chains and chains[-1].url == url and chains[-1].folder.startswith(f"{folder}/"):
            chains = (*chains[:-1], await self._chains.extend_chain(chains[-1], chunks, epoch))
        else:
            folder += f"/{self._node.random_name()}"
            chains += (await self._chains.begin_chain(url, folder, chunks, epoch, self._node.clock.wall_ms()),)
        chunks.clear()
        return chains

    @asynccontextmanager
    async def _slot(self, size_bytes: int) -> AsyncIterator[None]:
        async with self._small_slots if size_bytes < OBJECT_BYTES // SMALL_UPLOADS_MAX else self._slots:
            try:
                yield
            except ObjectStoreError:
                # Otherwise thousands of partitions would read their logs for a store that is down.
                await asyncio.sleep(FAILURE_PAUSE_S)
                raise


def _ending_with(remote: RemoteLog, chains: tuple[ObjectChain, ...], partition: Partition) -> RemoteLog:
    last_epoch = partition.log.epoch_at(chains[-1].end_offset - 1)
    return replace(remote, chains=chains, last_epoch=last_epoch, leader_epoch=partition.leader_epoch)


def _is_full(chunks: Sequence[Chunk]) -> bool:
    return len(chunks) >= OBJECT_CHUNKS_MAX or sum(len(chunk.batches) for chunk in chunks) >= OBJECT_BYTES


async def _read_object(
    partition: Partition, epoch: int, offsets: range, open_transactions: Mapping[int, int]
) -> list[Chunk]:
    chunks: list[Chunk] = []
    while offsets and not _is_full(chunks):
        chunks.append(await read_without_blocking(partial(_read_chunk, partition, epoch, offsets, open_transactions)))
        offsets = range(chunks[-1].end_offset, offsets.stop)
        await yield_to_loop()
    return chunks


def _read_chunk(
    partition: Partition, epoch: int, offsets: range, open_transactions: Mapping[int, int], reads: DiskReads
) -> Chunk:
    partition.leader_in(epoch)
    batches, end = partition.read(offsets.start, CHUNK_BYTES, end_offset=offsets.stop, reads=reads)
    if not batches:
        raise BackupError(f"the batch at offset {offsets.start} of {partition.name} is not committed yet")
    aborted = [
        transaction
        for transaction in partition.log.aborted_transactions(offsets.start, end, reads)
        if transaction.first_offset < open_transactions.get(transaction.producer_id, end)
    ]
    aborted += (
        AbortedTransaction(producer_id, first, end) for producer_id, first in open_transactions.items() if first < end
    )
    aborted.sort(key=lambda transaction: transaction.first_offset)
    return Chunk.of(range(offsets.start, end), partition.log.append_times(end - 1).last_ms, batches, aborted)


def bytes_between(partition: Partition, start: int, end: int) -> int:
    """Estimate the size of a range of offsets without reading the log."""
    total = 0
    for segment in reversed(partition.log.segments):
        if segment.end_offset <= start or total >= OBJECT_BYTES:
            break
        if (overlap := min(end, segment.end_offset) - max(start, segment.base_offset)) > 0:
            total += segment.size * overlap // (segment.end_offset - segment.base_offset)
    return total
