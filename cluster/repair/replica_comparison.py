"""Compares this node's batches with those of the other replicas.

A misdirected write can leave valid batches of another log, and no evidence on its own disk. But all replicas have the
same batch at an offset in a leader epoch. So a batch is *contested* if another replica has a different one there, and
none has the same. Each node judges only its own batches.

A log with a contested batch is copied again only if two other replicas agree. Even then its contested batches stay as
a stray log, because one of the two may have copied the wrong ones from the other. Without such a majority, all copies
stay as they are until an operator has chosen. No consumer, follower or repair gets a contested batch.

Replicas compact independently, so the others may no longer have the same batch. That matters only for an *unverified*
batch, which a crash has left without a saved checksum. Compaction waits for such batches, so what it leaves is right.
An unverified batch is *replaceable* if no replica confirms it, and a verified log has compacted it. That is no sign of
a fault. A read of it fails only while that log answers, and this log is copied again when all others are in sync.
If neither log is verified, the compacted batch may be the wrong one, so their records are compared. If these do not
match, both stay unverified and refuse reads in the same way, until a verified log answers or an operator has chosen.
"""

import asyncio
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from ottla.cluster.repair.copy_rules import BatchCrcs, ReplicaCopy, differing_batches
from ottla.cluster.repair.replica_copies import Content, ReplicaCopies, Source, batch_crcs, read_headers
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import FollowerState, LeaderState
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.common.concurrency import wait_for_futures
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata_cache import Metadata
from ottla.records.batch import BatchHeader

log = get_logger("scrub")

READER_WAIT_S = 5.0
"""A read waits this long for the CRCs of another replica, unless its node is fenced meanwhile."""
SILENT_S = 30.0
"""Afterwards no read asks that node for this long. Otherwise it would delay every one of them."""
FENCED_POLL_S = 0.1
_REPLACEABLE = "other replicas have compacted records that a crash has left without checksums"
_CHOOSE = "Compare the copies with `ottla kafka-dump-log`, and keep only the right one with `ottla topics reassign`"


class ComparisonResult(NamedTuple):
    """What the other replicas say about some batches."""

    contested: range
    """The offsets from the first contested batch to the last one."""
    is_complete: bool
    """False if no replica has confirmed a batch, and one may still confirm or replace it."""
    verified_replicas: list[int]
    """The nodes whose logs have compacted a replaceable batch."""
    unmatched_replicas: list[int]
    """The nodes whose logs are unverified, too, and have records that compaction does not explain."""

    @property
    def refuses_reads(self) -> bool:
        """Whether another log may have to replace this one."""
        return bool(self.verified_replicas or self.unmatched_replicas)


