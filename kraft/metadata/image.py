"""An immutable image of the cluster's metadata at one position of the log.

Brokers take their partitions and settings from it, and the controller computes new records from it. A `MetadataDelta`
(delta.py) makes a new image from an old one; both share the topics that did not change. The mappings in it must never
be modified.
"""

from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet
from typing import Any, NamedTuple
from uuid import UUID

from msgspec import Struct
from msgspec.structs import asdict

from ottla.common.hosts import Hosts
from ottla.kraft.metadata.acls import Acls, iter_acls
from ottla.kraft.metadata.records import (
    CLUSTER,
    NIL_ID,
    NO_LEADER,
    AccessControlEntry,
    BrokerEndpoint,
    ClientQuota,
    ClusterId,
    Config,
    ConfigResource,
    CoordinatorEpoch,
    DecoyKey,
    FeatureLevel,
    GroupControl,
    LastRestorePoint,
    PartitionRecord,
    ProducerIds,
    QuotaEntity,
    Record,
    RegisterBroker,
    RemoteLogRecord,
    ReplicationChosen,
    ResourceType,
    RestoreState,
    RetryLogClosure,
    TermStart,
    Topic,
    TopicGrowth,
    UncleanElections,
    UserScramCredential,
)
from ottla.kraft.metadata.remote_log import NO_REMOTE_LOG, RemoteLog
from ottla.kraft.metadata.scram import ScramCredentials
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC

TERMS_KEPT = 1000
"""The number of recent terms whose first entries an image has. Positions in earlier terms cannot be checked."""

Configs = Mapping[ConfigResource, Mapping[str, str]]


class MetadataPosition(NamedTuple):
    """The position of an entry in the metadata log: its index, and the id of the term in which it was written."""

    offset: int
    term_id: bytes


class BrokerRegistration(Struct, frozen=True, kw_only=True):
    """The registration of a broker. The fields are those of records.RegisterBroker."""

    node_id: int
    broker_epoch: int
    incarnation: UUID
    listeners: Mapping[str, BrokerEndpoint]
    rack: str = ""
    fenced: bool = True
    shutdown_offset: int = -1
    directory_id: UUID = NIL_ID
    min_metadata_level: int = 1
    max_metadata_level: int = 1
    directory_starts: int = 0
    version: str = ""
    host: str = ""

    @property
    def in_controlled_shutdown(self) -> bool:
        """Whether the broker is shutting down, so that it gets no more leaderships and ISR memberships."""
        return self.shutdown_offset >= 0

    @property
    def eligible(self) -> bool:
        """Whether the broker may lead and be in an ISR (KIP-841)."""
        return not self.fenced and self.shutdown_offset < 0


class PartitionRegistration(Struct, frozen=True, kw_only=True):
    """A partition's state. The fields are those of records.PartitionRecord."""

    replicas: tuple[int, ...]
    isr: tuple[int, ...]
    elr: tuple[int, ...] = ()
    last_known_elr: tuple[int, ...] = ()
    leader: int = NO_LEADER
    leader_epoch: int = 0
    partition_epoch: int = 0
    adding: tuple[int, ...] = ()
    removing: tuple[int, ...] = ()
    unclean_epoch: int = 0
    elr_epochs: tuple[tuple[int, int], ...] = ()

    @property
    def preferred_leader(self) -> int:
        """The first replica of the assignment."""
        return self.replicas[0]

    @property
    def reassigning(self) -> bool:
        """Whether replicas are being added or removed."""
        return bool(self.adding or self.removing)

    @property
    def waits(self) -> bool:
        """Whether there is no leader, or the high watermark cannot advance until former ISR members are back."""
        return bool(not self.isr or self.elr or self.last_known_elr)

    @property
    def target_replicas(self) -> tuple[int, ...]:
        """The replicas after the present reassignment, if there is one."""
        return tuple(replica for replica in self.replicas if replica not in self.removing)


class TopicImage(Struct, frozen=True):
    """A topic; its partitions are numbered from 0 to n-1."""

    name: str
    topic_id: UUID
    partitions: Mapping[int, PartitionRegistration]
    closure: RetryLogClosure | None = None
    original_partitions: int = 0
    """The number of partitions before the topic gained some; 0 if it is not known to have gained any."""

    @property
    def closure_version(self) -> int:
        """How often the topic was closed or opened again."""
        return 0 if self.closure is None else self.closure.version


