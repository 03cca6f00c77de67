"""What a leader does about objects that are lost, or that are in another store than the cluster's.

Any node reports a loss to the metadata. The leader checks it, and uploads again what its log has. The rest stays until
the objects are back, or until an operator accepts the loss.
"""

from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import cast

from msgspec.structs import replace

from ottla.cluster.object_storage.chains.chain_store import LOST, ChainStore, ChunkPlace
from ottla.cluster.object_storage.chains.lost_objects import LostObjects
from ottla.cluster.object_storage.chains.object_format import Chunk
from ottla.cluster.object_storage.chains.reading_back import read_back
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.leaders import uploads
from ottla.cluster.object_storage.leaders.commits import RemoteLogCommits
from ottla.cluster.object_storage.stores import StoreCheck
from ottla.cluster.replication.partition import Partition
from ottla.errors import OttlaError
from ottla.kraft.metadata.remote_changes import with_losses
from ottla.kraft.metadata.remote_log import Loss, LossState, ObjectChain, RemoteLog, overlap, without

STEP_S = 2.0
"""A job that reads objects back ends after this time, so that a restore point need not wait for it."""


class Repairs:
    """Has the jobs that check, scrub, repair and copy a partition's objects. They raise OttlaError."""

    def __init__(
        self,
        node: StorageDependencies,
        chains: ChainStore,
        commits: RemoteLogCommits,
        uploader: uploads.Uploader,
        store_check: StoreCheck,
    ) -> None:
        self._node = node
        self._chains = chains
        self._commits = commits
        self._uploader = uploader
        self._store_check = store_check
        self._lost_objects = LostObjects(node, chains.stores)
        self._scrub_interval_ms = -1
        self.next_scrub_ms = 0
        """Keeps the rate of all scrubs of this node."""

    async def check_losses(self, partition: Partition, epoch: int) -> None:
        """Read the offsets of the losses again, and note which are still lost and whether the log has them."""
        old, chains, losses = partition.remote, ChainStore(self._chains.stores), list[Loss]()
        for offsets, state in (part for loss in old.losses for part in _parts(partition, loss.offsets)):
            # If the records have no other copy, a damaged manifest alone is no reason to give them up.
            is_local = state is LossState.REPAIRABLE
            for loss in (await read_back(chains, old, offsets, with_manifests=is_local)).losses:
                losses += (
                    Loss(part.start, part.stop, loss.reason, state if part_state is state else LossState.SUSPECTED)
                    for part, part_state in _parts(partition, loss.offsets)
                    # A chunk may reach into offsets of the other kind. They need a check of their own.
                    if part_state is state or without(part, (known.offsets for known in old.losses))
                )
        if losses and self._node.url:
            # Otherwise an operator could give up records that only this node does not find.
            await self._store_check.require_same_store(self._node.url)
        noted = await self._check_readable(partition, old, chains, losses)
        new = with_losses(old, [*losses, *(Loss(part.start, part.stop, "a manifest is lost") for part in noted)])
        if new != old:
            await self._commits.commit_log(partition, epoch, old, new)
        await self._lost_objects.note_losses(old, losses)
        if noted and (offsets := overlap(noted[0], partition.remote.offsets)):
            await self._copy_objects(partition, epoch, partition.remote, offsets)

    async def _check_readable(
        self, partition: Partition, old: RemoteLog, chains: ChainStore, losses: Sequence[Loss]
    ) -> list[range]:
        """Update the notes for the reported offsets that could be read, and return those that need new objects.

        Their records are intact, but not the manifests. Otherwise all later restore points would count as damaged.
        """
        lost = [loss.offsets for loss in losses]
        readable = [part for loss in old.losses for part in without(loss.offsets, lost)]
        for offsets, state in (part for other in readable for part in _parts(partition, other)):
            if state is not LossState.REPAIRABLE:
                await self._lost_objects.note_losses(old, (await read_back(chains, old, offsets)).losses)
        noted = await self._lost_objects.check_notes(old, readable)
        if old.is_downloading or not partition.log.config.is_backed_up:
            return []
        # The objects in other stores are copied anyway.
        owned = [chain.offsets for chain in old.chains if self._node.owns(chain)]
        return [part for offsets in noted for other in owned if (part := overlap(offsets, other))]

    async def repair(self, partition: Partition, epoch: int) -> None:
        """Upload the first lost records again that the log has."""
        remote, offsets = partition.remote, next(repairable_offsets(partition))
        # Earlier restore points stay damaged, so this must not be left to a check that may have failed.
        await self._lost_objects.note_losses(remote, [Loss(offsets.start, offsets.stop)])
        await self._uploader.upload_again(partition, epoch, offsets)

    def read_settings(self) -> None:
        """Look up once what `is_scrub_due` needs for each partition."""
        is_enabled = self._node.setting("backup.scrub.enable")
        self._scrub_interval_ms = self._node.setting("log.scrub.interval.ms") if is_enabled else -1

    def is_scrub_due(self, remote: RemoteLog) -> bool:
        """Return whether a scrub of a partition's objects should begin or continue."""
        if remote.scrub_offset is not None:
            return True
        if not remote.chains:
            return False
        # The clock may have been set back.
        age_ms = abs(
            self._node.clock.wall_ms() - (remote.scrubbed_ms or min(chain.created_ms for chain in remote.chains))
        )
        return 0 <= self._scrub_interval_ms <= age_ms

    async def scrub(self, partition: Partition, epoch: int) -> None:
        """Read the next objects back. The position is in the metadata, so the next leader continues there."""
        old, clock = partition.remote, self._node.clock
        began_ms, offsets = clock.now_ms(), range(max(old.scrub_offset or 0, old.start_offset), old.end_offset)
        part = await read_back(ChainStore(self._chains.stores), old, offsets, limit_s=STEP_S)
        self.next_scrub_ms = began_ms + 1000 * part.size_bytes // self._node.setting("log.scrub.max.bytes.per.second")
        await self._commits.report_losses(partition.identity, part.losses)
        await self._lost_objects.note_losses(old, part.losses)
        if part.end_offset < offsets.stop:
            new = replace(old, scrub_offset=part.end_offset)
        else:
            new = replace(old, scrub_offset=None, scrubbed_ms=clock.wall_ms())
        await self._commits.commit_log(partition, epoch, old, new)

    def next_copy(self, partition: Partition) -> tuple[ObjectChain, range] | None:
        """Return offsets that are still in a restore's source or in the previous store. Local ones come first."""
        remote, local_start = partition.remote, partition.log.local_start_offset
        sources = [chain for chain in remote.chains if not self._node.owns(chain)]
        if not sources:
            return None
        for offsets in (*remote.also_local(local_start), *remote.only_remote(local_start)):
            for chain in sources:
                for part in without(overlap(chain.offsets, offsets), (loss.offsets for loss in remote.losses)):
                    return chain, part
        return None

    async def copy(self, partition: Partition, epoch: int) -> None:
        """Bring the next records into the cluster's store, unless they were moved there with their objects."""
        old, place = partition.remote, self.next_copy(partition)
        assert place is not None, old
        source, offsets = place
        if moved := await self._moved_part(source, offsets):
            await self._commits.commit_log(partition, epoch, old, old.with_chain(moved))
        elif any(offsets.start in local for local in old.also_local(partition.log.local_start_offset)):
            await self._uploader.upload_again(partition, epoch, offsets)
        else:
            await self._copy_objects(partition, epoch, old, offsets)

    async def _copy_objects(self, partition: Partition, epoch: int, old: RemoteLog, offsets: range) -> None:
        """Replace the objects of the first of these offsets with a new one that has their records."""
        window = await anext(self._chains.windows(old, offsets, uploads.OBJECT_BYTES))
        chunks = await intact_chunks(self._chains, self._commits, partition, window[: uploads.OBJECT_CHUNKS_MAX])
        chain = await self._uploader.upload_chunks(partition, epoch, old.chain_before(offsets.start), chunks)
        await self._uploader.commit_replacement(partition, epoch, old, chain, offsets.start)

    async def _moved_part(self, source: ObjectChain, offsets: range) -> ObjectChain | None:
        """Return the first of these offsets that the cluster's store has intact, under the same keys."""
        if not self._node.has_written(source):
            return None
        moved = replace(source, url=self._node.require_url(), start_offset=offsets.start, end_offset=offsets.stop)
        chains = ChainStore(self._chains.stores, only_at=moved.url)
        part = await read_back(chains, RemoteLog(chains=(moved,)), offsets, limit_s=STEP_S)
        moved = replace(moved, end_offset=min([part.end_offset, *(loss.start_offset for loss in part.losses)]))
        return moved if moved.offsets else None


