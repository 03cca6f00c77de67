"""Runs the shards of one topic, each on the leader of its partition.

Model: Kafka's CoordinatorRuntime.
"""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, Protocol

from ottla.cluster.coordination.errors import NotCoordinatorError
from ottla.cluster.coordination.placement import partition_for
from ottla.cluster.coordination.replicas import Replicas, ServablePartitions
from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.coordination.state_machine import CoordinatorStateMachine
from ottla.cluster.replication.partition import TopicIdPartition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.common.callbacks import Callbacks
from ottla.common.clock import Clock
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.image import MetadataImage, TopicImage
from ottla.storage.errors import LogDamagedError

log = get_logger("coordination")

RELOAD_PAUSE_S = 0.25


class CoordinatorService(Protocol):
    """All coordinators of one kind on a broker, such as those of groups. Each kind has its `CoordinatorRuntime`."""

    async def run_coordinators(self) -> None:
        """Load new shards and do the periodic work until cancelled."""

    def roles_changed(self, image: MetadataImage) -> None:
        """Open and close shards after the replicas have taken the roles in an image."""

    def lease_ended(self) -> None:
        """Close all shards, because another broker may lead their partitions by now."""


class StateMachineFactory[MachineT: CoordinatorStateMachine[Any]](Protocol):
    """Creates the state machines that a runtime coordinates."""

    def new_machine(self) -> MachineT:
        """Return a state machine without any loaded records."""
        ...


class CoordinatorRuntime[MachineT: CoordinatorStateMachine[Any]]:
    """Runs one state machine for each partition of a topic that this broker leads."""

    def __init__(
        self,
        topic: str,
        factory: StateMachineFactory[MachineT],
        replicas: Replicas,
        served: ServablePartitions,
        clock: Clock,
    ) -> None:
        self._topic_name = topic
        self._factory = factory
        self._replicas = replicas
        self._served = served
        self._clock = clock
        self._topic: TopicImage | None = None
        self._shards: dict[TopicIdPartition, CoordinatorShard[MachineT]] = {}
        self._tasks: asyncio.TaskGroup | None = None
        self.on_committed: Callbacks[MachineT, str, Sequence[Any]] = Callbacks()
        """Runs when a shard has committed records of one key and applied them."""
        self.on_loaded: Callbacks[()] = Callbacks()

    async def run_shards(self) -> None:
        """Load new shards until cancelled."""
        try:
            async with asyncio.TaskGroup() as tasks:
                self._tasks = tasks
                for shard in self._shards.values():
                    tasks.create_task(self._load(shard))
                await asyncio.Event().wait()
        finally:
            self._tasks = None
            for shard in self._shards.values():
                shard.close()

    def roles_changed(self, image: MetadataImage) -> None:
        """Open and close shards after the replicas have taken the roles in an image."""
        self._topic = image.topics_by_name.get(self._topic_name)
        led = dict(self._led())
        for identity, shard in tuple(self._shards.items()):
            if led.get(identity) != shard.leader_epoch:
                del self._shards[identity]
                shard.close()
        for identity in led:
            if identity not in self._shards:
                self._start_shard(identity)

    def lease_ended(self) -> None:
        """Close all shards, so that waiting clients look for the next coordinator.

        If the lease is renewed in the same leader epoch, `roles_changed` loads the state again.
        """
        shards, self._shards = self._shards, {}
        for shard in shards.values():
            shard.close()

    def _led(self) -> Iterator[tuple[TopicIdPartition, int]]:
        if self._topic is None:
            return
        for number in self._topic.partitions:
            identity = TopicIdPartition(self._topic.topic_id, number)
            partition = self._replicas.partitions.get(identity)
            if (
                partition is not None
                and isinstance(partition.role, LeaderState)
                and not partition.remote.is_downloading
            ):
                yield identity, partition.leader_epoch

    def _start_shard(self, identity: TopicIdPartition) -> None:
        partition = self._replicas.partitions[identity]
        shard = CoordinatorShard(partition, self._factory.new_machine(), self._replicas, self._served, self._clock)
        shard.on_committed = self.on_committed
        self._shards[identity] = shard
        if self._tasks is not None:
            self._tasks.create_task(self._load(shard))

    async def _load(self, shard: CoordinatorShard[MachineT]) -> None:
        try:
            await shard.load()
            self.on_loaded.run()
        except OttlaError as error:
            # The shard stays unavailable, because a part of its state is missing.
            log.error("coordinator cannot load", partition=shard.partition.name, error=str(error))
            if isinstance(error, LogDamagedError):
                await self._load_after_repair(shard)

    async def _load_after_repair(self, shard: CoordinatorShard[MachineT]) -> None:
        await asyncio.sleep(RELOAD_PAUSE_S)
        await shard.wait_until(lambda: not shard.partition.log.is_damaged)
        if not shard.closed.is_set():
            shard.close()
            self._start_shard(shard.partition.identity)

    def shard(self, key: str) -> CoordinatorShard[MachineT]:
        """Return the shard of a key. Raises NotCoordinatorError."""
        return self.shard_at(partition_for(key, len(self._existing_topic().partitions)))

    def _existing_topic(self) -> TopicImage:
        if self._topic is None:
            raise NotCoordinatorError(f"{self._topic_name} does not exist yet: look up the coordinator")
        return self._topic

    def shard_at(self, number: int) -> CoordinatorShard[MachineT]:
        """Return the shard of a partition. Raises NotCoordinatorError."""
        self._require_role(number)
        shard = self._shards.get(TopicIdPartition(self._existing_topic().topic_id, number))
        if shard is None:
            raise NotCoordinatorError(f"this node has just begun to lead {self._topic_name}-{number}: try again")
        return shard

    def has(self, key: str) -> bool:
        """Return whether this broker's last known roles make it the coordinator of a key, with or without a lease."""
        topic = self._topic
        if topic is None:
            return False
        number = partition_for(key, len(topic.partitions))
        return TopicIdPartition(topic.topic_id, number) in self._shards

    def shards(self) -> list[CoordinatorShard[MachineT]]:
        """Return all shards, including those that are still loading."""
        return list(self._shards.values())

    def served(self) -> list[CoordinatorShard[MachineT]]:
        """Return the shards that this broker may currently serve."""
        shards = []
        for identity, shard in self._shards.items():
            with suppress(NotCoordinatorError):
                self._require_role(identity.partition)
                shards.append(shard)
        return shards

    def _require_role(self, number: int) -> None:
        """Raise NotCoordinatorError unless this broker may serve a partition as its leader."""
        try:
            self._served.serve(self._topic_name, number).leader()
        except OttlaError as error:
            raise NotCoordinatorError(str(error)) from None
