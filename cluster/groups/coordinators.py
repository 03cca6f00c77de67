"""All group coordinators on this broker: they receive new settings and topics, and expire offsets."""

import asyncio
import random
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import NamedTuple

from ottla.cluster.clocks.recorded_times import ClockLag, RecordedTimes
from ottla.cluster.coordination.errors import CoordinatorLoadInProgressError, NotCoordinatorError
from ottla.cluster.coordination.replicas import Replicas, ServablePartitions
from ottla.cluster.coordination.runtime import CoordinatorRuntime
from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.groups.consumer.host import host_of
from ottla.cluster.groups.consumer.hosted import members_to_wake
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.member_watches import MemberWatches
from ottla.cluster.groups.records.group_record import GroupRecord, OffsetCommitKey
from ottla.cluster.groups.requests import ExpireOffsets, HostLost, TopicsDeleted
from ottla.cluster.groups.settings_source import GroupSettingsSource
from ottla.cluster.groups.topics import TopicsSnapshot
from ottla.common.callbacks import Callbacks
from ottla.common.clock import IS_SIMULATED, Clock, real_time
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.kraft.metadata_cache import Metadata

EXPIRY_CHECK_S = 600.0
"""Kafka's offsets.retention.check.interval.ms."""
SHORT_EXPIRY_CHECK_S = 15.0
"""The interval while the retention is shorter than the usual interval."""
NOTIFY_DELAY_S = 0.002
"""How long group changes are collected before members are notified."""


class HostedMember(NamedTuple):
    """A member that a node hosts for its client."""

    group_id: str
    node_id: int
    member_id: str
    needs_heartbeat: bool


