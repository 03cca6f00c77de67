"""The state of a request that is being handled: the image, and the records created so far.

Handlers read through the draft and emit records into it, so that later items of a bulk request see the earlier ones.
"""

import random
from collections.abc import Callable, Iterator, Mapping
from uuid import UUID

from msgspec import Struct

from ottla.kraft.metadata.degradation import HEALTHY, Health
from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.effective_config import ConfigLayers, topic_resource, topic_value
from ottla.kraft.metadata.errors import BrokerNotRegisteredError, StaleBrokerEpochError, UnknownTopicError
from ottla.kraft.metadata.image import BrokerRegistration, MetadataImage, PartitionRegistration
from ottla.kraft.metadata.partition_change import NOTHING_REQUESTED, Facts, RequestedReplicas, partition_change
from ottla.kraft.metadata.records import (
    CLUSTER,
    BrokerChange,
    Config,
    PartitionChange,
    Record,
    RegisterBroker,
    UnregisterBroker,
)
from ottla.kraft.metadata.replies import Reply


class ControllerResult(Struct, frozen=True):
    """The result of a request. The records form one atomic log entry; the reply is sent once it is committed."""

    records: list[Record]
    reply: Reply


class Draft:
    """Collects records on top of `image`. They will get the log offset `next_offset`."""

    def __init__(
        self,
        image: MetadataImage,
        rng: random.Random,
        static: Mapping[str, str],
        next_offset: int,
        health: Health = HEALTHY,
    ) -> None:
        self.health = health
        self.image = image
        self.rng = rng
        self.static = static
        self.next_offset = next_offset
        self.records: list[Record] = []
        self.delta = MetadataDelta(image)
        self._eligible: frozenset[int] | None = None  # Caches, which `emit` clears when a record outdates them.
        self._facts: dict[UUID, Facts] = {}

    def emit(self, record: Record) -> None:
        """Add a record; all later reads see it."""
        self.records.append(record)
        self.delta.replay(record)
        if isinstance(record, RegisterBroker | UnregisterBroker | BrokerChange):
            self._eligible = None
            self._facts.clear()
        elif isinstance(record, Config):
            self._facts.clear()

    def result(self, reply: Reply) -> ControllerResult:
        """Return the result with the records so far."""
        return ControllerResult(self.records, reply)

    def new_uuid(self) -> UUID:
        """Return a random id that no topic has."""
        while True:
            topic_id = UUID(int=self.rng.getrandbits(128), version=4)
            if self.delta.topic_name(topic_id) is None:
                return topic_id

    @property
    def eligible(self) -> frozenset[int]:
        """The brokers that may lead and be in an ISR."""
        if self._eligible is None:
            self._eligible = frozenset(node_id for node_id, broker in self.delta.brokers().items() if broker.eligible)
        return self._eligible

    def config_layers(self, topic: str | None = None) -> ConfigLayers:
        """Return the layers in which configuration values are looked up."""
        values = {} if topic is None else self.delta.config(topic_resource(topic))
        return ConfigLayers(topic=values, cluster=self.delta.config(CLUSTER), static=self.static)

    def facts(self, topic_id: UUID) -> Facts:
        """Return the facts that elections in a topic depend on."""
        facts = self._facts.get(topic_id)
        if facts is None:
            config_layers = self.config_layers(self.delta.topic_name(topic_id))
            facts = self._facts[topic_id] = Facts(
                self.eligible,
                topic_value(config_layers, "min.insync.replicas"),
                {node_id: broker.broker_epoch for node_id, broker in self.delta.brokers().items()},
                degraded=self.health.affected(),
            )
        return facts

    def change(
        self,
        topic_id: UUID,
        number: int,
        partition: PartitionRegistration,
        requested: RequestedReplicas = NOTHING_REQUESTED,
    ) -> PartitionChange | None:
        """Change a partition to the requested state, as far as it is allowed now. Returns None if nothing changes."""
        record = partition_change(topic_id, number, partition, self.facts(topic_id), requested)
        if record is not None:
            self.emit(record)
        return record

    def change_all(
        self, affected: Callable[[PartitionRegistration], bool], requested: RequestedReplicas = NOTHING_REQUESTED
    ) -> None:
        """Change every affected partition of the cluster to the requested state, as far as it is allowed now."""
        for topic_id, number, partition in self.partitions():
            if affected(partition):
                self.change(topic_id, number, partition, requested)

    def partitions(self) -> Iterator[tuple[UUID, int, PartitionRegistration]]:
        """Return every partition. The caller may emit records meanwhile, but none that create or delete topics."""
        for topic_id in self.delta.topic_ids():
            for number, partition in self.delta.partitions_of(topic_id).items():
                yield topic_id, number, partition

    def known_broker(self, node_id: int) -> BrokerRegistration:
        """Return the registration of a node id. Raises BrokerNotRegisteredError."""
        broker = self.delta.broker(node_id)
        if broker is None:
            raise BrokerNotRegisteredError(
                f"broker {node_id} is not registered in cluster {self.image.cluster_id}: "
                f"it must register before it sends other requests"
            )
        return broker

    def caller(self, node_id: int, broker_epoch: int) -> BrokerRegistration:
        """Return the broker that sent the request. Raises BrokerNotRegisteredError, StaleBrokerEpochError."""
        broker = self.known_broker(node_id)
        if broker.broker_epoch != broker_epoch:
            raise StaleBrokerEpochError(
                f"broker {node_id} sent broker epoch {broker_epoch}, but its registration has epoch "
                f"{broker.broker_epoch}: a later incarnation has replaced it"
            )
        return broker

    def find_partition(self, topic_id: UUID, number: int) -> PartitionRegistration | None:
        """Return a partition by its topic's id; None if there is none."""
        return None if self.delta.topic_name(topic_id) is None else self.delta.partition(topic_id, number)

    def known_partition(self, topic: str, number: int) -> tuple[UUID, PartitionRegistration]:
        """Return a partition by its topic's name. Raises UnknownTopicError."""
        topic_id = self.known_topic(topic)
        partition = self.delta.partition(topic_id, number)
        if partition is None:
            count = len(self.delta.partitions_of(topic_id))
            raise UnknownTopicError(f"topic {topic!r} has no partition {number}: it has 0 to {count - 1}")
        return topic_id, partition

    def known_topic(self, name: str) -> UUID:
        """Return the id of a topic. Raises UnknownTopicError."""
        topic_id = self.delta.topic_id(name)
        if topic_id is None:
            raise UnknownTopicError(f"there is no topic {name!r}")
        return topic_id
