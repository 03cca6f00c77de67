"""What a new leader does before it leads, if its log or the metadata lacks uploaded records.

After an unclean election, it needs only the metadata. After a loss of metadata, it searches the store first.
Transactions whose markers it lacks stay open: `outcomes.py` ends them while it leads.
"""

from collections.abc import Iterable
from contextlib import suppress

from msgspec.structs import replace

from ottla.cluster.object_storage.chains.chain_store import LOST, ChainStore
from ottla.cluster.object_storage.chains.object_format import summary
from ottla.cluster.object_storage.chains.reading_back import read_back
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.keys import TAIL, ObjectName, partition_folder
from ottla.cluster.object_storage.leaders.commits import RemoteLogCommits
from ottla.cluster.object_storage.leaders.uploads import EPOCHS_MAX
from ottla.cluster.object_storage.messages import BackupError
from ottla.cluster.object_storage.stores import Stores
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import ElectedState
from ottla.cluster.replication.uploaded_end import diverged_offset
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.remote_changes import with_losses
from ottla.kraft.metadata.remote_log import (
    Loss,
    ManifestEntry,
    ObjectChain,
    RemoteLog,
    RemoteState,
    entry_without_object,
    overlap,
    without,
)
from ottla.records.batch import BatchHeader, iter_headers
from ottla.storage.leader_epochs import LeaderEpochs

log = get_logger("object_storage")


