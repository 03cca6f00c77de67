"""Compares this node's batches with those of the other replicas.

A misdirected write can leave valid batches of another log, and no evidence on its own disk. But all replicas have the
same batch at an offset in a leader epoch. So a batch is *contested* if another replica has a different one there, and
none has the same. Each node judges only its own batches.

A log with a contested batch is copied again only if two other replicas agree. Even then its contested batches stay as
a stray log, because one of the two may have copied the wrong ones from the other. Without such a majority, all copies
stay as they are until an operator has chosen. No reader gets a contested batch, and no follower does.
"""

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

from ottla.cluster.repair.copy_rules import BatchCrcs, crcs_of, find_contested
from ottla.cluster.repair.replica_copies import ReplicaCopies, Source
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import FollowerState, LeaderState
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.errors import OttlaError
from ottla.kraft.metadata_cache import Metadata
from ottla.records.batch import BatchHeader

READER_WAIT_S = 1.0
"""A read waits this long for another replica's CRCs."""
SILENT_S = 10.0
"""Afterwards no read asks that node for this long. Otherwise a frozen node would delay every one of them."""


class ComparisonResult(NamedTuple):
    """What the other replicas say about some batches."""

    contested: range
    """The offsets from the first contested batch to the last one."""
    is_complete: bool
    """False if a replica was silent, and no other one has confirmed all batches."""


class ReplicaComparison:
    """Finds contested batches, and replaces the logs that have them."""

    def __init__(self, replicas: ReplicaManager, copies: ReplicaCopies, metadata: Metadata) -> None:
        self._replicas = replicas
        self._copies = copies
        self._metadata = metadata
        self._silent_until_s: dict[int, float] = {}

    def has_other_replicas(self, partition: Partition) -> bool:
        """Return whether there is a log to compare with."""
        return bool(self._copies.other_replicas(partition))

    async def compare(
        self, partition: Partition, headers: Sequence[BatchHeader], *, has_reader: bool = False
    ) -> ComparisonResult:
        """Ask the other replicas in turn about the batches that none has confirmed yet."""
        own, request = crcs_of(headers), self._request_crcs_for_reader if has_reader else self._request_crcs
        answers = list[BatchCrcs | None]()
        for node_id in self._copies.other_replicas(partition):
            if own:
                answers.append(await request(node_id, partition, range(min(own)[0], max(own)[0] + 1)))
                own = {place: crc for place, crc in own.items() if (answers[-1] or {}).get(place) != crc}
        base_offsets = set(find_contested(own, [crcs for crcs in answers if crcs]))
        contested = [header for header in headers if header.base_offset in base_offsets]
        offsets = range(contested[0].base_offset, contested[-1].next_offset) if contested else range(0)
        return ComparisonResult(offsets, is_complete=not own or None not in answers)

    async def resolve(self, partition: Partition, contested: range) -> str | None:
        """Take the next step to replace contested batches. Returns what is left to do, or None if they are gone."""
        # Retention deletes the last batch last.
        node_id, offsets = self._copies.node_id, contested[-1:]
        own = await self._request_crcs(node_id, partition, offsets)
        answers = {
            other: await self._request_crcs(other, partition, offsets)
            for other in self._copies.other_replicas(partition)
        }
        others = {other: crcs for other, crcs in answers.items() if crcs and own and crcs.keys() == own.keys()}
        if own is not None and (not own or own in others.values()):
            return None
        if majority := [other for other, crcs in others.items() if list(others.values()).count(crcs) > 1]:
            try:
                await self._copy_again(partition, contested, majority)
            except OttlaError as error:
                return f"nodes {_listed(majority)} have other records there, but {error}"
            return f"nodes {_listed(majority)} have other records there, so this replica will be copied again"
        if others:
            return (
                f"node {_listed(list(others))} has other records there, and no third replica decides. Compare the "
                "copies with `ottla kafka-dump-log`, and keep only the right one with `ottla topics reassign`"
            )
        silent = [other for other, crcs in {node_id: own, **answers}.items() if crcs is None]
        return f"another replica had other records there, and node {_listed(silent)} is silent" if silent else None

    async def _copy_again(self, partition: Partition, contested: range, majority: list[int]) -> None:
        role, registration = partition.role, self._metadata.image.partition(*partition.identity)
        if isinstance(role, LeaderState) and registration is not None:
            await self._replicas.request_new_leaders({partition.identity: registration})
        elif isinstance(role, FollowerState) and role.leader_id in majority:
            await self._copies.keep_copy(Source(self._copies.node_id), partition, contested)
            await self._copies.copy_again(partition, "two other replicas have other records")

    async def _request_crcs_for_reader(self, node_id: int, partition: Partition, offsets: range) -> BatchCrcs | None:
        loop = asyncio.get_running_loop()
        if loop.time() < self._silent_until_s.get(node_id, 0):
            return None
        try:
            async with asyncio.timeout(READER_WAIT_S):
                return await self._request_crcs(node_id, partition, offsets)
        except TimeoutError:
            self._silent_until_s[node_id] = loop.time() + SILENT_S
            return None

    async def _request_crcs(self, node_id: int, partition: Partition, offsets: range) -> BatchCrcs | None:
        """Return the CRCs that a replica has within these offsets; None if it cannot say so now."""
        crcs = dict[tuple[int, int], int]()
        while offsets:
            copy = await self._copies.request_copy(Source(node_id), partition, offsets, only_crcs=True)
            if copy is None:
                return None
            if offsets.start >= copy.state.end_offset:
                break
            if (next_offset := max(copy.next_offset, copy.state.start_offset)) <= offsets.start:
                return None
            crcs |= copy.crcs
            offsets = range(next_offset, offsets.stop)
        return crcs


def _listed(node_ids: list[int]) -> str:
    return " and ".join(map(str, sorted(node_ids)))