class MetadataImage(Struct, frozen=True, kw_only=True):
    """All metadata, as of (offset, term) of the metadata log."""

    cluster_id: str = ""
    """Empty if no controller was ever elected."""
    metadata_level: int = 0
    brokers: Mapping[int, BrokerRegistration] = {}
    topics_by_id: Mapping[UUID, TopicImage] = {}
    topics_by_name: Mapping[str, TopicImage] = {}
    configs: Configs = {}
    quotas: Mapping[QuotaEntity, Mapping[str, float]] = {}
    group_controls: Mapping[str, GroupControl] = {}
    acls: Acls = {}
    scram_credentials: ScramCredentials = {}
    decoy_key: bytes = b""
    """Empty if the cluster has never had a SCRAM credential."""
    is_replication_chosen: bool = False
    last_producer_ids: ProducerIds | None = None
    unclean_elections: int = 0
    remote_logs: Mapping[UUID, Mapping[int, RemoteLog]] = {}
    last_restore_point: LastRestorePoint = LastRestorePoint()
    restore: RestoreState = RestoreState()
    term_starts: tuple[TermStart, ...] = ()
    """The first entries of the last terms."""
    offset: int = -1
    term: int = 0

    @property
    def position(self) -> MetadataPosition:
        """The position of the last applied entry."""
        return MetadataPosition(self.offset, self.term_starts[-1].term_id if self.term_starts else b"")

    def continues(self, position: MetadataPosition) -> bool:
        """Return whether the image includes all entries up to `position`. If so, a topic that it does not have was
        deleted; otherwise the topic may have been lost.

        Entries are lost after `ottla quorum recover`, and when voters were restored from an older copy. The log then
        has no term with this id, or the term ends earlier. The term's number does not show this, since it may be used
        again.
        """
        if position.offset < 0:
            return True
        end = self.offset
        for start in reversed(self.term_starts):
            if start.term_id == position.term_id:
                return start.offset <= position.offset <= end
            end = start.offset - 1
        return False

    def broker(self, node_id: int) -> BrokerRegistration | None:
        """Return the registration of a node id."""
        return self.brokers.get(node_id)

    def hosts(self) -> Hosts:
        """Return the hosts of the registered brokers."""
        return Hosts({node_id: broker.host for node_id, broker in self.brokers.items()})

    def topic(self, key: str | UUID) -> TopicImage | None:
        """Return a topic by its name or its id."""
        return self.topics_by_name.get(key) if isinstance(key, str) else self.topics_by_id.get(key)

    def partition(self, topic: str | UUID, partition: int) -> PartitionRegistration | None:
        """Return a partition by its topic's name or id and its number."""
        topic_image = self.topic(topic)
        return None if topic_image is None else topic_image.partitions.get(partition)

    def partitions(self) -> Iterator[tuple[TopicImage, int, PartitionRegistration]]:
        """Return every partition of every topic, in the order in which the topics were created."""
        for topic in self.topics_by_id.values():
            for number, partition in topic.partitions.items():
                yield topic, number, partition

    def is_current(self, coordinator: CoordinatorEpoch) -> bool:
        """Return whether a coordinator's epoch still lasts."""
        broker = self.brokers.get(coordinator.node_id)
        partition = self.partition(OFFSETS_TOPIC, coordinator.offsets_partition)
        return (
            broker is not None
            and broker.broker_epoch == coordinator.broker_epoch
            and partition is not None
            and (partition.leader, partition.leader_epoch) == (coordinator.node_id, coordinator.leader_epoch)
        )

    def is_closed(self, topic_id: UUID) -> bool:
        """Return whether a topic is a retry log that may be deleted at any moment, and so refuses appends."""
        topic = self.topics_by_id.get(topic_id)
        closed_by = None if topic is None or topic.closure is None else topic.closure.closed_by
        return closed_by is not None and self.is_current(closed_by)

    def remote_log(self, topic_id: UUID, partition: int) -> RemoteLog:
        """Return what object stores have of a partition."""
        return self.remote_logs.get(topic_id, {}).get(partition, NO_REMOTE_LOG)

    def config(self, resource: ConfigResource) -> Mapping[str, str]:
        """Return the values that are set on a resource itself, as text, without inherited ones."""
        return self.configs.get(resource, {})

    @property
    def next_producer_id(self) -> int:
        """The next producer id; all lower ones were allocated."""
        return 0 if self.last_producer_ids is None else self.last_producer_ids.next_id

    @property
    def cluster_config(self) -> Mapping[str, str]:
        """The values that are set for all brokers."""
        return self.configs.get(CLUSTER, {})