class Coordinators:
    """Runs the coordinator of each group whose partition this broker leads.

    Its metadata may be newer than the roles of this node's replicas.
    """

    def __init__(
        self,
        replicas: Replicas,
        served: ServablePartitions,
        metadata: Metadata,
        clock: Clock,
        settings: GroupSettingsSource,
        rng: random.Random,
    ) -> None:
        self._runtime = CoordinatorRuntime[Coordinator](OFFSETS_TOPIC, self, replicas, served, clock)
        self._metadata = metadata
        self._clock = clock
        self._settings = settings
        self._rng = rng
        self._recorded_times = RecordedTimes(clock.now_ms(), clock.wall_ms())
        self._clock_lags: list[ClockLag] = []
        self._topics = TopicsSnapshot({})
        self._hosts: Mapping[int, int] = {}
        self._changed_groups: dict[str, Coordinator] = {}
        self._notify_duration_s = 0.0
        self._watches = MemberWatches()
        self._refusing_members: set[str] = set()
        self._runtime.on_committed.add(self._on_records_committed)
        self.on_heartbeats_needed: Callbacks[Mapping[int, Sequence[str]]] = Callbacks()
        """Runs with the hosted members that should send a heartbeat, by node."""

    async def run_coordinators(self) -> None:
        """Load new shards and expire offsets until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._expire_offsets())
            await self._runtime.run_shards()

    async def _expire_offsets(self) -> None:
        while True:
            await self._wait_for_expiry_check()
            if self._clock.may_delete:
                behind = self._recorded_times.behind(self._clock.now_ms(), self._clock.wall_ms())
                if behind is not None:
                    self._clock_lags.append(behind)
                for shard in self._runtime.shards():
                    shard.submit_event(ExpireOffsets(self._clock_lags, self._metadata.image.restore.completed_ms))

    async def _wait_for_expiry_check(self) -> None:
        left_s = EXPIRY_CHECK_S
        while left_s > 0:
            # The retention may change in the meantime, and a node that starts does not know it yet.
            await asyncio.sleep(min(left_s, SHORT_EXPIRY_CHECK_S))
            left_s -= SHORT_EXPIRY_CHECK_S
            # A disk may have room for the tombstones again.
            self._delete_offsets_of_deleted_topics()
            if self._settings.current().offsets_retention_ms < EXPIRY_CHECK_S * 1000:
                return

    def new_machine(self) -> Coordinator:
        """Return a coordinator with the current settings, topics and nodes."""
        coordinator = Coordinator(self._settings.current(), self._rng)
        coordinator.update_topics(self._topics)
        coordinator.update_hosts(self._hosts)
        return coordinator

    def roles_changed(self, image: MetadataImage) -> None:
        """Update all coordinators after the replicas have taken the roles in an image."""
        for shard in self._runtime.shards():
            shard.machine.configure(self._settings.current())
        self._update_hosts(image)
        self._runtime.roles_changed(image)
        # Last, so that new coordinators also learn of deleted topics.
        self._update_topics()
        # Enough replicas may be in sync again.
        self._delete_offsets_of_deleted_topics()

    def _update_hosts(self, image: MetadataImage) -> None:
        """Remove the members that were hosted on nodes which are gone."""
        hosts = {broker.node_id: broker.broker_epoch for broker in image.brokers.values() if not broker.fenced}
        if hosts == self._hosts:
            return
        self._hosts = hosts
        for shard in self._runtime.shards():
            shard.machine.update_hosts(hosts)
            for group_id, member_ids in tuple(shard.machine.members_of_lost_nodes()):
                shard.submit_event(HostLost(group_id, member_ids))

    def _on_records_committed(self, coordinator: Coordinator, group_id: str, records: Sequence[GroupRecord]) -> None:
        """Schedule notifications for a changed group.

        Checking all members of a large group takes long, so there are pauses in between.
        """
        if not records or isinstance(records[0].key, OffsetCommitKey):
            return
        if not self._changed_groups:
            loop = asyncio.get_running_loop()
            loop.call_later(max(NOTIFY_DELAY_S, 10 * self._notify_duration_s), self._notify_members)
        self._changed_groups[group_id] = coordinator

    def _notify_members(self) -> None:
        began_s = real_time.perf_counter()
        members_by_node: dict[int, list[str]] = {}
        groups, self._changed_groups = self._changed_groups, {}
        for group_id, coordinator in groups.items():
            group = coordinator.groups.consumer.groups.get(group_id)
            if group is not None:
                for host, member_id in members_to_wake(group.committed):
                    members_by_node.setdefault(host.node_id, []).append(member_id)
                self._watches.group_changed(coordinator, group_id)
        self._notify_duration_s = 0.0 if IS_SIMULATED.get() else real_time.perf_counter() - began_s
        if members_by_node:
            self.on_heartbeats_needed.run(members_by_node)

    @contextmanager
    def watching(self, group_id: str, member_id: str) -> Iterator[asyncio.Event]:
        """Provide an event that is set when the member should send a heartbeat. Raises NotCoordinatorError."""
        coordinator = self._runtime.shard(group_id).machine
        with self._watches.watching(coordinator, group_id, member_id) as called:
            yield called

    def heartbeat_answered(self, group_id: str, member_id: str) -> None:
        """Record that the heartbeat of a KIP-848 member was answered."""
        with suppress(NotCoordinatorError):
            self._watches.heartbeat_answered(self._runtime.shard(group_id).machine, group_id, member_id)

    def hosted(self) -> Sequence[Iterator[HostedMember]]:
        """Return the hosted members of each shard."""
        return [_hosted(shard.machine) for shard in self._runtime.shards()]

    def expire_members(self, group_id: str, member_ids: Sequence[str]) -> None:
        """Remove members that their nodes do not know."""
        with suppress(NotCoordinatorError):
            self._runtime.shard(group_id).submit_event(HostLost(group_id, member_ids))

    def lease_ended(self) -> None:
        """Close all shards, so that waiting clients look for the next coordinator."""
        self._runtime.lease_ended()

    def _update_topics(self) -> None:
        """Pass new topics to the groups, which check them on the next heartbeat. Offsets of deleted topics are
        deleted.
        """
        image = self._metadata.image
        if image.topics_by_name is not self._topics.by_name:
            before, self._topics = self._topics, TopicsSnapshot(image.topics_by_name, image.offset)
            gone = self._topics.deleted_since(before)
            for shard in self._runtime.shards():
                shard.machine.update_topics(self._topics, gone)
            if gone:
                self._delete_offsets_of_deleted_topics()

    def _delete_offsets_of_deleted_topics(self) -> None:
        for shard in self._runtime.shards():
            shard.submit_event(TopicsDeleted())

    def shard(self, group_id: str) -> CoordinatorShard[Coordinator]:
        """Return the shard of a group. Raises NotCoordinatorError."""
        # A member may have learned of a topic from this node before all of its replicas exist.
        self._update_topics()
        return self._runtime.shard(group_id)

    def require_coordinator_of(self, group_id: str) -> None:
        """Raise NotCoordinatorError unless this broker may serve a group now."""
        self.shard(group_id)

    def shard_for_member(self, group_id: str) -> CoordinatorShard[Coordinator]:
        """Return the shard for a request that may add a member. Raises NotCoordinatorError, and
        CoordinatorLoadInProgressError, after which all clients try again.
        """
        if group_id in self._refusing_members:
            raise CoordinatorLoadInProgressError(
                f"a retry log of the former group {group_id} is being deleted: try again"
            )
        return self.shard(group_id)

    @contextmanager
    def refusing_members(self, group_id: str) -> Iterator[None]:
        """Let no member join a group on this node, also if its shard is loaded again in the meantime."""
        assert group_id not in self._refusing_members, group_id
        self._refusing_members.add(group_id)
        try:
            yield
        finally:
            self._refusing_members.remove(group_id)

    def shard_at(self, partition: int) -> CoordinatorShard[Coordinator]:
        """Return the shard of a partition of `__consumer_offsets`. Raises NotCoordinatorError."""
        return self._runtime.shard_at(partition)

    def has(self, group_id: str) -> bool:
        """Return whether this broker coordinates the group, with or without a lease."""
        return self._runtime.has(group_id)

    def all_shards(self) -> list[CoordinatorShard[Coordinator]]:
        """Return the shards of this node, whether it may serve them or not."""
        return self._runtime.shards()

    def shards(self) -> list[CoordinatorShard[Coordinator]]:
        """Return the shards that this broker may currently serve."""
        return self._runtime.served()


def _hosted(coordinator: Coordinator) -> Iterator[HostedMember]:
    """Yield a coordinator's hosted members, except static ones, which may be away for a while."""
    for group_id, group in tuple(coordinator.groups.consumer.groups.items()):
        waking = {member_id for _, member_id in members_to_wake(group.committed)}
        # One member is enough to make the group check its topics.
        must_check_topics = group.has_new_topics
        for member in tuple(group.committed.members.values()):
            host = host_of(member.member_id)
            if host is not None and member.instance_id is None:
                needs_heartbeat = must_check_topics or member.member_id in waking
                must_check_topics = False
                yield HostedMember(group_id, host.node_id, member.member_id, needs_heartbeat)
