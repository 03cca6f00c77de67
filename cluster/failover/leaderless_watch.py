"""Gets leaders for the partitions that have none, by comparing the logs of their replicas.

The rules are in `kraft/metadata/log_comparison`. This module has their I/O, on both sides of one request:

    controller                                       each live replica
    GetLogEnds(metadata offset, partitions)   ->     waits until it has applied that metadata
                                              <-     LogEnds(broker epoch, logs)
    RecoverPartitions, or an operator's ElectLeaders

The active controller repeats this twice a second for a partition that waits, and logs what it waits for. Nothing is
kept from one round to the next except the time at which the wait began.

An answer must still be true when its log is elected. So a node answers only when it knows that the partition has no
leader, and thus copies nothing more. It reports only durable records, and no log that it is about to delete. The
controller drops a comparison if the partition or one of the processes has changed meanwhile.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from itertools import batched, pairwise
from uuid import UUID

from msgspec import Struct

from ottla.cluster.errors import UnknownLeaderEpochError
from ottla.cluster.failover.metadata_follower import MetadataFollower
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.peers.incarnation import Incarnation
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.common.concurrency import wait_for_event
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.brokers import MAX_PARTITIONS_PER_STEP
from ottla.kraft.metadata.effective_config import broker_value, config_layers
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.leader_election import Outcome
from ottla.kraft.metadata.log_comparison import (
    Awaited,
    LeaderlessPartition,
    Logs,
    Wait,
    choose_winner,
    find_wait,
    leaderless_partitions,
    readable_logs,
)
from ottla.kraft.metadata.replies import LeadersElected
from ottla.kraft.metadata.requests import ComparedLogs, LogEnd, RecoverPartitions, ReplicaLog
from ottla.kraft.metadata_cache import MetadataCache
from ottla.kraft.quorum_controller import QuorumController
from ottla.storage.log_directory import LogDirectory, LogKey

log = get_logger("controller")

MIN_PAUSE_S = 0.02
"""The shortest time between two searches for such partitions: each one visits all partitions."""
MAX_PAUSE_S = 0.5
"""The longest time between two searches while a partition has no leader."""
QUIET_S = 10.0
"""The nodes of a cluster that starts arrive one by one, so a shorter wait for them is not logged."""
ANSWER_S = 1.0
"""How long a node may take to answer. One that is later counts as silent in this round."""
EPOCH_ENDS_MAX = 16
"""A log reports the ends of this many earlier leader epochs. It cannot show that it contains a log that ends before."""

_ELECTION_EVENTS = {
    Outcome.CLEAN: (logging.INFO, "the logs of restarted replicas were compared, the most complete one leads"),
    Outcome.UNCONFIRMED: (logging.WARNING, "a restarted replica leads, but no second eligible log has confirmed it"),
    Outcome.UNCLEAN: (logging.WARNING, "unclean election: the most complete log of the running replicas leads"),
}


class GetLogEnds(Struct, frozen=True):
    """Requests the ends of a node's logs, once it has applied the metadata in which they have no leader."""

    metadata_offset: int
    partitions: Sequence[tuple[UUID, int]]


class LogEnds(Struct, frozen=True):
    """A node's logs in the order of the request; None for a log that is missing or cannot be read."""

    broker_epoch: int
    logs: Sequence[ReplicaLog | None] = ()
    ends: Sequence[LogEnd | None] = ()
    """Sent empty. Nothing reads it, but release 0.5.0 rejects a reply without it."""


GET_LOG_ENDS: RpcMethod[GetLogEnds, LogEnds] = RpcMethod("LogEnds", GetLogEnds, LogEnds, TrafficClass.CONTROL)
"""Sent to the replicas of a partition without a leader."""

_Comparisons = list[tuple[LeaderlessPartition, ComparedLogs]]


class _WaitState(Struct):
    """The wait of one partition for a leader. Times are those of the event loop."""

    since_s: float
    candidate_since_s: float | None = None
    """Since when a replica could have been elected, had the others not been awaited."""
    logged: Wait | None = None


