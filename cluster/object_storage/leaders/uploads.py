"""Uploads committed records. Objects are ranges of offsets, because replicas begin their segments at different ones."""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import NamedTuple
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from ottla.cluster.object_storage.chains.chain_store import LOST, ChainStore
from ottla.cluster.object_storage.chains.object_format import Chunk
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import TAIL, ObjectName, partition_folder
from ottla.cluster.object_storage.leaders.commits import RemoteLogCommits
from ottla.cluster.object_storage.leaders.compacted import compacted_offset, has_erased_records
from ottla.cluster.object_storage.leaders.cuts import PartitionCut
from ottla.cluster.object_storage.messages import BackupError
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.remote_part import uploaded_offset
from ottla.common.rounds import yield_to_loop
from ottla.kraft.metadata.remote_log import Loss, ObjectChain, RemoteLog, without
from ottla.object_store.store import ObjectStoreError
from ottla.records.batch import parse_header
from ottla.records.transactions import AbortedTransaction
from ottla.storage.disk_reads import DiskReads, read_without_blocking
from ottla.storage.leader_epochs import LeaderEpochs

CHUNK_BYTES = 1 << 20
OBJECT_BYTES = 8 << 20
OBJECT_CHUNKS_MAX = 64
UPLOADS_MAX, SMALL_UPLOADS_MAX = 4, 16
"""They bound the memory of the objects. `LimitedStore` decides how many of them are sent at a time.

A restore point uploads a little of every active partition, which takes time but no memory.
"""
FAILURE_PAUSE_S = 1.0
EPOCHS_MAX = 32
TAIL_CHAINS_MAX = 32
TAIL_REUSE_MS = 12 * 3_600_000
"""Below the age at which an object is deleted if no restore point names it."""


class _Tail(NamedTuple):
    """The records that a restore point has beyond the partition's own chains, and when their first was uploaded."""

    log: RemoteLog
    cut: PartitionCut
    loss_reports: int
    began_ms: int