EMPTY_IMAGE = MetadataImage()


def snapshot_records(image: MetadataImage) -> list[Record]:
    """Return the records that create this image from the empty one: the content of a snapshot.

    Replaying them and then the rest of the log gives the same image as replaying the whole log. They keep the image's
    order, so that a node that starts from the snapshot iterates over topics in the same order as one that has
    replayed the log.
    """
    records: list[Record] = []
    if image.metadata_level:
        records.append(FeatureLevel(metadata_level=image.metadata_level))
    if image.is_replication_chosen:
        records.append(ReplicationChosen())
    if image.cluster_id:
        records.append(ClusterId(cluster_id=image.cluster_id, term_starts=image.term_starts))
    records.extend(_broker_records(image))
    records.extend(_topic_records(image))
    for resource, values in image.configs.items():
        for key, value in values.items():
            records.append(_config_record(resource, key, value))
    for entity, rates in image.quotas.items():
        records.extend(ClientQuota(entity=entity, key=key, rate=rates[key]) for key in rates)
    records.extend(image.group_controls.values())
    records.extend(_security_records(image))
    if image.last_producer_ids is not None:
        records.append(image.last_producer_ids)
    if image.unclean_elections:
        records.append(UncleanElections(count=image.unclean_elections))
    records.extend(_object_storage_records(image))
    return records


def changed_configs(old: Configs, new: Configs) -> Mapping[ResourceType, AbstractSet[str]]:
    """Return the names of the resources whose settings differ between two images, by type, so that callers need not
    process all.

    Every type is a key of the result. Unchanged settings are the same object in both images.
    """
    changed: dict[ResourceType, set[str]] = {resource_type: set() for resource_type in ResourceType}
    if old is not new:
        for resource, values in new.items():
            if old.get(resource) is not values:
                changed[resource.type].add(resource.name)
        for resource in old.keys() - new.keys():
            changed[resource.type].add(resource.name)
    return changed


def _broker_records(image: MetadataImage) -> Iterator[Record]:
    for broker in image.brokers.values():
        fields: dict[str, Any] = asdict(broker) | {"listeners": dict(broker.listeners)}
        yield RegisterBroker(**fields)


def _topic_records(image: MetadataImage) -> Iterator[Record]:
    for topic in image.topics_by_id.values():
        yield Topic(name=topic.name, topic_id=topic.topic_id)
        if topic.original_partitions:
            yield TopicGrowth(topic_id=topic.topic_id, original_partitions=topic.original_partitions)
        for number, partition in topic.partitions.items():
            yield PartitionRecord(topic_id=topic.topic_id, partition=number, **asdict(partition))
        if topic.closure is not None:
            yield topic.closure


def _security_records(image: MetadataImage) -> Iterator[Record]:
    for acl in iter_acls(image.acls):
        yield AccessControlEntry(acl=acl)
    for user, credentials in image.scram_credentials.items():
        for mechanism, credential in credentials.items():
            yield UserScramCredential(user=user, mechanism=mechanism, credential=credential)
    if image.decoy_key:
        yield DecoyKey(key=bytes(image.decoy_key))


def _object_storage_records(image: MetadataImage) -> Iterator[Record]:
    for topic_id, logs in image.remote_logs.items():
        for number, log in logs.items():
            yield RemoteLogRecord(topic_id=topic_id, partition=number, log=log)
    if image.last_restore_point != LastRestorePoint():
        yield image.last_restore_point
    if image.restore.key:
        yield image.restore


def _config_record(resource: ConfigResource, key: str, value: str) -> Config:
    kind = ResourceType(resource.type)
    return Config(resource_type=kind, name=resource.name, key=key, value=value)
