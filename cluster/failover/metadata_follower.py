"""Applies each new metadata image to this broker's replicas: the broker's side of failover.

The controller sends a broker no commands. It commits records, every node builds the same images from them, and
`local_changes` compares the old image with the new one. A replica on this broker is in one of these states:

    missing     It is assigned to this broker, but its log is not ready yet. It has no role.
    serving     It leads or follows. Each new leader epoch gives it its role again (`_begin_epoch`).
    leaving     It is no longer assigned. It has no role, and its log waits to be deleted or set aside.
    suspended   It has no role while its log is being replaced (`suspended`). Then it is missing.

`metadata_changed` changes the roles, without an `await`. The task `follow_metadata` does the disk work afterwards: it
removes the logs of leaving replicas, stores the position of the applied metadata, and creates the missing logs.
A failover needs none of that, because the new leader already has its log.

This must never happen:

- A client is served in a role that the newest image does not give this broker. So roles change in the same step in
  which the image arrives.
- A restarted broker takes a role from the outdated images that it replays. It waits for `start_following`.
- A log is deleted because the quorum has lost metadata, for example after a restore from an older copy. If an image
  does not continue the position that this node had applied, logs that it does not name are kept as stray logs.
- A new log accepts records before that position is durable. The next start could not recognise such a loss.
"""

import asyncio
import logging
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import batched, islice
from typing import NamedTuple

from ottla.cluster.failover.local_changes import LocalChanges, LocalReplica, local_changes, unassigned_logs
from ottla.cluster.failover.pending_logs import PendingLogs
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.partition_state import ElectedState
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.cluster.replication.throttles import throttle
from ottla.cluster.settings.log_settings import TopicSettings
from ottla.common.callbacks import Callbacks
from ottla.common.clock import Clock
from ottla.common.node_log import get_logger
from ottla.kraft.metadata.effective_config import broker_value, config_layers
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage, PartitionRegistration, changed_configs
from ottla.kraft.metadata.records import ResourceType
from ottla.storage.log_config import LogConfig

log = get_logger("failover")

RETRY_MISSING_S = 2.0
LOST_METADATA = "the metadata does not name it, and metadata that this node had applied is lost"
MAX_PARTITIONS_PER_STEP = 50
"""Replicas whose logs are created or deleted together, so that other tasks run every few milliseconds."""


class _Missing(NamedTuple):
    """A replica whose log must be created."""

    topic: str
    cause: str
    """Why this broker leads it, if it does."""
    since_ms: int
    """When it was assigned, on the monotonic clock."""
    offset: int
    """The offset of the metadata that assigned it."""


class _Leaving(NamedTuple):
    """A replica that is no longer served."""

    reason: str
    stray: bool = False
    """Whether its log is kept as a stray log."""