class Uploader:
    """The jobs that upload the log of a partition in one leader epoch. They raise OttlaError."""

    def __init__(self, node: StorageDependencies, chains: ChainStore, commits: RemoteLogCommits) -> None:
        self._node = node
        self._chains = chains
        self._commits = commits
        self._slots = asyncio.Semaphore(UPLOADS_MAX)
        self._small_slots = asyncio.Semaphore(SMALL_UPLOADS_MAX)
        self._tails = WeakKeyDictionary[Partition, _Tail]()

    async def upload(self, partition: Partition, epoch: int, end_offset: int) -> None:
        """Upload and commit the next object. `end_offset` must not exceed the last stable offset."""
        old, offsets = partition.remote, range(uploaded_offset(partition), end_offset)
        if not offsets:
            return
        new = (
            old
            if old.chains
            else replace(old, start_offset=offsets.start, compacted_offset=compacted_offset(partition))
        )
        chain = await self._upload_object(partition, epoch, old.chain_before(offsets.start), offsets)
        await self._commits.commit_log(partition, epoch, old, with_epochs(new.with_chain(chain), partition))

    async def upload_again(self, partition: Partition, epoch: int, offsets: range) -> None:
        """Replace the objects of some local offsets: of at least the first, and of all if the log was compacted."""
        old = partition.remote
        if max(old.compacted_offset, compacted_offset(partition)) > partition.local_start_offset:
            # A mix of two states of compaction could have a value without its tombstone.
            await self.replace_backup(partition, epoch, old.end_offset)
            return
        chain = await self._upload_object(partition, epoch, old.chain_before(offsets.start), offsets)
        await self.commit_replacement(partition, epoch, old, chain, offsets.start)

    async def commit_replacement(
        self, partition: Partition, epoch: int, old: RemoteLog, chain: ObjectChain, start_offset: int
    ) -> None:
        """Let a new object take over the offsets from `start_offset` on."""
        new = _without_losses(old.with_chain(chain), range(start_offset, chain.end_offset))
        await self._commits.commit_log(partition, epoch, old, new)

    async def replace_backup(self, partition: Partition, epoch: int, end_offset: int) -> None:
        """Upload the whole local log again, at least up to `end_offset`."""
        with partition.compaction.pause():
            await partition.log.until_compacted()
            old, is_unchanged = partition.remote, partition.log.state.unchanged()
            new = replace(old, compacted_offset=compacted_offset(partition))
            local = range(partition.local_start_offset, max(end_offset, old.end_offset))
            for offsets in old.without_gaps(local):
                chain = await self._upload_chain(partition, epoch, offsets)
                new = _without_losses(new.with_chain(chain), offsets)
        if not is_unchanged():
            raise BackupError(f"{partition.name} has changed during its upload, which will be repeated")
        await self._commits.commit_log(partition, epoch, old, with_epochs(new, partition))

    async def upload_cut(self, partition: Partition, cut: PartitionCut) -> RemoteLog:
        """Return the remote log of a restore point.

        Records that the partition's own chains must not have get a chain for restore points alone: those from an open
        transaction on, which counts as aborted there, and those that were deleted since the cut began.
        """
        if has_erased_records(partition):
            # A compaction can take hours, and the restore point of the whole cluster would wait for it. The next
            # one can finish: only its end makes another upload necessary.
            partition.log.interrupt_compaction()
            await self.replace_backup(partition, cut.leader_epoch, cut.stable_offset)
        while uploaded_offset(partition) < cut.stable_offset:
            await self.upload(partition, cut.leader_epoch, cut.stable_offset)
        partition.leader_in(cut.leader_epoch)
        remote = partition.remote if partition.start_offset == cut.start_offset else cut.remote
        if remote.compacted_offset < partition.remote.compacted_offset and remote.chains:
            raise BackupError(f"{partition.name} has just been compacted and trimmed")
        tail = await self._upload_tail(partition, cut, range(max(remote.end_offset, cut.start_offset), cut.end_offset))
        saved = RemoteLog(start_offset=cut.start_offset, chains=remote.chains + tail, epochs=remote.epochs)
        return with_epochs(saved, partition)

    async def _upload_tail(self, partition: Partition, cut: PartitionCut, offsets: range) -> tuple[ObjectChain, ...]:
        """Use the previous restore point's objects, up to the first transaction that has ended since."""
        now_ms, loss_reports = self._node.clock.now_ms(), self._node.metadata.image.last_restore_point.loss_reports
        tail, previous = (
            _Tail(RemoteLog(start_offset=offsets.start), cut, loss_reports, now_ms),
            self._tails.pop(partition, None),
        )
        if not offsets:
            return ()
        if (
            previous is not None
            and (previous.cut.leader_epoch, previous.loss_reports) == (cut.leader_epoch, loss_reports)
            and now_ms - previous.began_ms < TAIL_REUSE_MS
            and len(previous.log.chains) < TAIL_CHAINS_MAX
            and previous.log.start_offset == offsets.start
            and all(map(self._node.owns, previous.log.chains))
        ):
            ended = (first for _, first in previous.cut.open_transactions.items() - cut.open_transactions.items())
            tail = previous._replace(log=previous.log.before(min([offsets.stop, *ended])), cut=cut)
        while rest := range(tail.log.end_offset, offsets.stop):
            chain = await self._upload_object(partition, cut.leader_epoch, tail.log.chain_before(rest.start), rest, cut)
            tail = tail._replace(log=tail.log.with_chain(chain))
        self._tails[partition] = tail
        return tail.log.chains

    async def forget_chains(self, partition: Partition, epoch: int) -> None:
        """Stop using the previous store of a cluster without one, for a partition whose records are all local."""
        old = partition.remote
        await self._commits.commit_log(
            partition, epoch, old, RemoteLog(start_offset=old.start_offset, version=old.version)
        )

    async def _upload_chain(self, partition: Partition, epoch: int, offsets: range) -> ObjectChain:
        chain = await self._upload_object(partition, epoch, None, offsets)
        while rest := range(chain.end_offset, offsets.stop):
            chain = await self._upload_object(partition, epoch, chain, rest)
            if chain.start_offset != offsets.start:
                raise BackupError(f"an upload of {partition.name} is lost already, and will be repeated")
        return chain

    async def _upload_object(
        self,
        partition: Partition,
        epoch: int,
        previous: ObjectChain | None,
        offsets: range,
        cut: PartitionCut | None = None,
    ) -> ObjectChain:
        """Upload one object with the first of these offsets. With `cut`, it belongs to the tail of a restore point."""
        async with self._slot(bytes_between(partition, offsets.start, offsets.stop)):
            chunks = await _read_object(partition, epoch, offsets, cut.open_transactions if cut else {})
            return await self.upload_chunks(partition, epoch, previous, chunks, TAIL if cut else "")

    async def upload_chunks(
        self, partition: Partition, epoch: int, previous: ObjectChain | None, chunks: Sequence[Chunk], prefix: str = ""
    ) -> ObjectChain:
        """Upload an object. It extends the chain that ends before it if possible, and otherwise begins a new one."""
        url, folder = self._node.require_url(), partition_folder(self._node.cluster_id, *partition.identity)
        if previous is not None and previous.url == url and previous.folder.startswith(f"{folder}/"):
            last = ObjectName.parse(previous.root.name)
            is_last = all(
                chain.root.end_offset <= previous.end_offset
                for chain in (previous, *partition.remote.chains)
                if chain.folder == previous.folder
            )
            # After an unclean election, the folder may have objects with other records at the next offsets.
            if (
                last
                and is_last
                and last.end_offset == previous.end_offset
                and last.leader_epoch >= partition.unclean_epoch
            ):
                try:
                    return await self._chains.extend_chain(previous, chunks, epoch)
                except LOST as error:
                    loss = Loss(last.base_offset, last.end_offset, str(error))
                    await self._commits.report_losses(partition.identity, [loss])
        folder += f"/{prefix}{self._node.random_name()}"
        return await self._chains.begin_chain(url, folder, chunks, epoch, self._node.clock.wall_ms())

    @asynccontextmanager
    async def _slot(self, size_bytes: int) -> AsyncIterator[None]:
        async with self._small_slots if size_bytes < OBJECT_BYTES // SMALL_UPLOADS_MAX else self._slots:
            try:
                yield
            except ObjectStoreError:
                # Otherwise thousands of partitions would read their logs for a store that is down.
                await asyncio.sleep(FAILURE_PAUSE_S)
                raise