class Elections:
    """Has the jobs of an elected replica, which leads once their commit is in the metadata. They raise OttlaError."""

    def __init__(self, node: StorageDependencies, stores: Stores, commits: RemoteLogCommits) -> None:
        self._node = node
        self._stores = stores
        self._commits = commits

    async def note_gap(self, partition: Partition, epoch: int) -> None:
        """Set aside the records that cannot stay, and commit the offsets that the log lacks."""
        if (offset := diverged_offset(partition, partition.unclean_epoch)) is not None:
            await self._set_aside(partition, offset)
        old = new = partition.remote
        if gap := range(partition.log.log_end_offset, old.end_offset):
            log.warning(
                "uploaded records are missing here, and are read from the store",
                partition=partition.name,
                offsets=f"{gap[0]}-{gap[-1]}",
            )
            epochs = LeaderEpochs(old.epochs)
            epochs.assign(epoch, gap.start)
            earlier = (part for other in old.gaps for part in without(range(*other), [gap]))
            new = replace(
                old,
                gaps=tuple((part.start, part.stop) for part in (*earlier, gap)),
                epochs=tuple(epochs.entries()[-EPOCHS_MAX:]),
                # The store may have lost them, too.
                scrub_offset=gap.start if old.scrub_offset is None else min(old.scrub_offset, gap.start),
            )
        await self._commits.commit_log(partition, epoch, old, replace(new, leader_epoch=epoch))

    async def _set_aside(self, partition: Partition, offset: int) -> None:
        """Truncate the log, after its records from an offset on were copied to a stray log."""
        role = partition.role
        plan = await partition.log.plan_truncation(offset)
        await self._node.replicas.truncations.before_truncation(partition, offset)
        if partition.role is role:
            assert isinstance(role, ElectedState), role
            partition.truncate(offset, plan)
            # The next start must not take this truncation for a loss.
            await self._node.replicas.save_high_watermarks()
        if partition.role is not role:
            raise BackupError(f"{partition.name} has a new leader epoch")

    async def search(self, partition: Partition, epoch: int) -> None:
        """Adopt the objects after the uploaded end, whose commits were lost with the metadata.

        A partition that leads already adopts only those before the start of its log.
        """
        old, local_start = partition.remote, partition.log.local_start_offset
        is_waiting = old.state is RemoteState.SEARCHING
        new, url = old, self._node.require_url()
        with self._stores.using(url) as store:
            await self._stores.require_not_emptied(store)
        stored = await self._stored_chains(partition, url)
        for chain in (chain for chain in stored if chain.end_offset > old.end_offset):
            # Offsets before a chain that no other one has become a loss.
            start = min(chain.start_offset, new.end_offset)
            new = new.with_chain(replace(chain, start_offset=max(start, old.end_offset)))
        new = await self._checked(partition, new if is_waiting else new.before(local_start), old.end_offset)
        for chain in reversed(stored):
            new = await self._with_repairs(new, chain)
        if new.end_offset < local_start and new.chains and has_lost_metadata(partition):
            loss = Loss(new.end_offset, local_start, "the metadata has lost their objects")
            new = new.with_chain(replace(new.chains[-1], end_offset=local_start))
            new = with_losses(new, (*new.losses, loss))
        elif new.end_offset < local_start:
            # This replica's own retention has deleted them before the cluster had a store (redpanda#26052).
            new = replace(new, start_offset=local_start)
        log.info("store searched", partition=partition.name, known_end=old.end_offset, found_end=new.end_offset)
        new = replace(new, state=RemoteState.SERVING, freed_offset=max(new.freed_offset, local_start))
        await self._commits.commit_log(partition, epoch, old, new)

    async def _stored_chains(self, partition: Partition, url: str) -> list[ObjectChain]:
        """Return a partition's chains in the store, those of later leaders last."""
        names: dict[str, list[ObjectName]] = {}
        async for stored in self._stores.listing(url, partition_folder(self._node.cluster_id, *partition.identity)):
            folder, name = stored.key.rpartition("/")[0], ObjectName.parse(stored.key)
            if (
                name
                and name.end_offset > partition.remote.start_offset
                and not folder.rpartition("/")[2].startswith(TAIL)
            ):
                names.setdefault(folder, []).append(name)
        folders = sorted(names, key=lambda folder: max(map(_age, names[folder])))
        return [await self._chain_in(url, folder, names[folder]) for folder in folders]

    async def _chain_in(self, url: str, folder: str, names: list[ObjectName]) -> ObjectChain:
        """Return the chain that ends with the newest object. What follows its last intact manifest becomes a loss."""
        names.sort(key=_age, reverse=True)
        offsets = range(min(name.base_offset for name in names), names[0].end_offset)
        entry = entry_without_object(offsets, now_ms := self._node.clock.wall_ms())
        chain = ObjectChain(url, folder, offsets.start, offsets.stop, entry, entry, now_ms)
        for name in names:
            with suppress(*LOST):
                entries = await ChainStore(self._stores).manifest(chain, str(name))
                root = summary(str(name), entries)
                return replace(chain, start_offset=root.base_offset, first=entries[0], root=root)
        return chain

    async def _with_repairs(self, remote: RemoteLog, spare: ObjectChain) -> RemoteLog:
        """Use a chain whose commit may have been lost: for lost objects, or because it lacks erased records."""
        chains = ChainStore(self._stores)
        # A chain of an earlier leader may have the records of a replaced history.
        for used in remote.chains:
            if used.url and used.folder != spare.folder and _leader_epoch(spare.root) >= _leader_epoch(used.first):
                offsets = overlap(overlap(used.offsets, spare.offsets), remote.offsets)
                used_read = await read_back(chains, remote, offsets, with_manifests=False)
                spare_read = await read_back(chains, RemoteLog(chains=(spare,)), offsets, with_manifests=False)
                is_compacted = (
                    spare.start_offset <= remote.start_offset
                    and not spare_read.losses
                    and spare_read.size_bytes < used_read.size_bytes
                )
                for replaceable in (
                    [offsets] if is_compacted else (overlap(loss.offsets, offsets) for loss in used_read.losses)
                ):
                    for part in without(replaceable, (loss.offsets for loss in spare_read.losses)):
                        remote = remote.with_chain(replace(spare, start_offset=part.start, end_offset=part.stop))
        return remote

    async def _checked(self, partition: Partition, remote: RemoteLog, start_offset: int) -> RemoteLog:
        """Read a log from an offset on. Return it up to the first batch that does not continue the history."""
        chains, epochs, losses = ChainStore(self._stores), LeaderEpochs(remote.epochs), list(remote.losses)
        async for window in chains.windows(remote, range(start_offset, remote.end_offset)):
            for place, result in zip(window, await chains.read_chunks(window), strict=True):
                if isinstance(result, LOST):
                    losses.append(place.loss(result))
                elif isinstance(result, OttlaError):
                    raise result
                elif (offset := _first_outdated(iter_headers(result.batches), epochs, partition)) is not None:
                    return _with_history(remote.before(max(offset, start_offset)), epochs, losses)
        return _with_history(remote, epochs, losses)


def has_lost_metadata(partition: Partition) -> bool:
    """Return whether commits of uploads may have been lost since the last one that the metadata has."""
    return partition.remote.leader_epoch < partition.unclean_epoch or partition.unconfirmed_end > 0


def _leader_epoch(entry: ManifestEntry) -> int:
    return name.leader_epoch if (name := ObjectName.parse(entry.name)) else 0


def _age(name: ObjectName) -> tuple[int, int]:
    return name.leader_epoch, name.end_offset


def _first_outdated(
    batches: Iterable[tuple[int, BatchHeader]], epochs: LeaderEpochs, partition: Partition
) -> int | None:
    """Add the batches' epochs to a history. Returns the offset of a batch that a later leader has replaced."""
    for _, header in batches:
        epoch = header.partition_leader_epoch
        if 0 <= epoch < max(epochs.latest_epoch, partition.log.state.epochs.epoch_at(header.base_offset)):
            return header.base_offset
        epochs.assign(epoch, header.base_offset)
    return None


def _with_history(remote: RemoteLog, epochs: LeaderEpochs, losses: Iterable[Loss]) -> RemoteLog:
    return with_losses(replace(remote, epochs=tuple(epochs.entries()[-EPOCHS_MAX:])), losses)