class LeaderlessWatch:
    """Recovers partitions while this node is the active controller, and reports its own logs to the controller."""

    def __init__(
        self,
        controller: QuorumController,
        metadata: MetadataCache,
        rpc: PeerRpc,
        directory: LogDirectory,
        follower: MetadataFollower,
        incarnation: Incarnation,
        static: Mapping[str, str],
    ) -> None:
        self._controller = controller
        self._metadata = metadata
        self._brokers = rpc.register(GET_LOG_ENDS, self)
        self._directory = directory
        self._follower = follower
        self._incarnation = incarnation
        self._static = static
        self._limited_log = RateLimitedLogger(log)
        self._waits: dict[tuple[UUID, int], _WaitState] = {}
        self._changed = asyncio.Event()

    def metadata_changed(self) -> None:
        """Look for partitions without a leader again."""
        self._changed.set()

    # The replica's side.

    async def handle_rpc(self, request: GetLogEnds) -> LogEnds:
        """Describe this node's logs. Raises UnknownLeaderEpochError while its metadata is older than the caller's."""
        try:
            async with asyncio.timeout(MAX_PAUSE_S):
                await self._metadata.applied(request.metadata_offset)
        except TimeoutError:
            message = f"node {self._incarnation.node_id} has older metadata than the controller"
            raise UnknownLeaderEpochError(message) from None
        logs = [self._describe_log(TopicIdPartition(*partition)) for partition in request.partitions]
        return LogEnds(self._incarnation.broker_epoch, logs)

    def _describe_log(self, identity: TopicIdPartition) -> ReplicaLog | None:
        key = LogKey(str(identity.topic_id), identity.partition)
        opened = self._directory.logs.get(key)
        if opened is None or opened.state.offline is not None or self._follower.is_log_obsolete(identity):
            return None
        start, end = opened.local_start_offset, max(opened.flushed_offset, opened.local_start_offset)
        # An epoch in which this node led without keeping a record says nothing about its log.
        last_epoch = opened.state.epochs.latest_epoch if 0 < end == start else opened.state.epochs.epoch_at(end - 1)
        epochs = [entry for entry in opened.state.epochs.entries()[-EPOCH_ENDS_MAX - 1 :] if entry[1] < end]
        clean_stop = self._directory.clean_stop
        return ReplicaLog(
            LogEnd(last_epoch, end),
            start,
            epoch_ends=tuple(LogEnd(epoch, next_start) for (epoch, _), (_, next_start) in pairwise(epochs)),
            is_damaged=opened.is_damaged or opened.damage.has_lost_checkpoint,
            clean_stop_epoch=clean_stop.broker_epoch if key in clean_stop.ends else -1,
        )

    # The controller's side.

    async def watch_leaderless(self) -> None:
        """Elect leaders for partitions that have none, until cancelled."""
        while True:
            await wait_for_event(self._changed, MAX_PAUSE_S if self._waits else None)
            await asyncio.sleep(MIN_PAUSE_S)
            self._changed.clear()
            try:
                await self._elect_all(self._metadata.image)
            except OttlaError as error:
                self._limited_log.write(logging.INFO, "an election is postponed", reason=str(error))

    async def compare_logs(self, names: Collection[tuple[str, int]]) -> tuple[ComparedLogs, ...]:
        """Ask for the logs of the partitions without a leader, for an operator's election; without names, of all."""
        image, wanted = self._metadata.image, set(names)
        partitions = [
            partition
            for partition in leaderless_partitions(image, self._static)
            if not wanted or (partition.topic, partition.number) in wanted
        ]
        return tuple([compared async for batch in self._ask_replicas(image, partitions) for _, compared in batch])

    async def _elect_all(self, image: MetadataImage) -> None:
        """Elect the leaders that need not wait any longer. Raises the errors of `QuorumController.submit`."""
        now_s = asyncio.get_running_loop().time()
        leaderless = leaderless_partitions(image, self._static) if self._controller.elected else []
        keys = [(partition.topic_id, partition.number) for partition in leaderless]
        self._waits = {key: self._waits.get(key) or _WaitState(now_s) for key in keys}
        wait_ms = broker_value(config_layers(image, static=self._static), "eligible.leader.wait.ms")
        live, candidates = _live_brokers(image), []
        for partition in leaderless:
            if partition.has_candidate(live.intersection(partition.replicas)):
                candidates.append(partition)
            else:
                self._must_wait(partition, {}, (), wait_ms)
        async for batch in self._ask_replicas(image, candidates):
            ready = {
                (partition.topic, partition.number): (partition, compared)
                for partition, compared in batch
                if not self._must_wait(partition, compared.logs, compared.silent, wait_ms)
            }
            if ready:
                request = RecoverPartitions(partitions=tuple(compared for _, compared in ready.values()))
                reply = (await self._controller.submit(request)).reply
                assert isinstance(reply, LeadersElected), reply
                for elected in reply.partitions:
                    self._log_election(*ready[elected.topic, elected.partition])

    async def _ask_replicas(
        self, image: MetadataImage, partitions: Sequence[LeaderlessPartition]
    ) -> AsyncIterator[_Comparisons]:
        """Yield the answers of the live replicas, for as many partitions at a time as one log entry changes."""
        responsive = _live_brokers(image)
        for batch in batched(partitions, MAX_PARTITIONS_PER_STEP, strict=False):
            asked = responsive.intersection(replica for partition in batch for replica in partition.replicas)
            replies = await self._get_log_ends(image, batch, asked)
            # A silent node costs one timeout, not one for each batch.
            responsive -= asked - replies.keys()
            running = _live_brokers(image) | self._controller.running_brokers()
            yield [(partition, _compared(partition, index, replies, running)) for index, partition in enumerate(batch)]

    async def _get_log_ends(
        self, image: MetadataImage, partitions: Sequence[LeaderlessPartition], nodes: Collection[int]
    ) -> dict[int, LogEnds]:
        """Return the replies of the nodes that answer."""
        request = GetLogEnds(image.offset, [(partition.topic_id, partition.number) for partition in partitions])
        async with asyncio.TaskGroup() as tasks:
            calls = {
                node_id: tasks.create_task(self._brokers.call_or_none(node_id, request, ANSWER_S))
                for node_id in sorted(nodes)
            }
        return {node_id: reply for node_id, task in calls.items() if (reply := task.result()) is not None}

    def _must_wait(self, partition: LeaderlessPartition, logs: Logs, silent: Collection[int], wait_ms: int) -> bool:
        """Return whether a partition gets no leader from these answers yet. Logs the reason whenever it changes."""
        state, now_s = self._waits[partition.topic_id, partition.number], asyncio.get_running_loop().time()
        # The time that the controller itself needs for a registration is not the replica's delay.
        is_registering = any(replica in self._controller.registering for replica in silent)
        if not partition.has_candidate([*readable_logs(logs), *silent]):
            state.candidate_since_s = None
        elif state.candidate_since_s is None or is_registering:
            state.candidate_since_s = now_s
        waited_s = 0 if state.candidate_since_s is None else now_s - state.candidate_since_s
        wait = find_wait(partition, logs, silent, waited_s * 1000, wait_ms)
        quiet_s = MAX_PAUSE_S if wait and wait.awaited is Awaited.OPERATOR else QUIET_S
        if wait is not None and wait != state.logged and now_s - state.since_s >= quiet_s:
            state.logged = wait
            event = f"no leader: waiting for {wait.awaited.value}"
            self._limited_log.write(logging.WARNING, event, partition=partition.name, nodes=list(wait.nodes))
        return wait is not None

    def _log_election(self, partition: LeaderlessPartition, compared: ComparedLogs) -> None:
        winner = choose_winner(partition.registration, compared.logs)
        assert winner is not None, compared
        level, event = _ELECTION_EVENTS[winner.outcome]
        ends = {node_id: tuple(described.end) for node_id, described in readable_logs(compared.logs).items()}
        self._limited_log.write(
            level, event, partition=partition.name, leader=winner.leader, epoch_and_end_by_node=ends
        )


def _live_brokers(image: MetadataImage) -> set[int]:
    return {node_id for node_id, broker in image.brokers.items() if broker.eligible}


def _compared(
    partition: LeaderlessPartition, index: int, replies: Mapping[int, LogEnds], running: Collection[int]
) -> ComparedLogs:
    """Return the answers about the partition that has this index in the request."""
    answered = [replica for replica in partition.replicas if replica in replies]
    return ComparedLogs(
        partition.topic_id,
        partition.number,
        partition.registration.partition_epoch,
        logs={replica: replies[replica].logs[index] for replica in answered},
        broker_epochs={replica: replies[replica].broker_epoch for replica in answered},
        silent=tuple(replica for replica in partition.replicas if replica in running and replica not in replies),
    )
