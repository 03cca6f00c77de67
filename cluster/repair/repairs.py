"""Repairs the damaged replicas of this node, one at a time. A leader whose repair takes long hands over meanwhile.

A damaged replica stays in the ISR, because it still protects all other records. Records for which no replica has an
intact copy stay damaged until an operator accepts their loss.
"""

import asyncio
import logging
from collections.abc import Iterator
from typing import NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from ottla.cluster.failover.metadata_follower import MetadataFollower
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.repair.copy_rules import Verdict, is_final
from ottla.cluster.repair.replica_copies import CopySearch, ReplicaCopies, Source
from ottla.cluster.replication.disk_guard import RESERVE_BYTES
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.common.backoff import Backoff
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata_cache import Metadata
from ottla.storage.errors import CopyAwaitedError, UnusableCopyError
from ottla.storage.log_damage import DamageState
from ottla.storage.log_directory import LogDirectory

log = get_logger("repair")

POLL_S = 0.25
PAUSE_MAX_S = 10.0
PAUSE_PER_ATTEMPT = 4
"""After an attempt that has not ended the damage, the next one waits at least this many times as long as it took."""
HAND_OVER_AFTER_S = 1.0
"""A damaged leader hands over after this time. A small segment is repaired sooner."""
HAND_OVER_RETRY_S = 10.0
REPLACE_RETRY_S = 2.0
_START_NODE = "Start the node. Only if it is lost for good, remove its replica with `ottla topics reassign`"


class DamageReport(NamedTuple):
    """Offsets that a replica on this node cannot read."""

    partition: Partition
    offsets: range
    is_lost: bool
    """This node leads, and no replica has a copy that can be used."""
    obstacle: str
    """Why they are not repaired yet; "" if no attempt has failed."""


class _Repair(Struct):
    """The repair of one replica. Times are those of the event loop."""

    due_s: float
    hand_over_s: float
    backoff: Backoff = field(default_factory=lambda: Backoff(POLL_S, PAUSE_MAX_S))
    error: str = ""
    """Why the last attempt failed; empty if it did not."""
    obstacles: dict[range, dict[Source, Verdict]] = field(default_factory=dict)
    """For each range that the last attempt left, the nodes that may have a copy."""


