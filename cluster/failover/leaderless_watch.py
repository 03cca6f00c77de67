"""Watches partitions without a leader, on the active controller: it logs what they wait for, and collects the ends of
their logs for an election (`kraft/metadata/log_comparison`).
"""

import asyncio
import logging
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from uuid import UUID

from msgspec import Struct

from ottla.cluster.errors import UnknownLeaderEpochError
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.peers.incarnation import Incarnation
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import ATTEMPT_S, PeerRpc, RpcMethod
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.brokers import MAX_PARTITIONS_PER_STEP
from ottla.kraft.metadata.effective_config import broker_value, config_layers
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.log_comparison import Comparison, LeaderlessPartition, leaderless_partitions
from ottla.kraft.metadata.replies import LeadersElected
from ottla.kraft.metadata.requests import ComparedLogs, LogEnd, RecoverPartitions
from ottla.kraft.metadata_cache import MetadataCache
from ottla.kraft.quorum_controller import QuorumController
from ottla.storage.log_directory import LogDirectory
from ottla.storage.partition_log import PartitionLog

log = get_logger("controller")

MIN_PAUSE_S = 0.02
"""The shortest time between two searches for such partitions: each one visits all partitions."""
MAX_PAUSE_S = 0.5
"""The longest time between two searches while a partition has no leader. One that gets it sooner is not logged."""


class GetLogEnds(Struct, frozen=True):
    """Requests the ends of a node's logs, once it has applied the metadata in which they have no leader."""

    metadata_offset: int
    partitions: Sequence[tuple[UUID, int]]


class LogEnds(Struct, frozen=True):
    """The ends of logs in the order of the request; None for a log that is missing or cannot be read."""

    broker_epoch: int
    ends: Sequence[LogEnd | None]
    damaged: Sequence[int] = ()
    """The indexes in `ends` of the logs with known damage."""


GET_LOG_ENDS: RpcMethod[GetLogEnds, LogEnds] = RpcMethod("LogEnds", GetLogEnds, LogEnds, TrafficClass.CONTROL)
"""Sent to the replicas of a partition without a leader."""


class _Wait(Struct):
    """The wait of one partition for a leader. Times are those of the event loop."""

    since_s: float
    candidate_since_s: float | None = None
    """Since when an eligible replica has been waiting for another one."""
    logged: tuple[str, tuple[int, ...]] | None = None


