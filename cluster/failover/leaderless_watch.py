"""Watches partitions without a leader, on the active controller: it logs what they wait for, and collects the ends of
their logs for an unclean recovery (KIP-966).
"""

import asyncio
import logging
from collections.abc import Mapping, Sequence
from contextlib import suppress
from uuid import UUID

from msgspec import Struct

from ottla.cluster.errors import UnknownLeaderEpochError
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.peers.incarnation import Incarnation
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import ATTEMPT_S, PeerRpc, RpcMethod
from ottla.kraft.metadata.brokers import MAX_PARTITIONS_PER_STEP
from ottla.kraft.metadata.errors import NotControllerError
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.replies import LeadersElected
from ottla.kraft.metadata.requests import ComparedLogs, LogEnd, RecoverPartitions
from ottla.kraft.metadata.unclean_recovery import LeaderlessPartition, leaderless_partitions
from ottla.kraft.metadata_cache import MetadataCache
from ottla.kraft.quorum_controller import QuorumController
from ottla.node_log import get_logger
from ottla.storage.log_directory import LogDirectory
from ottla.storage.partition_log import PartitionLog

log = get_logger("controller")

PAUSE_S = 0.5
"""The time between two searches for such partitions. Those that get a leader sooner are not logged."""


class GetLogEnds(Struct, frozen=True):
    """Requests the ends of a node's logs, once it has applied the metadata in which they have no leader."""

    metadata_offset: int
    partitions: Sequence[tuple[UUID, int]]


class LogEnds(Struct, frozen=True):
    """The ends of logs in the order of the request; None for a log that is missing or cannot be read."""

    broker_epoch: int
    ends: Sequence[LogEnd | None]


GET_LOG_ENDS: RpcMethod[GetLogEnds, LogEnds] = RpcMethod("LogEnds", GetLogEnds, LogEnds, TrafficClass.CONTROL)
"""Sent to the replicas of a partition without a leader."""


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
        self._logged: dict[tuple[UUID, int], tuple[str, tuple[int, ...]]] = {}
        self._changed = asyncio.Event()
        metadata.on_change.add(lambda _old, _new: self._changed.set())

    async def handle_rpc(self, request: GetLogEnds) -> LogEnds:
        """Return the ends of this node's logs. Raises UnknownLeaderEpochError while its metadata is older than the
        caller's: it may still copy records from the last leader.
        """
        if self._metadata.image.offset < request.metadata_offset:
            raise UnknownLeaderEpochError(f"node {self._incarnation.node_id} has older metadata than the controller")
        logs = [self._directory.get(str(topic_id), number) for topic_id, number in request.partitions]
        return LogEnds(self._incarnation.broker_epoch, [_log_end(opened) for opened in logs])

    async def watch_leaderless(self) -> None:
        """Run until cancelled."""
        while True:
            await self._changed.wait()
            await asyncio.sleep(PAUSE_S)
            self._changed.clear()
            image = self._metadata.image
            leaderless = leaderless_partitions(image, self._static) if self._controller.elected else []
            keys = {(partition.topic_id, partition.number) for partition in leaderless}
            self._logged = {key: line for key, line in self._logged.items() if key in keys}
            ready = []
            for partition in leaderless:
                if elr := partition.registration.elr:
                    self._log_wait(partition, "for one of these nodes, which have all records", elr)
                elif not partition.recovers:
                    self._log_wait(partition, "for an operator's unclean election: all replicas may lack records", ())
                elif partition.down:
                    self._log_wait(partition, "for all of these nodes, to elect the most complete log", partition.down)
                else:
                    ready.append(partition)
            for first in range(0, len(ready), MAX_PARTITIONS_PER_STEP):
                # Try again later, unless they have leaders by then.
                self._changed.set()
                with suppress(NotControllerError):
                    await self._recover(image, ready[first : first + MAX_PARTITIONS_PER_STEP])

    async def _recover(self, image: MetadataImage, partitions: Sequence[LeaderlessPartition]) -> None:
        """Elect leaders for the partitions whose replicas all answer. Raises NotControllerError."""
        request = GetLogEnds(image.offset, [(partition.topic_id, partition.number) for partition in partitions])
        async with asyncio.TaskGroup() as tasks:
            asked = {
                node_id: tasks.create_task(self._brokers.call_or_none(node_id, request, ATTEMPT_S))
                for node_id in sorted({replica for partition in partitions for replica in partition.replicas})
            }
        replies = {node_id: reply for node_id, task in asked.items() if (reply := task.result()) is not None}
        compared = {}
        for index, partition in enumerate(partitions):
            if silent := tuple(replica for replica in partition.replicas if replica not in replies):
                self._log_wait(partition, "for these nodes to report the ends of their logs", silent)
                continue
            logs = {replica: end for replica in partition.replicas if (end := replies[replica].ends[index])}
            if not logs:
                self._log_wait(partition, "for a readable log on one of these nodes", partition.replicas)
            compared[partition.topic, partition.number] = ComparedLogs(
                partition.topic_id, partition.number, partition.registration.partition_epoch, logs
            )
        epochs = {node_id: reply.broker_epoch for node_id, reply in replies.items()}
        answer = await self._controller.submit(
            RecoverPartitions(broker_epochs=epochs, partitions=tuple(compared.values()))
        )
        assert isinstance(answer.reply, LeadersElected), answer.reply
        for elected in answer.reply.partitions:
            logs = dict(compared[elected.topic, elected.partition].logs)
            self._lines.write(
                logging.WARNING,
                "unclean recovery: all replicas had crashed with flush.policy=os, the most complete one leads",
                partition=f"{elected.topic}-{elected.partition}",
                leader=elected.leader,
                epoch_and_end_by_node={node_id: tuple(end) for node_id, end in logs.items()},
            )

    def _log_wait(self, partition: LeaderlessPartition, what: str, nodes: tuple[int, ...]) -> None:
        """Log what a partition waits for, whenever that changes."""
        key = partition.topic_id, partition.number
        if self._logged.get(key) != (what, nodes):
            self._logged[key] = what, nodes
            name = f"{partition.topic}-{partition.number}"
            self._lines.write(logging.WARNING, f"no leader: waiting {what}", partition=name, nodes=list(nodes))


def _log_end(opened: PartitionLog | None) -> LogEnd | None:
    if opened is None or opened.offline is not None:
        return None
    end = opened.log_end_offset
    # An epoch in which this node led without keeping a record says nothing about its log.
    is_emptied = 0 < end == opened.local_start_offset
    return LogEnd(opened.latest_epoch if is_emptied else opened.epoch_at(end - 1), end)