class Repairs:
    """Owns the repairs of one node."""

    def __init__(
        self,
        replicas: ReplicaManager,
        directory: LogDirectory,
        follower: MetadataFollower,
        metadata: Metadata,
        copies: ReplicaCopies,
    ) -> None:
        self._replicas = replicas
        self._directory = directory
        self._follower = follower
        self._metadata = metadata
        self._copies = copies
        self._repairs: dict[Partition, _Repair] = {}
        self._attempted: Partition | None = None
        """The replica that is being repaired right now."""
        self._has_repairs = asyncio.Event()
        self._repair_lock = asyncio.Lock()
        self._limited_log = RateLimitedLogger(log, LASTING_S)
        self.repaired_segments = 0
        replicas.on_damage.add(self._add_repair)

    def has_damage(self) -> bool:
        """Return whether a replica on this node waits for its repair."""
        return bool(self._repairs)

    def reports(self) -> Iterator[DamageReport]:
        """Yield the known damage of the open logs."""
        for partition, repair in list(self._repairs.items()):
            if not self._is_online(partition):
                continue
            damage = partition.log.damage
            # Until its attempt ends, a power cut can undo a repair.
            is_ending = partition is self._attempted and not damage.needs_repair
            # The scrub reports contested batches.
            if damage.states() <= {DamageState.CONTESTED} and not is_ending:
                continue
            # Without a damaged range, only the producer states or the end of the repair are missing.
            for offsets in damage.ranges() or [range(0)]:
                obstacles = repair.obstacles.get(offsets)
                has_no_copy = obstacles is not None and is_final(obstacles.values())
                is_lost = has_no_copy and isinstance(partition.role, LeaderState)
                obstacle = _describe_loss(obstacles or {}) if has_no_copy else _describe(obstacles or {})
                yield DamageReport(partition, offsets, is_lost, obstacle or repair.error)

    def unreadable_logs(self) -> dict[TopicIdPartition, str]:
        """Return the replicas of this node whose logs cannot be opened, with the errors."""
        image, partitions = self._metadata.image, self._replicas.partitions
        unreadable = {
            identity: f"the folder {partitions[identity].name} was removed; restart the node if no other replica leads"
            for identity in self._replicas.removed_logs
        }
        for folder, error in self._directory.failed.items():
            name, _, number = folder.rpartition("-")
            registration = image.partition(name, int(number)) if number.isdecimal() else None
            if registration is not None and self._replicas.node_id in registration.replicas:
                identity = TopicIdPartition(image.topics_by_name[name].topic_id, int(number))
                if self._directory.get(str(identity.topic_id), identity.partition) is None:
                    unreadable[identity] = str(error)
        return unreadable

    def count_damaged_replicas(self) -> int:
        """Return how many replicas on this node are damaged or cannot be opened."""
        return len({report.partition for report in self.reports()}) + len(self.unreadable_logs())

    async def run_repairs(self) -> None:
        """Repair damaged replicas and replace unreadable logs, until cancelled."""
        loop = asyncio.get_running_loop()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._run_handovers())
            tasks.create_task(self._replace_unreadable_logs())
            while await self._has_repairs.wait():
                for partition, repair in list(self._repairs.items()):
                    if repair.due_s <= loop.time():
                        async with self._repair_lock:
                            await self._attempt(partition, repair)
                await asyncio.sleep(POLL_S)

    async def accept_loss(self, partition: Partition, offsets: range) -> None:
        """Replace exactly these damaged offsets with empty batches, as the leader. The followers then copy those.

        Copies that cannot be used become stray logs first. Raises InvalidRequestError unless every replica confirms
        that it has no other copy, NotLeaderOrFollowerError, and the errors of a repair.
        """
        description = f"offsets {offsets.start} to {offsets.stop - 1} of {partition.name}"
        async with self._repair_lock:
            epoch, repair = partition.leader().leader_epoch, partition.log.repair
            await repair.check_segments(RESERVE_BYTES)
            if offsets not in (known := partition.log.damage.ranges()):
                ranges = ", ".join(f"{damaged.start}-{damaged.stop - 1}" for damaged in known[:10])
                raise InvalidRequestError(f"{description} are not a damaged range: it has {ranges or 'none'}")
            search = CopySearch(self._copies, partition)
            if await search.can_repair(offsets):
                raise InvalidRequestError(f"another replica has some of the {description}: wait for the repair")
            if not is_final(search.obstacles.values()):
                advice = _START_NODE if Verdict.SILENT in search.obstacles.values() else "Wait for the repair"
                raise InvalidRequestError(f"{description} may not be lost: {_describe(search.obstacles)}. {advice}")
            for source in sorted({*search.obstacles, *search.old_logs}):
                await self._copies.keep_copy(source, partition, offsets)
            partition.leader_in(epoch)
            await repair.repair_segment(offsets.start, search.copies, RESERVE_BYTES, accepted=offsets)
            log.warning("the loss of records was accepted", records=description)
            await repair.complete_producers()
            partition.wake_readers()

    def _add_repair(self, partition: Partition) -> None:
        if partition not in self._repairs:
            now_s = asyncio.get_running_loop().time()
            self._repairs[partition] = _Repair(now_s, now_s + HAND_OVER_AFTER_S)
            self._has_repairs.set()

    def _is_online(self, partition: Partition) -> bool:
        return self._replicas.partitions.get(partition.identity) is partition and partition.offline is None

    async def _attempt(self, partition: Partition, repair: _Repair) -> None:
        loop, repair.error = asyncio.get_running_loop(), ""
        began_s, self._attempted = loop.time(), partition
        try:
            if self._is_online(partition):
                await self._repair(partition, repair)
        except OttlaError as error:
            repair.error = str(error)
            if self._is_online(partition):
                self._limited_log.write(logging.ERROR, "repair failed", partition=partition.name, error=repair.error)
        finally:
            self._attempted = None
        if partition.log.state.offline is not None and self._is_online(partition):
            partition.went_offline(partition.log.state.offline)
        if self._is_online(partition) and partition.log.damage.needs_repair:
            repair.due_s = loop.time() + max(repair.backoff.next_s(), PAUSE_PER_ATTEMPT * (loop.time() - began_s))
            return
        del self._repairs[partition]
        if not self._repairs:
            self._has_repairs.clear()
        if self._is_online(partition):
            log.info("replica is intact again", partition=partition.name)
            partition.wake_readers()

    async def _repair(self, partition: Partition, repair: _Repair) -> None:
        log_repair, damage = partition.log.repair, partition.log.damage
        await log_repair.check_segments(RESERVE_BYTES)
        obstacles: dict[range, dict[Source, Verdict]] = {}
        needs_new_log = False
        for segment in log_repair.damaged_segments():
            ranges = [offsets for offsets in damage.ranges() if offsets.start in segment]
            searches = {offsets: CopySearch(self._copies, partition) for offsets in ranges}
            if ranges:
                described = ", ".join(f"{offsets.start} to {offsets.stop - 1}" for offsets in ranges[:10])
                self._limited_log.write(
                    logging.ERROR, "replica is damaged", partition=partition.name, offsets=described
                )
            if ranges and not any([await search.can_repair(offsets) for offsets, search in searches.items()]):
                obstacles |= {offsets: search.obstacles for offsets, search in searches.items()}
                continue
            search = CopySearch(self._copies, partition)
            try:
                await log_repair.repair_segment(segment.start, search.copies, RESERVE_BYTES)
            except CopyAwaitedError:
                obstacles |= dict.fromkeys(ranges, search.obstacles)
            except UnusableCopyError as error:
                repair.error, needs_new_log = str(error), True
            else:
                self.repaired_segments += 1
                repair.backoff.reset()
        repair.obstacles = obstacles
        damage.set_repairable(not any(is_final(sources.values()) for sources in obstacles.values()))
        await log_repair.complete_producers()
        verdicts = {verdict for sources in obstacles.values() for verdict in sources.values()}
        if needs_new_log or verdicts & {Verdict.INCOMPATIBLE, Verdict.UNUSABLE}:
            await self._copies.copy_again(partition, "its damage cannot be repaired batch by batch")

    async def _run_handovers(self) -> None:
        loop = asyncio.get_running_loop()
        while await self._has_repairs.wait():
            await asyncio.sleep(POLL_S)
            for partition, repair in list(self._repairs.items()):
                if isinstance(partition.role, LeaderState) and repair.hand_over_s <= loop.time():
                    repair.hand_over_s = loop.time() + HAND_OVER_RETRY_S
                    await self._hand_over(partition, partition.role)

    async def _hand_over(self, partition: Partition, state: LeaderState) -> None:
        """Ask for another leader, unless all replicas that could lead are damaged."""
        registration = self._metadata.image.partition(*partition.identity)
        if registration is None:
            return
        # No follower can get past records that only this log had. The eligible replicas have all committed ones.
        blocks_followers = bool(partition.log.damage.states(state.high_watermark))
        successors = []
        for node_id in sorted({*registration.isr, *(registration.elr if blocks_followers else ())} - {state.node_id}):
            copy = await self._copies.request_copy(Source(node_id), partition)
            # Without an answer, only the ISR says whether a replica can lead.
            can_lead = (node_id in registration.isr) if copy is None else not copy.state.is_damaged
            if can_lead:
                successors.append(node_id)
        if successors and partition.role is state and partition.log.is_damaged:
            proposal = replace(registration, isr=(state.node_id, *successors))
            await self._replicas.request_new_leaders({partition.identity: proposal})

    async def _replace_unreadable_logs(self) -> None:
        # Logs fail only at the start. After a loss of metadata, the leader may lack their records.
        while self._replicas.has_unreadable_logs:
            await asyncio.sleep(REPLACE_RETRY_S)
            if self._follower.is_following and not self._follower.is_metadata_lost:
                for identity, error in self.unreadable_logs().items():
                    self._replicas.copy_again(identity, error)


def _describe(obstacles: dict[Source, Verdict]) -> str:
    return ", ".join(f"{source} {verdict.value}" for source, verdict in sorted(obstacles.items()))


def _describe_loss(obstacles: dict[Source, Verdict]) -> str:
    if not obstacles:
        return "no replica has an intact copy"
    sources = " and ".join(map(str, sorted(obstacles)))
    return f"the copy of {sources} cannot be mixed with this log, and will be kept as a stray log"