class MetadataFollower:
    """Applies images to the replicas, but only after `start_following`: a restarted broker must not act on outdated
    metadata.
    """

    def __init__(self, node_id: int, replicas: ReplicaManager, static: Mapping[str, str], clock: Clock) -> None:
        self.on_roles: Callbacks[MetadataImage] = Callbacks()
        """Runs after the replicas have taken the roles in an image."""
        self.pending_logs = PendingLogs()
        self._node_id = node_id
        self._replicas = replicas
        self._static = static
        self._settings = TopicSettings(node_id, static)
        self._now_ms = clock.now_ms
        self._image = EMPTY_IMAGE
        self._newest = EMPTY_IMAGE
        self.is_following = False
        self._missing: dict[TopicIdPartition, _Missing] = {}
        # Replicas whose data has not been deleted yet.
        self._leaving: dict[TopicIdPartition, _Leaving] = {}
        self._suspended: set[TopicIdPartition] = set()
        self.is_metadata_lost = False
        """Whether metadata that this node had applied is lost."""
        self._saved = True
        self._wake = asyncio.Event()
        self._limited_log = RateLimitedLogger(log)

    def start_following(self) -> None:
        """Apply the newest image and all later ones, now that this broker is registered."""
        self.is_following = True
        self._apply_image(self._newest)

    def metadata_changed(self, _old: MetadataImage, image: MetadataImage) -> None:
        """Apply a newer image. On return, no local replica has a role from an older one."""
        self._newest = image
        if self.is_following:
            self._apply_image(image)

    def lease_began(self) -> None:
        """Run `on_roles` again, to restart what ended with the last lease."""
        if self.is_following:
            self.on_roles.run(self._image)

    @contextmanager
    def suspended(self, replicas: Mapping[TopicIdPartition, str]) -> Iterator[None]:
        """Take their roles from assigned replicas, given with their topics' names, so that their logs can be replaced.

        Afterwards they get the roles of the newest image, with a new log if they have none.
        """
        for identity, topic in replicas.items():
            self._replicas.retire(identity)
            self._missing[identity] = _Missing(topic, "its log was reopened", self._now_ms(), self._image.offset)
        self._suspended.update(replicas)
        try:
            yield
        finally:
            self._suspended.difference_update(replicas)
            self._wake.set()

    async def follow_metadata(self) -> None:
        """Create and delete logs as the images require, until cancelled."""
        unconfirmed = False
        while True:
            try:
                must_retry = self._missing or not self._saved or unconfirmed
                async with asyncio.timeout(RETRY_MISSING_S if must_retry else None):
                    await self._wake.wait()
            except TimeoutError:
                pass
            self._wake.clear()
            applied = self._image.position
            await self._remove_leaving()
            # A log that is unreadable now may be readable at the next start and must not count as deleted then.
            unknown = self.is_metadata_lost and self._replicas.has_unreadable_logs
            # The next start must know of the loss, too, while a leader may lack some of this node's records.
            unconfirmed = self.is_metadata_lost and self._replicas.has_unconfirmed_records
            unknown |= unconfirmed
            async with asyncio.TaskGroup() as tasks:
                saved = tasks.create_task(self._replicas.save_applied(None if unknown else applied))
                await self._create_missing(applied.offset, saved)
            self._saved = saved.result()

    def _apply_image(self, image: MetadataImage) -> None:
        old, self._image = self._image, image
        if old is EMPTY_IMAGE:
            self._leave_unassigned()
        elif not image.continues(old.position):
            self.is_metadata_lost = True
            self._replicas.metadata_was_lost()
        if image.term != old.term:
            # Voters that are restored from a copy lack the terms since then, which the stored position must show.
            self._wake.set()
        is_reconfigured = old.configs is not image.configs or old.metadata_level != image.metadata_level
        reconfigured = self._configure(old) if is_reconfigured or old is EMPTY_IMAGE else []
        remote_changes = _changed_remote_logs(old, image)
        for identity in remote_changes:
            self._update_remote_log(identity)
        changes = local_changes(old, image, self._node_id)
        if changes:
            self._apply_changes(changes, old)
        for identity in remote_changes:
            self._lead_if_elected(identity)
        # After the roles: with a lower minimum, a deposed leader would commit records that only it has.
        for partition in reconfigured:
            partition.set_min_insync_replicas(self.min_insync_replicas(partition.topic))
        if old.brokers is not image.brokers:
            if _eligible(image) < _eligible(old):
                self._replicas.reconsider_waiting()
            else:
                self._replicas.reconsider_joins()
        self.on_roles.run(image)

    def _leave_unassigned(self) -> None:
        applied = self._replicas.applied
        self.is_metadata_lost = applied is None or not self._image.continues(applied)
        if self.is_metadata_lost:
            self._replicas.metadata_was_lost()
        unassigned = unassigned_logs(self._replicas.logs(), self._image, self._node_id, applied)
        for identity in unassigned.removed:
            self._leave(identity, "it was deleted or reassigned while this node was down")
        for identity in unassigned.stray:
            self._leave(identity, LOST_METADATA, stray=True)
        # Even when nothing is removed, the position must be stored.
        self._wake.set()

    def _apply_changes(self, changes: LocalChanges, old: MetadataImage) -> None:
        for identity in changes.deleted:
            self._leave(identity, "the topic was deleted")
        for identity in changes.removed:
            self._leave(identity, "assigned to other brokers")
        for identity in changes.stray:
            self._leave(identity, LOST_METADATA, stray=True)
        for replica in changes.updated:
            self._replicas.update(replica.identity, replica.registration, self.min_insync_replicas(replica.topic))
        leading, now_ms = [], self._now_ms()
        for replica in (*changes.leaders, *changes.followers):
            before = old.partition(*replica.identity)
            cause = self._cause(old, before)
            # Logs of new replicas are created in the background: one image may add thousands.
            if before is not None and self._has_log(replica):
                self._begin_epoch(replica)
                leading.append((replica, cause))
            else:
                self._missing[replica.identity] = _Missing(replica.topic, cause, now_ms, self._image.offset)
                self.pending_logs.add_pending(replica.identity)
        if changes.leaders or changes.followers:
            self._wake.set()
        self._log_leaderships(leading, 0)

    def _leave(self, identity: TopicIdPartition, reason: str, *, stray: bool = False) -> None:
        self._missing.pop(identity, None)
        self.pending_logs.end_pending([identity])
        self._replicas.retire(identity)
        self._leaving[identity] = _Leaving(reason, stray)
        self._wake.set()

    def _has_log(self, replica: LocalReplica) -> bool:
        """Return whether a replica can take a role at once: its log is neither being deleted nor created."""
        identity, topic, _ = replica
        if identity in self._leaving or identity in self._missing:
            return False
        return self._replicas.adopt(identity, topic, self.log_config(topic))

    def is_log_obsolete(self, identity: TopicIdPartition) -> bool:
        """Return whether a replica's log is about to be deleted or replaced."""
        return identity in self._leaving or identity in self._suspended

    def _update_remote_log(self, identity: TopicIdPartition) -> None:
        if (partition := self._replicas.partitions.get(identity)) is not None:
            partition.remote = self._image.remote_log(*identity)

    def _lead_if_elected(self, identity: TopicIdPartition) -> None:
        partition, registration = self._replicas.partitions.get(identity), self._image.partition(*identity)
        if partition is not None and registration is not None and isinstance(partition.role, ElectedState):
            self._begin_epoch(LocalReplica(identity, partition.topic, registration))

    def _begin_epoch(self, replica: LocalReplica) -> None:
        identity, topic, registration = replica
        self._update_remote_log(identity)
        if registration.leader == self._node_id:
            self._replicas.lead(identity, registration, self.min_insync_replicas(topic))
        else:
            self._replicas.follow(identity, registration)

    async def _remove_leaving(self) -> None:
        while self._leaving:
            batch = dict(islice(self._leaving.items(), MAX_PARTITIONS_PER_STEP))
            await self._replicas.set_aside(
                {identity: leaving.reason for identity, leaving in batch.items() if leaving.stray}
            )
            await self._replicas.delete(
                {identity: leaving.reason for identity, leaving in batch.items() if not leaving.stray}
            )
            for identity in batch:
                del self._leaving[identity]

    async def _create_missing(self, applied: int, saved: asyncio.Task[bool]) -> None:
        """Create the logs that do not exist yet, or could not be created last time (a full disk, for example).

        Args:
            applied: The metadata offset that counts as applied after a power loss, once `saved` confirms that it is
                durable. Until then no log accepts records, and logs assigned after it must wait: if that metadata were
                lost, they would look as if they had been deleted.
        """
        missing = tuple(identity for identity, replica in self._missing.items() if replica.offset <= applied)
        begun = []
        since_ms = min((replica.since_ms for replica in self._missing.values()), default=0)
        for batch in batched(missing, MAX_PARTITIONS_PER_STEP, strict=False):
            begun += await self._create_logs(batch, saved)
            self.pending_logs.end_pending(batch)
        self._log_leaderships(begun, self._now_ms() - since_ms)
        if not await saved:
            return
        # A damaged log, or one without disk space, must not block access to replicas on other nodes.
        led = {
            identity: registration
            for identity in missing
            if identity in self._missing
            and not self.is_log_obsolete(identity)
            and (registration := self._image.partition(*identity))
            and registration.leader == self._node_id
        }
        if led:
            await self._replicas.request_new_leaders(led)

    async def _create_logs(
        self, missing: Sequence[TopicIdPartition], saved: asyncio.Task[bool]
    ) -> list[tuple[LocalReplica, str]]:
        """Create these logs and give their replicas their roles once the assignment is durable (`saved`).

        Returns the replicas with the causes of their roles.
        """
        await self._replicas.prepare(
            (identity, pending.topic, self.log_config(pending.topic))
            for identity in missing
            if (pending := self._missing.get(identity)) and not self.is_log_obsolete(identity)
        )
        if not await saved:
            return []
        begun = []
        for identity in missing:
            # The metadata may have changed: use the role in the newest image, unless the log must be deleted first.
            registration = self._image.partition(*identity)
            if self.is_log_obsolete(identity) or identity not in self._replicas.partitions or not registration:
                continue
            pending = self._missing.pop(identity)
            replica = LocalReplica(identity, pending.topic, registration)
            # The settings may have changed as well.
            self._replicas.partitions[identity].log.reconfigure(self.log_config(pending.topic))
            self._begin_epoch(replica)
            begun.append((replica, pending.cause))
        if begun:
            self.on_roles.run(self._image)
        return begun

    def _configure(self, old: MetadataImage) -> list[Partition]:
        """Apply changed settings, except `min.insync.replicas`. Returns the replicas that they concern."""
        layers = config_layers(self._image, node_id=self._node_id, static=self._static)
        self._replicas.set_lag_time_max(broker_value(layers, "replica.lag.time.max.ms"))
        self._replicas.throttle(throttle(self._image, layers, "leader"), throttle(self._image, layers, "follower"))
        changed = changed_configs(old.configs, self._image.configs)
        if old is EMPTY_IMAGE or old.metadata_level != self._image.metadata_level or changed[ResourceType.BROKER]:
            topics: Iterable[str] = self._image.topics_by_name
        else:
            # There may be thousands of topics, and each new one may come with settings.
            topics = changed[ResourceType.TOPIC]
        reconfigured = []
        for name in topics:
            topic = self._image.topics_by_name.get(name)
            if topic is not None:
                for number in topic.partitions:
                    if partition := self._replicas.partitions.get(TopicIdPartition(topic.topic_id, number)):
                        partition.log.reconfigure(self.log_config(name))
                        reconfigured.append(partition)
        return reconfigured

    def log_config(self, topic: str) -> LogConfig:
        """Return the settings of a topic's logs in the newest image; the defaults if there is no such topic."""
        return self._settings.of(topic, self._image).log

    def min_insync_replicas(self, topic: str) -> int:
        """Return a topic's `min.insync.replicas` in the newest image."""
        return self._settings.of(topic, self._image).min_insync_replicas

    def _log_leaderships(self, begun: Sequence[tuple[LocalReplica, str]], took_ms: int) -> None:
        """Log new leaderships with their causes."""
        for replica, cause in begun:
            if replica.registration.leader == self._node_id:
                self._limited_log.write(
                    logging.INFO,
                    "leading",
                    partition=f"{replica.topic}-{replica.identity.partition}",
                    leader_epoch=replica.registration.leader_epoch,
                    isr=list(replica.registration.isr),
                    cause=cause,
                    took_ms=took_ms,
                )

    def _cause(self, old: MetadataImage, before: PartitionRegistration | None) -> str:
        if before is None:
            return "new partition" if old is not EMPTY_IMAGE else "this broker has started"
        previous = before.leader
        if previous in (-1, self._node_id):
            return "it had no leader"
        broker = self._image.brokers.get(previous)
        if broker is None or broker.fenced:
            return f"broker {previous} was fenced"
        if broker.in_controlled_shutdown:
            return f"broker {previous} is shutting down"
        return f"moved from broker {previous}"


def _changed_remote_logs(old: MetadataImage, new: MetadataImage) -> list[TopicIdPartition]:
    """Return the partitions of the topics whose remote logs differ between two images."""
    if old.remote_logs is new.remote_logs:
        return []
    return [
        TopicIdPartition(topic_id, number)
        for topic_id, logs in new.remote_logs.items()
        if logs is not old.remote_logs.get(topic_id)
        for number in logs
    ]


def _eligible(image: MetadataImage) -> set[tuple[int, int]]:
    """Return the node id and broker epoch of the brokers that may be in an ISR."""
    return {(broker.node_id, broker.broker_epoch) for broker in image.brokers.values() if broker.eligible}
