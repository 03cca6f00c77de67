"""Compares this node's batches with those of the other replicas.

A misdirected write can leave valid batches of another log, and no evidence on its own disk. But all replicas have the
same batch at an offset in a leader epoch. So a batch is *contested* if another replica has a different one there, and
none has the same. Each node judges only its own batches.

A log with a contested batch is copied again only if two other replicas agree. Even then its contested batches stay as
a stray log, because one of the two may have copied the wrong ones from the other. Without such a majority, all copies
stay as they are until an operator has chosen. No consumer, follower or repair gets a contested batch.

Replicas compact independently, so a batch that compaction has changed or removed contradicts no other. Only a scrub
starts a comparison: no read waits for another replica, and a crash alone casts no doubt on a log.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from ottla.cluster.repair.copy_rules import BatchCrcs, ReplicaCopy
from ottla.cluster.repair.replica_copies import Content, ReplicaCopies, Source, batch_crcs, read_headers
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import FollowerState, LeaderState
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.common.rounds import yield_to_loop
from ottla.errors import OttlaError
from ottla.kraft.metadata_cache import Metadata
from ottla.records.batch import BatchHeader

_CHOOSE = "Compare the copies with `ottla kafka-dump-log`, and keep only the right one with `ottla topics reassign`"


class ComparisonResult(NamedTuple):
    """What the other replicas say about some batches."""

    contested: range
    """The offsets from the first contested batch to the last one."""
    is_complete: bool
    """False if no replica has confirmed a batch, and one has not answered."""


class ReplicaComparison:
    """Finds contested batches, and replaces the logs that have them."""

    def __init__(self, replicas: ReplicaManager, copies: ReplicaCopies, metadata: Metadata) -> None:
        self._replicas = replicas
        self._copies = copies
        self._metadata = metadata

    async def compare(self, partition: Partition, headers: Sequence[BatchHeader]) -> ComparisonResult:
        """Ask the other replicas in turn about the batches that none has confirmed yet."""
        own = {place: crc for place, crc in batch_crcs(partition, headers).items() if not crc.is_compacted}
        others, copies = self._copies.other_replicas(partition), list[ReplicaCopy]()
        for node_id in others:
            if own and (copy := await self._request_crcs(node_id, partition, range(min(own)[0], max(own)[0] + 1))):
                copies.append(copy)
                own = {place: crc for place, crc in own.items() if not copy.confirms(place, crc)}
        base_offsets = {place[0] for place, crc in own.items() for copy in copies if copy.contradicts(place, crc)}
        contested = [header for header in headers if header.base_offset in base_offsets]
        return ComparisonResult(
            range(contested[0].base_offset, contested[-1].next_offset) if contested else range(0),
            is_complete=not own or len(copies) == len(others),
        )

    async def resolve(self, partition: Partition) -> str:
        """Release the contested batches that are settled, and take the next step to replace the first other one.

        Returns what is left to do, or "" if no batch is contested any more.
        """
        opened = partition.log
        while contested := opened.damage.contested:
            offsets = range(max(contested.start, opened.local_start_offset), min(contested.stop, opened.log_end_offset))
            try:
                headers = await read_headers(opened, offsets.start) if offsets else []
            except OttlaError as error:
                return f"another replica had other records there, and {error}"
            headers = [header for header in headers if header.base_offset < offsets.stop]
            start, obstacle = await self._resolve_part(partition, headers) if headers else (contested.stop, "")
            if opened.damage.contested == contested:
                opened.damage.settle_before(start)
                partition.wake_readers()
            if obstacle:
                return obstacle
            await yield_to_loop()
        return ""

    async def _resolve_part(self, partition: Partition, headers: Sequence[BatchHeader]) -> tuple[int, str]:
        """Return the first offset that is not settled and the reason, or the offset after these batches.

        A batch is settled if another replica has the same, or if none has ever reached its offset. That the others no
        longer have theirs, for example after a compaction, settles nothing.
        """
        offsets = range(headers[0].base_offset, headers[-1].next_offset)
        answers = {
            other: await self._request_crcs(other, partition, offsets)
            for other in self._copies.other_replicas(partition)
        }
        copies = {other: copy for other, copy in answers.items() if copy is not None}
        for place, crc in batch_crcs(partition, headers).items():
            offset = place[0]
            if crc.is_compacted or any(copy.confirms(place, crc) for copy in copies.values()):
                continue
            votes = {other: copy.crcs[place] for other, copy in copies.items() if copy.contradicts(place, crc)}
            if majority := [other for other, vote in votes.items() if list(votes.values()).count(vote) > 1]:
                intact = [other for other in majority if not copies[other].state.is_damaged]
                return offset, await self._copy_again(partition, majority, intact)
            if votes:
                return offset, f"node {_listed(votes)} has other records there, and no third replica decides. {_CHOOSE}"
            if silent := answers.keys() - copies.keys():
                return offset, f"another replica had other records there, and node {_listed(silent)} is silent"
            if any(copy.state.end_offset > offset for copy in copies.values()):
                return offset, f"another replica had other records there, and no longer has them. {_CHOOSE}"
        return offsets.stop, ""

    async def _copy_again(self, partition: Partition, majority: list[int], intact: list[int]) -> str:
        """Hand over to an `intact` replica of the majority, or copy its log. Returns what is left to do."""
        role = partition.role
        try:
            if isinstance(role, LeaderState):
                await self._hand_over(partition, intact)
            elif isinstance(role, FollowerState) and role.leader_id in intact:
                await self._copies.keep_copy(Source(self._copies.node_id), partition, partition.log.damage.contested)
                await self._copies.copy_again(partition, "two other replicas have other records")
        except OttlaError as error:
            return f"nodes {_listed(majority)} have other records there, but {error}"
        return f"nodes {_listed(majority)} have other records there, so this replica will be copied again"

    async def _hand_over(self, partition: Partition, candidates: list[int]) -> None:
        """Give up the leadership if one of these replicas is in sync. Otherwise the election would be unclean."""
        registration = self._metadata.image.partition(*partition.identity)
        if registration and (successors := [node_id for node_id in registration.isr if node_id in candidates]):
            proposal = replace(registration, isr=(self._copies.node_id, *successors))
            await self._replicas.request_new_leaders({partition.identity: proposal})

    async def _request_crcs(self, node_id: int, partition: Partition, offsets: range) -> ReplicaCopy | None:
        """Return the CRCs that a replica has within these offsets, and its state; None if it cannot say so now."""
        crcs = BatchCrcs()
        while copy := await self._copies.request_copy(Source(node_id), partition, offsets, Content.CRCS):
            crcs |= copy.crcs
            next_offset = max(copy.next_offset, copy.state.start_offset)
            if offsets.start >= copy.state.end_offset or next_offset >= offsets.stop:
                return replace(copy, crcs=crcs)
            if next_offset <= offsets.start:
                break
            offsets = range(next_offset, offsets.stop)
        return None


def _listed(node_ids: Iterable[int]) -> str:
    return " and ".join(map(str, sorted(node_ids)))