class _Answer(NamedTuple):
    """What one replica says about some batches."""

    copy: ReplicaCopy | None = None
    """None if it cannot say what it has now."""
    unmatched: Collection[tuple[int, int]] = ()
    """The base offsets and leader epochs whose records had to be compared, and were not found to match."""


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

    def may_get_answers(self, partition: Partition) -> bool:
        """Return whether a reader would wait for any other replica."""
        return any(map(self._may_answer, self._copies.other_replicas(partition)))

    async def compare(
        self, partition: Partition, headers: Sequence[BatchHeader], *, has_reader: bool = False
    ) -> ComparisonResult:
        """Ask the other replicas in turn about the batches that none has confirmed yet."""
        ask = self._ask_for_reader if has_reader else self._ask
        crcs, unverified = batch_crcs(partition, headers), partition.offsets_to_verify
        own = {place: crc for place, crc in crcs.items() if not crc.is_compacted or place[0] in unverified}
        answers = dict[int, _Answer]()
        for node_id in self._copies.other_replicas(partition):
            if own:
                copy, _ = answers[node_id] = await ask(node_id, partition, own)
                own = {place: crc for place, crc in own.items() if not (copy and copy.confirms(place, crc))}
        copies = {node_id: answer.copy for node_id, answer in answers.items() if answer.copy}
        base_offsets = {
            place[0] for place, crc in own.items() for copy in copies.values() if copy.contradicts(place, crc)
        }
        contested = [header for header in headers if header.base_offset in base_offsets]
        unconfirmed = [place for place in own if place[0] in unverified and place[0] not in base_offsets]
        verified = [node_id for node_id, copy in copies.items() if any(map(copy.has_verified, unconfirmed))]
        unmatched = [node_id for node_id, answer in answers.items() if set(unconfirmed).intersection(answer.unmatched)]
        # Two unverified logs must not wait for each other, so only the one with the whole batch does.
        may_be_replaced = any(
            copy.may_have_compacted(place) and (copy.state.is_damaged or not own[place].is_compacted)
            for place in unconfirmed
            for copy in copies.values()
        )
        return ComparisonResult(
            range(contested[0].base_offset, contested[-1].next_offset) if contested else range(0),
            is_complete=not (verified or unmatched or may_be_replaced) and (not own or len(copies) == len(answers)),
            verified_replicas=verified,
            unmatched_replicas=unmatched,
        )

    async def replace_unverified(self, partition: Partition, result: ComparisonResult) -> str:
        """Take the next step to replace a log that refuses reads, and return any obstacle. Raises OttlaError."""
        if not (verified_replicas := result.verified_replicas):
            others = _listed(result.unmatched_replicas)
            return f"the records of node {others} do not match, and no replica with checksums answers. {_CHOOSE}"
        role, registration = partition.role, self._metadata.image.partition(*partition.identity)
        if isinstance(role, LeaderState):
            await self._hand_over(partition, verified_replicas)
        # An absent replica may still confirm the batch, and the ISR may need this one until then.
        if absent := set(self._copies.other_replicas(partition)).difference(registration.isr if registration else ()):
            return f"{_REPLACEABLE}, and it is copied again when node {_listed(absent)} is in sync"
        if isinstance(role, FollowerState) and role.leader_id in verified_replicas:
            await self._copies.copy_again(partition, _REPLACEABLE)
        return ""

    async def resolve(self, partition: Partition) -> str:
        """Release the contested batches that are settled, and take the next step to replace the first other one.

        Returns what is left to do, or "" if no batch is contested any more.
        """
        opened = partition.log
        while contested := opened.contested_offsets:
            offsets = range(max(contested.start, opened.local_start_offset), min(contested.stop, opened.log_end_offset))
            try:
                headers = await read_headers(opened, offsets.start) if offsets else []
            except OttlaError as error:
                return f"another replica had other records there, and {error}"
            headers = [header for header in headers if header.base_offset < offsets.stop]
            start, obstacle = await self._resolve_part(partition, headers) if headers else (contested.stop, "")
            if opened.contested_offsets == contested:
                opened.contested_offsets = range(start, contested.stop) if start < contested.stop else range(0)
                partition.wake_readers()
            if obstacle:
                return obstacle
            await asyncio.sleep(0)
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
                await self._copies.keep_copy(Source(self._copies.node_id), partition, partition.log.contested_offsets)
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

    def _may_answer(self, node_id: int) -> bool:
        is_silent = asyncio.get_running_loop().time() < self._silent_until_s.get(node_id, 0)
        return self._copies.is_running(node_id) and not is_silent

    async def _ask_for_reader(self, node_id: int, partition: Partition, own: BatchCrcs) -> _Answer:
        if not self._may_answer(node_id):
            return _Answer()
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + READER_WAIT_S
        async with asyncio.TaskGroup() as tasks:
            request = tasks.create_task(self._ask(node_id, partition, own))
            while not request.done() and self._copies.is_running(node_id) and loop.time() < deadline_s:
                await wait_for_futures([request], timeout_s=FENCED_POLL_S)
            if request.done():
                return request.result()
            request.cancel()
        if self._may_answer(node_id):
            self._silent_until_s[node_id] = loop.time() + SILENT_S
            log.warning("reads are not compared with a node that does not answer", node_id=node_id, seconds=SILENT_S)
        return _Answer()

    async def _ask(self, node_id: int, partition: Partition, own: BatchCrcs) -> _Answer:
        """Compare batches with those of one replica."""
        if (copy := await self._request_crcs(node_id, partition, range(min(own)[0], max(own)[0] + 1))) is None:
            return _Answer()
        places = [
            place
            for place, crc in own.items()
            if place in copy.crcs
            and place[0] in partition.offsets_to_verify
            and not (copy.confirms(place, crc) or copy.contradicts(place, crc) or copy.has_verified(place))
        ]
        unmatched = set[tuple[int, int]]()
        while places:
            offsets = range(places[0][0], places[-1][0] + 1)
            first = await self._copies.request_copy(Source(self._copies.node_id), partition, offsets, Content.BATCHES)
            second = await self._copies.request_copy(Source(node_id), partition, offsets, Content.BATCHES)
            if not (first and second and first.batches and second.batches):
                break
            unmatched |= await run_in_cpu_thread(differing_batches, first.batches, second.batches)
            places = [place for place in places if place[0] >= min(first.next_offset, second.next_offset)]
        return _Answer(copy, unmatched.union(places))

    async def _request_crcs(self, node_id: int, partition: Partition, offsets: range) -> ReplicaCopy | None:
        """Return the CRCs that a replica has within these offsets, and its state; None if it cannot say so now."""
        crcs, is_damaged = BatchCrcs(), False
        while copy := await self._copies.request_copy(Source(node_id), partition, offsets, Content.CRCS):
            crcs |= copy.crcs
            is_damaged |= copy.is_damaged
            next_offset = max(copy.next_offset, copy.state.start_offset)
            if offsets.start >= copy.state.end_offset or next_offset >= offsets.stop:
                return replace(copy, crcs=crcs, is_damaged=is_damaged)
            if next_offset <= offsets.start:
                break
            offsets = range(next_offset, offsets.stop)
        return None


def _listed(node_ids: Iterable[int]) -> str:
    return " and ".join(map(str, sorted(node_ids)))