def with_epochs(log: RemoteLog, partition: Partition) -> RemoteLog:
    """Return a remote log with the leader epochs of the partition's log."""
    uploaded = (entry for entry in partition.log.state.epochs.entries() if entry[1] < log.end_offset)
    epochs = LeaderEpochs(log.epochs).merged(uploaded).entries()[-EPOCHS_MAX:]
    return replace(log, epochs=tuple(epochs), leader_epoch=partition.leader_epoch)


def _without_losses(log: RemoteLog, offsets: range) -> RemoteLog:
    parts = ((loss, part) for loss in log.losses for part in without(loss.offsets, [offsets]))
    return replace(
        log, losses=tuple(replace(loss, start_offset=part.start, end_offset=part.stop) for loss, part in parts)
    )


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
        # Compaction may have removed all their batches. The next batch tells that best, because `compacted_offset` is
        # too low after a crash, and in a copy of a compacted log.
        following = partition.read(offsets.start, 1, end_offset=partition.log.log_end_offset, reads=reads).batches
        if offsets.stop <= (parse_header(following).base_offset if following else partition.log.compacted_offset):
            return Chunk.without_records(offsets, partition.log.append_times(offsets.start).last_ms)
        raise BackupError(f"the batch at offset {offsets.start} of {partition.name} is not committed yet")
    if not open_transactions and (first := next(iter(partition.log.open_transactions.values()), end)) < end:
        # An unclean election has lost its marker. In an object, it would count as committed.
        raise BackupError(f"the transaction at offset {first} of {partition.name} must end first")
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
    for segment in reversed(partition.log.state.segments):
        if segment.end_offset <= start or total >= OBJECT_BYTES:
            break
        if (overlap := min(end, segment.end_offset) - max(start, segment.base_offset)) > 0:
            total += segment.size * overlap // (segment.end_offset - segment.base_offset)
    return total
