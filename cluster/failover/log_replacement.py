"""Replaces a follower's log with a new copy of its leader's, when it cannot be continued or repaired.

1. The replica gives up its role, so that it acknowledges nothing more.
2. The controller takes it out of the ISR and the ELR: a partial copy must not be elected.
3. The log is renamed, and the replica follows with an empty one.
4. The old log is deleted once the new one is in the ISR, and was read back from the disk without damage. It becomes a
   stray log instead if it is from before an unclean election, or if the replica is reassigned before that.

A replica whose folder was removed takes the same steps, without an old log. It stays offline while no other node leads.
"""

import asyncio
import logging
from collections.abc import Mapping
from itertools import islice
from typing import NamedTuple

from ottla.cluster.failover.controller_client import ControllerClient
from ottla.cluster.failover.metadata_follower import MAX_PARTITIONS_PER_STEP, MetadataFollower
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.peers.incarnation import Incarnation
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.common.concurrency import run_uncancelled
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import NO_LEADER
from ottla.kraft.metadata.replies import LogsDiscarded
from ottla.kraft.metadata.requests import DiscardLogs
from ottla.kraft.metadata_cache import MetadataCache
from ottla.records.batch import BatchHeader
from ottla.storage.log_directory import LogIdentity
from ottla.storage.partition_log import PartitionLog
from ottla.storage.replaced_logs import ReplacedLog

log = get_logger("replicas")

CONTROLLER_TIMEOUT_S = 30.0
"""Longer than a slow commit: a log is replaced only after the reply, and each new request ends a leader epoch."""
RETRY_S = 1.0


class _Request(NamedTuple):
    """The arguments of `ReplicaManager.copy_again`, and the partition epoch at that call."""

    reason: str
    may_be_in_sync: bool
    partition_epoch: int