async def intact_chunks(
    chains: ChainStore, commits: RemoteLogCommits, partition: Partition, window: Sequence[ChunkPlace]
) -> list[Chunk]:
    """Download a window, and return its chunks up to the first error. Raises that error if there are none.

    It reports the losses that the metadata does not list yet.
    """
    results, known = await chains.read_chunks(window), [loss.offsets for loss in partition.remote.losses]
    losses = [place.loss(result) for place, result in zip(window, results, strict=True) if isinstance(result, LOST)]
    await commits.report_losses(
        partition.identity, [loss for loss in losses if without(overlap(loss.offsets, partition.remote.offsets), known)]
    )
    if isinstance(first := results[0], LOST):
        raise type(first)(
            f"the offsets {losses[0].start_offset} to {losses[0].end_offset - 1} of {partition.name} cannot be read: "
            f"{first}; see `ottla backup status`"
        ) from first
    if isinstance(first, OttlaError):
        raise first
    return cast("list[Chunk]", list(takewhile(lambda result: isinstance(result, Chunk), results)))


def repairable_offsets(partition: Partition) -> Iterator[range]:
    """Yield the checked losses whose records the log has."""
    for loss in partition.remote.losses:
        if loss.state is LossState.REPAIRABLE and _parts(partition, loss.offsets) == [(loss.offsets, loss.state)]:
            yield loss.offsets


def _parts(partition: Partition, offsets: range) -> list[tuple[range, LossState]]:
    """Split lost offsets into those that the log has and the others."""
    local = [
        part
        for local_offsets in partition.remote.also_local(partition.log.local_start_offset)
        if (part := overlap(local_offsets, offsets))
    ]
    return [
        *((part, LossState.REPAIRABLE) for part in local),
        *((part, LossState.CONFIRMED) for part in without(offsets, local)),
    ]
