"""Ends the transactions whose markers were lost in an unclean election, as the store says.

Only records below the last stable offset are uploaded. So a transaction that is open in the leader's log, but begins
before the uploaded end, has ended on an earlier leader, and the store knows how: each chunk lists the aborted
transactions among its records, and the marker itself may be in a gap. This follows from the log and the metadata, so
restarts and later leaders need no other state.

Until the store answers, the transaction is open like any other: it holds the last stable offset, and with it uploads
and compaction. The partition refuses the batches and markers of its producer alone, because they belong to later
transactions. Then the leader appends a marker with the store's outcome, which the followers replicate.

If the store has lost the outcome, the metadata lists the transaction as torn. It then ends as in a cluster without a
backup: with its producer's next marker, or with an operator's abort.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from ottla.cluster.object_storage.chains.chain_store import LOST, ChainStore
from ottla.cluster.object_storage.chains.object_format import Chunk
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.leaders.commits import RemoteLogCommits
from ottla.cluster.object_storage.messages import BackupError
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.remote_part import awaits_outcome
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.remote_log import Loss, LossState, RemoteLog, without
from ottla.records.batch import iter_headers
from ottla.records.transactions import AbortedBatches, Marker, ProducerIdAndEpoch, marker_at
from ottla.storage.log_append import MarkerAppend

log = get_logger("object_storage")


class _Search(NamedTuple):
    """What the store says about some open transactions."""

    commits: dict[int, bool]
    """The outcomes, by producer id."""
    unknown_before: int
    """The store does not know the other transactions that begin before this offset."""
    losses: list[Loss]


class Outcomes:
    """Has the job that ends the transactions which wait for the store."""

    def __init__(self, node: StorageDependencies, chains: ChainStore, commits: RemoteLogCommits) -> None:
        self._node = node
        self._chains = chains
        self._commits = commits

    async def end_transactions(self, partition: Partition, epoch: int) -> None:
        """End at least the first waiting transaction, or list it as torn. Raises OttlaError."""
        old = partition.remote
        waiting = {
            producer_id: first_offset
            for producer_id, first_offset in partition.log.open_transactions.items()
            if awaits_outcome(partition, producer_id)
        }
        torn = _reported_offsets(partition)
        if waiting:
            search = await self._search(old, waiting)
            for producer_id, commit in search.commits.items():
                self._append_marker(partition, epoch, producer_id, commit=commit)
            unknown = [
                first_offset
                for producer_id, first_offset in waiting.items()
                if producer_id not in search.commits and first_offset < search.unknown_before
            ]
            checked = [loss.offsets for loss in old.losses if loss.state is not LossState.SUSPECTED]
            if unknown and (suspected := [loss for loss in search.losses if without(loss.offsets, checked)]):
                await self._commits.report_losses(partition.identity, suspected)
                raise BackupError(f"the loss of an object is not confirmed yet: {suspected[0].reason}")
            if unknown:
                log.error("transactions may be torn", partition=partition.name, count=len(unknown), offset=unknown[0])
            torn = (*torn, *unknown)
        if torn != old.torn_offsets:
            await self._commits.commit_log(partition, epoch, old, replace(old, torn_offsets=torn))

    async def _search(self, remote: RemoteLog, waiting: Mapping[int, int]) -> _Search:
        """Read the store from the first transaction on, until its outcome is known or cannot be known."""
        first_id, commits, losses = min(waiting, key=waiting.__getitem__), dict[int, bool](), list[Loss]()
        offsets = range(max(waiting[first_id], remote.start_offset), remote.end_offset)
        async for window in self._chains.windows(remote, offsets):
            for place, result in zip(window, await self._chains.read_chunks(window), strict=True):
                if isinstance(result, LOST):
                    losses.append(replace(place.loss(result), start_offset=place.offsets.start))
                elif isinstance(result, OttlaError):
                    raise result
                elif place.chain.url:
                    for producer_id, commit in _outcomes_in(result, waiting):
                        commits.setdefault(producer_id, commit)
                    if first_id in commits:
                        return _Search(commits, 0, losses)
                    continue
                if remote.without_gaps(place.offsets) != [place.offsets]:
                    # The markers may have been here, so later batches may belong to other transactions.
                    return _Search(commits, place.offsets.start + 1, losses)
        return _Search(commits, remote.end_offset, losses)

    def _append_marker(self, partition: Partition, epoch: int, producer_id: int, *, commit: bool) -> None:
        partition.leader_in(epoch)
        entry, clock = partition.log.producer(producer_id), self._node.clock
        # Retention may have deleted the uploads meanwhile, and so have let the producer continue.
        if entry is not None and awaits_outcome(partition, producer_id):
            # Higher epochs than the known ones could fence the producer or its coordinator.
            marker = Marker(ProducerIdAndEpoch(producer_id, entry.epoch), commit, entry.last_marker.coordinator_epoch)
            append = MarkerAppend(marker, None)
            partition.append_as_leader(append, acks_all=True, now_wall_ms=clock.wall_ms(), now_ms=clock.now_ms())
            self._node.replicas.request_flush(partition)


def needs_outcomes(partition: Partition) -> bool:
    """Return whether `end_transactions` is due."""
    first_offsets, remote = partition.log.open_transactions, partition.remote
    if next(iter(first_offsets.values()), remote.end_offset) < remote.end_offset and any(
        awaits_outcome(partition, producer_id) for producer_id in first_offsets
    ):
        return True
    return bool(remote.torn_offsets) and _reported_offsets(partition) != remote.torn_offsets


def _reported_offsets(partition: Partition) -> tuple[int, ...]:
    """A torn transaction is reported until it has ended, and until the losses are repaired or accepted."""
    remote, stable_offset = partition.remote, partition.last_stable_offset
    still_open = set(partition.log.open_transactions.values())
    return tuple(
        offset for offset in remote.torn_offsets if remote.losses or offset in still_open or stable_offset <= offset
    )


def _outcomes_in(chunk: Chunk, first_offsets: Mapping[int, int]) -> Iterator[tuple[int, bool]]:
    """Yield the producer id and the outcome for each batch of these producers from their first offsets on."""
    aborted = AbortedBatches(chunk.aborted)
    for position, header in iter_headers(chunk.batches):
        if header.is_transactional and header.base_offset >= first_offsets.get(header.producer_id, chunk.end_offset):
            if (marker := marker_at(chunk.batches, position, header)) is not None:
                yield header.producer_id, marker.commit
            elif header.records_count:
                yield header.producer_id, header not in aborted