class LeaderlessWatch:
    """Recovers partitions while this node is the active controller, and reports its own logs to the controller."""

    def __init__(
        self,
        controller: QuorumController,
        metadata: MetadataCache,
        rpc: PeerRpc,
        directory: LogDirectory,
        incarnation: Incarnation,
        static: Mapping[str, str],
    ) -> None:
        self._controller = controller
        self._metadata = metadata
        self._brokers = rpc.register(GET_LOG_ENDS, self)
        self._directory = directory
        self._incarnation = incarnation
        self._static = static
        self._lines = RateLimitedLogger(log)
        self._waits: dict[tuple[UUID, int], _Wait] = {}
        self._changed = asyncio.Event()
        metadata.on_change.add(lambda _old, _new: self._changed.set())

    async def handle_rpc(self, request: GetLogEnds) -> LogEnds:
        """Return the ends of this node's logs. Raises UnknownLeaderEpochError while its metadata is older than the
        caller's: it may still copy records from the last leader.
        """
        try:
            async with asyncio.timeout(MAX_PAUSE_S):
                await self._metadata.applied(request.metadata_offset)
        except TimeoutError:
            message = f"node {self._incarnation.node_id} has older metadata than the controller"
            raise UnknownLeaderEpochError(message) from None
        logs = [self._directory.get(str(topic_id), number) for topic_id, number in request.partitions]
        damaged = [
            index
            for index, opened in enumerate(logs)
            if opened is not None and (opened.is_damaged or opened.has_lost_checkpoint)
        ]
        return LogEnds(self._incarnation.broker_epoch, [_log_end(opened) for opened in logs], damaged)

    async def watch_leaderless(self) -> None:
        """Elect leaders for partitions that have none, until cancelled."""
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(MAX_PAUSE_S if self._waits else None):
                    await self._changed.wait()
            await asyncio.sleep(MIN_PAUSE_S)
            self._changed.clear()
            image, now_s = self._metadata.image, asyncio.get_running_loop().time()
            leaderless = leaderless_partitions(image, self._static) if self._controller.elected else []
            keys = [(partition.topic_id, partition.number) for partition in leaderless]
            self._waits = {key: self._waits.get(key) or _Wait(now_s) for key in keys}
            wait_ms = broker_value(config_layers(image, static=self._static), "eligible.leader.wait.ms")
            ready = [partition for partition in leaderless if self._may_elect(partition, partition.live, wait_ms)]
            for first in range(0, len(ready), MAX_PARTITIONS_PER_STEP):
                try:
                    await self._elect(image, ready[first : first + MAX_PARTITIONS_PER_STEP], wait_ms)
                except OttlaError as error:
                    self._lines.write(logging.INFO, "an election is postponed", reason=str(error))

    def _may_elect(self, partition: LeaderlessPartition, present: Collection[int], wait_ms: int) -> bool:
        """Return whether one of the `present` candidates may be elected now. If not, log what is missing."""
        wait, now_s = self._waits[partition.topic_id, partition.number], asyncio.get_running_loop().time()
        absent = tuple(replica for replica in partition.candidates if replica not in present)
        if not partition.live:
            wait.candidate_since_s = None
        elif wait.candidate_since_s is None:
            wait.candidate_since_s = now_s
        if partition.has_enough(present):
            return True
        if partition.comparison is Comparison.NONE:
            self._log_wait(partition, "for an operator's unclean election: all replicas may lack records", ())
        elif partition.comparison is Comparison.ALL:
            self._log_wait(partition, "for all of these nodes, to elect the most complete log", absent)
        elif not present or wait.candidate_since_s is None:
            self._log_wait(partition, "for one of these nodes, which have all records", absent)
        elif (now_s - wait.candidate_since_s) * 1000 < wait_ms:
            what = f"up to {wait_ms / 1000:g} s for one of these nodes, to compare its log with a restarted replica's"
            self._log_wait(partition, what, absent)
        else:
            return True
        return False

    async def _elect(self, image: MetadataImage, partitions: Sequence[LeaderlessPartition], wait_ms: int) -> None:
        """Elect leaders for the partitions of which enough candidates answer. Raises the errors of `submit`."""
        live = {replica for partition in partitions for replica in partition.live}
        replies = await self._get_log_ends(image, partitions, live)
        compared = {}
        for index, partition in enumerate(partitions):
            present = [replica for replica in partition.live if replica in replies]
            if not self._may_elect(partition, present, wait_ms):
                continue
            is_unclean = partition.comparison is Comparison.ALL or not partition.has_enough(present)
            logs = _compared_logs(partition, index, {node: replies[node] for node in present}, is_unclean=is_unclean)
            if not logs.logs:
                self._log_wait(partition, "for a readable log on one of these nodes", partition.candidates)
            compared[partition.topic, partition.number] = partition, logs
        epochs = {node_id: reply.broker_epoch for node_id, reply in replies.items()}
        answer = await self._controller.submit(
            RecoverPartitions(broker_epochs=epochs, partitions=tuple(logs for _, logs in compared.values()))
        )
        assert isinstance(answer.reply, LeadersElected), answer.reply
        for elected in answer.reply.partitions:
            self._log_election(*compared[elected.topic, elected.partition], elected.leader)

    async def compare_logs(self, names: Collection[tuple[str, int]]) -> tuple[ComparedLogs, ...]:
        """Return the logs of the live replicas for an operator's unclean election; without names, for all partitions.

        It leaves out a partition that has a leader, or a live replica that does not answer.
        """
        image, wanted, compared = self._metadata.image, set(names), []
        live = {node_id for node_id, broker in image.brokers.items() if broker.eligible}
        leaderless = [
            partition
            for partition in leaderless_partitions(image, self._static)
            if not wanted or (partition.topic, partition.number) in wanted
        ]
        for first in range(0, len(leaderless), MAX_PARTITIONS_PER_STEP):
            partitions = leaderless[first : first + MAX_PARTITIONS_PER_STEP]
            replies = await self._get_log_ends(image, partitions, live)
            for index, partition in enumerate(partitions):
                replicas = live.intersection(partition.registration.replicas)
                if replicas <= replies.keys():
                    logs = {replica: replies[replica] for replica in sorted(replicas)}
                    compared.append(_compared_logs(partition, index, logs, is_unclean=True))
        return tuple(compared)

    async def _get_log_ends(
        self, image: MetadataImage, partitions: Sequence[LeaderlessPartition], nodes: Collection[int]
    ) -> dict[int, LogEnds]:
        """Return the replies of the nodes that answer."""
        request = GetLogEnds(image.offset, [(partition.topic_id, partition.number) for partition in partitions])
        async with asyncio.TaskGroup() as tasks:
            calls = {
                node_id: tasks.create_task(self._brokers.call_or_none(node_id, request, ATTEMPT_S))
                for node_id in sorted(nodes)
            }
        return {node_id: reply for node_id, task in calls.items() if (reply := task.result()) is not None}

    def _log_election(self, partition: LeaderlessPartition, compared: ComparedLogs, leader: int) -> None:
        if not compared.is_unclean:
            level, event = logging.INFO, "the logs of restarted replicas were compared, the most complete one leads"
        elif partition.comparison is Comparison.ALL:
            level, event = logging.WARNING, "unclean recovery: all replicas may lack records, the most complete leads"
        else:
            level, event = logging.WARNING, "unclean election: no other eligible replica has returned in time"
        ends = {node_id: tuple(end) for node_id, end in compared.logs.items()}
        self._lines.write(level, event, partition=partition.name, leader=leader, epoch_and_end_by_node=ends)

    def _log_wait(self, partition: LeaderlessPartition, what: str, nodes: tuple[int, ...]) -> None:
        """Log what a partition waits for, whenever that changes."""
        wait = self._waits[partition.topic_id, partition.number]
        if wait.logged != (what, nodes) and asyncio.get_running_loop().time() - wait.since_s >= MAX_PAUSE_S:
            wait.logged = what, nodes
            event = f"no leader: waiting {what}"
            self._lines.write(logging.WARNING, event, partition=partition.name, nodes=list(nodes))


def _compared_logs(
    partition: LeaderlessPartition, index: int, replies: Mapping[int, LogEnds], *, is_unclean: bool
) -> ComparedLogs:
    """Return the readable logs of the partition that has this index in the replies."""
    return ComparedLogs(
        partition.topic_id,
        partition.number,
        partition.registration.partition_epoch,
        {replica: end for replica, reply in replies.items() if (end := reply.ends[index])},
        frozenset(replica for replica, reply in replies.items() if index in reply.damaged),
        is_unclean,
    )


def _log_end(opened: PartitionLog | None) -> LogEnd | None:
    if opened is None or opened.offline is not None:
        return None
    end = opened.log_end_offset
    # An epoch in which this node led without keeping a record says nothing about its log.
    is_emptied = 0 < end == opened.local_start_offset
    return LogEnd(opened.latest_epoch if is_emptied else opened.epoch_at(end - 1), end)