class LogReplacement:
    """Replaces logs on request, and removes the old ones."""

    def __init__(
        self,
        follower: MetadataFollower,
        replicas: ReplicaManager,
        metadata: MetadataCache,
        controller: ControllerClient,
        incarnation: Incarnation,
    ) -> None:
        self._follower = follower
        self._replicas = replicas.partitions
        self._removed_logs = replicas.removed_logs
        self._request_new_leaders = replicas.request_new_leaders
        self._old_logs = replicas.replaced_logs
        self._metadata = metadata
        self._controller = controller
        self._incarnation = incarnation
        self._requests: dict[TopicIdPartition, _Request] = {}
        self._seen_assigned: set[ReplacedLog] = set()
        self._verified: dict[ReplacedLog, tuple[PartitionLog, int]] = {}
        """For an old log: the new one, and the offset up to which it was read back."""
        self._limited_log = RateLimitedLogger(log)
        self._wake = asyncio.Event()
        self._removal_due = asyncio.Event()
        self._has_removed_logs = asyncio.Event()
        replicas.on_log_removed.add(self._has_removed_logs.set)
        replicas.on_copy_needed.add(self._add_request)
        follower.on_roles.add(self._roles_changed)

    def _add_request(self, identity: TopicIdPartition, reason: str, may_be_in_sync: bool) -> None:
        if (partition := self._metadata.image.partition(*identity)) is not None:
            self._requests[identity] = _Request(reason, may_be_in_sync, partition.partition_epoch)
            self._wake.set()

    def _roles_changed(self, _image: MetadataImage) -> None:
        if self._old_logs.logs:
            self._removal_due.set()

    async def run_replacements(self) -> None:
        """Replace the requested logs and remove obsolete ones, until cancelled."""
        try:
            async with asyncio.TaskGroup() as tasks:
                # Reading a new log back may take minutes, in which other logs can be replaced.
                tasks.create_task(self._run_removals())
                tasks.create_task(self._replace_removed_logs())
                await self._run_requests()
        finally:
            await run_uncancelled(self._old_logs.close_logs())

    async def _run_requests(self) -> None:
        while await self._wake.wait():
            self._wake.clear()
            try:
                while self._requests:
                    await self._replace(dict(islice(self._requests.items(), MAX_PARTITIONS_PER_STEP)))
            except OttlaError as error:
                self._limited_log.write(logging.WARNING, "a log cannot be replaced yet", error=str(error))
                await asyncio.sleep(RETRY_S)
                self._wake.set()

    async def _replace_removed_logs(self) -> None:
        """Request a new copy of each log whose folder was removed. Its leader must hand over first."""
        while await self._has_removed_logs.wait():
            self._has_removed_logs.clear()
            while self._removed_logs:
                led = {}
                for identity in sorted(self._removed_logs):
                    partition = self._metadata.image.partition(*identity)
                    if partition is not None and partition.leader == self._incarnation.node_id:
                        led[identity] = partition
                    else:
                        self._add_request(identity, "its folder was removed", may_be_in_sync=True)
                await self._request_new_leaders(led)
                await asyncio.sleep(RETRY_S)

    async def _run_removals(self) -> None:
        while await self._removal_due.wait():
            self._removal_due.clear()
            for old in list(self._old_logs.logs):
                try:
                    await self._remove_if_obsolete(old)
                except OttlaError as error:
                    self._limited_log.write(logging.WARNING, "an old log cannot be removed yet", error=str(error))
            remaining = set(self._old_logs.logs)
            self._seen_assigned &= remaining
            self._verified = {old: progress for old, progress in self._verified.items() if old in remaining}
            if remaining:
                await asyncio.sleep(RETRY_S)
                self._removal_due.set()

    async def _replace(self, requests: dict[TopicIdPartition, _Request]) -> None:
        """Replace logs with empty ones. After an OttlaError, the replicas continue with the logs that they have."""
        image, node_id = self._metadata.image, self._incarnation.node_id
        topics, epochs, electable, unconfirmed = {}, {}, {}, set()
        for identity, request in requests.items():
            del self._requests[identity]
            partition = image.partition(*identity)
            if partition and node_id in partition.replicas and partition.leader not in (NO_LEADER, node_id):
                topics[identity], epochs[identity] = image.topics_by_id[identity.topic_id].name, partition.leader_epoch
                replica = self._replicas.get(identity)
                if replica is None or (
                    replica.compaction.predates_unclean_election(replica.unclean_epoch) and node_id not in partition.isr
                ):
                    # It may have the last copy of records from before an unclean election.
                    epochs[identity] = 0
                    unconfirmed.add(identity)
                if request.may_be_in_sync or node_id in partition.isr or node_id in partition.elr:
                    electable[identity] = request.partition_epoch
        with self._follower.suspended(topics):
            refused = electable.keys() - await self._discard(electable)
            for identity, topic in topics.items():
                if identity not in refused:
                    log_identity = LogIdentity(topic, str(identity.topic_id), identity.partition)
                    await self._old_logs.replace_log(
                        log_identity, epochs[identity], may_be_finished=identity in electable or identity in unconfirmed
                    )
                    self._removal_due.set()
                    self._limited_log.write(
                        logging.WARNING,
                        "replica is copied again; its old log stays until the new one is in sync",
                        partition=log_identity.folder,
                        reason=requests[identity].reason,
                    )

    async def _discard(self, partition_epochs: Mapping[TopicIdPartition, int]) -> set[TopicIdPartition]:
        """Return the replicas that the controller has taken out of the ISR and the ELR. Raises OttlaError."""
        if not partition_epochs:
            return set()
        node = self._incarnation
        partitions = tuple((*identity, epoch) for identity, epoch in sorted(partition_epochs.items()))
        request = DiscardLogs(node_id=node.node_id, broker_epoch=node.broker_epoch, partitions=partitions)
        reply = await self._controller.call(request, CONTROLLER_TIMEOUT_S)
        assert isinstance(reply, LogsDiscarded), reply
        return {TopicIdPartition(*partition) for partition in reply.partitions}

    async def _remove_if_obsolete(self, old: ReplacedLog) -> None:
        """Delete an old log, or keep it as a stray log if the replicas may lack its records. Raises OttlaError."""
        partition, node_id = self._metadata.image.partition(old.topic_id, old.partition), self._incarnation.node_id
        if partition is None:
            is_needed = self._follower.is_metadata_lost or old not in self._seen_assigned
        elif node_id not in partition.replicas:
            is_needed = True
        else:
            self._seen_assigned.add(old)
            is_needed = partition.unclean_epoch > old.leader_epoch
            if node_id not in partition.isr or not (is_needed or await self._verify_new_log(old)):
                return
        if is_needed:
            folder = await self._old_logs.keep_as_stray(old)
            log.warning("stray log kept: a new copy may lack records of the log that it has replaced", folder=folder)
        else:
            await self._old_logs.delete_old(old)

    async def _verify_new_log(self, old: ReplacedLog) -> bool:
        """Read the new log back from the disk, and return whether it is intact. Raises OttlaError."""
        identity = TopicIdPartition(old.topic_id, old.partition)
        if (partition := self._replicas.get(identity)) is None or partition.log.is_damaged:
            return False
        new, end_offset = partition.log, partition.log.log_end_offset
        verified, offset = self._verified.get(old, (new, 0))
        offset = offset if verified is new else 0
        while (offset := max(offset, new.local_start_offset)) < min(end_offset, new.log_end_offset):
            offset = await new.repair.scrub_segment(offset, _unpaced)
            self._verified[old] = new, offset
        return self._replicas.get(identity) is partition and partition.offline is None and not new.is_damaged


async def _unpaced(_read_bytes: int, _headers: list[BatchHeader]) -> None:
    """Do not wait: the old log takes disk space until the new one was read."""
