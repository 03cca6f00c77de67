"""Applies a batch of records to an image, and tracks what has changed.

`MetadataDelta` can be read like the resulting image, so that a controller's handler sees its own records; `apply`
returns that image.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, ClassVar
from uuid import UUID

import msgspec

from ottla.kraft.metadata import records as r
from ottla.kraft.metadata.acls import Acl, AclEntry, ResourcePattern
from ottla.kraft.metadata.image import TERMS_KEPT, BrokerRegistration, MetadataImage, PartitionRegistration, TopicImage
from ottla.kraft.metadata.records import ConfigResource, QuotaEntity, Record
from ottla.kraft.metadata.remote_log import NO_REMOTE_LOG, RemoteLog
from ottla.kraft.metadata.scram import ScramCredential, ScramMechanism, SecretBytes


class TopicDelta:
    """The partitions of one topic that a batch has created or changed."""

    __slots__ = ("base", "changed", "closure", "name", "original_partitions", "topic_id")

    def __init__(self, name: str, topic_id: UUID, base: TopicImage | None) -> None:
        self.name = name
        self.topic_id = topic_id
        self.base = base
        self.changed: dict[int, PartitionRegistration] = {}
        self.closure = None if base is None else base.closure
        self.original_partitions = 0 if base is None else base.original_partitions

    def partition(self, number: int) -> PartitionRegistration | None:
        """Return a partition as of the records so far."""
        partition = self.changed.get(number)
        if partition is None and self.base is not None:
            return self.base.partitions.get(number)
        return partition

    def freeze(self) -> TopicImage:
        """Return the topic as of the records so far."""
        old = {} if self.base is None else self.base.partitions
        return TopicImage(self.name, self.topic_id, {**old, **self.changed}, self.closure, self.original_partitions)


class MetadataDelta:
    """Collects the changes of records that are replayed on top of `base`. Callers may read its public fields."""

    def __init__(self, base: MetadataImage) -> None:
        self.base = base
        self.cluster_id = base.cluster_id
        self.metadata_level = base.metadata_level
        self.changed_brokers: dict[int, BrokerRegistration | None] = {}
        """None stands for a broker that was unregistered."""
        self.changed_topics: dict[UUID, TopicDelta] = {}
        """It includes the created topics."""
        self.created_topics: dict[UUID, None] = {}
        """An ordered set of topic ids."""
        self.deleted_topics: dict[UUID, TopicImage] = {}
        """The topics as they were in `base`, so without those that were created and deleted in the same batch."""
        self.changed_configs: dict[ConfigResource, dict[str, str]] = {}
        """All present values of each changed resource. The next three fields likewise hold whole values."""
        self.changed_quotas: dict[QuotaEntity, dict[str, float]] = {}
        self.changed_acls: dict[ResourcePattern, dict[AclEntry, None]] = {}
        self.changed_users: dict[str, dict[ScramMechanism, ScramCredential]] = {}
        self._remote_logs: dict[UUID, dict[int, RemoteLog]] = {}
        """All remote logs of each topic in which one has changed."""
        self._group_controls: dict[str, r.GroupControl] = {}
        self._last_restore_point = base.last_restore_point
        self._restore = base.restore
        self.decoy_key = base.decoy_key
        self._is_replication_chosen = base.is_replication_chosen
        self.last_producer_ids = base.last_producer_ids
        self.unclean_elections = base.unclean_elections
        self.term_starts = base.term_starts
        self._names: dict[str, UUID | None] = {}  # The names of created topics, and of deleted ones with None.

    def replay_all(self, batch: Iterable[Record]) -> None:
        """Replay records in order."""
        for record in batch:
            self.replay(record)

    def begin_term(self, term_id: bytes, offset: int) -> None:
        """Record that the entry at `offset` is the first one of a term."""
        start = r.TermStart(term_id, offset)
        self.term_starts = (*self.term_starts[1 - TERMS_KEPT :], start)

    def replay(self, record: Record) -> None:
        """Replay one record. Raises AssertionError for a record that does not fit the state, because that is a bug in
        Ottla.
        """
        self._REPLAY[type(record)](self, record)

    # Queries on the resulting image.

    def broker(self, node_id: int) -> BrokerRegistration | None:
        """Return the registration of a node id as of the records so far."""
        if node_id in self.changed_brokers:
            return self.changed_brokers[node_id]
        return self.base.brokers.get(node_id)

    def brokers(self) -> dict[int, BrokerRegistration]:
        """Return all registrations as of the records so far."""
        merged = {**self.base.brokers, **self.changed_brokers}
        return {node_id: broker for node_id, broker in merged.items() if broker is not None}

    def topic_id(self, name: str) -> UUID | None:
        """Return the id of the topic with this name."""
        if name in self._names:
            return self._names[name]
        topic = self.base.topics_by_name.get(name)
        return None if topic is None else topic.topic_id

    def topic_name(self, topic_id: UUID) -> str | None:
        """Return the name of the topic with this id."""
        changed = self.changed_topics.get(topic_id)
        if changed is not None:
            return changed.name
        topic = None if topic_id in self.deleted_topics else self.base.topics_by_id.get(topic_id)
        return None if topic is None else topic.name

    def topic_names(self) -> Iterator[str]:
        """Return the names of all topics."""
        for name in self.base.topics_by_name:
            if name not in self._names:
                yield name
        for name, topic_id in self._names.items():
            if topic_id is not None:
                yield name

    def partition(self, topic_id: UUID, number: int) -> PartitionRegistration | None:
        """Return a partition as of the records so far."""
        changed = self.changed_topics.get(topic_id)
        if changed is not None:
            return changed.partition(number)
        if topic_id in self.deleted_topics:
            return None
        return self.base.partition(topic_id, number)

    def partitions_of(self, topic_id: UUID) -> Mapping[int, PartitionRegistration]:
        """Return all partitions of a topic as of the records so far."""
        changed = self.changed_topics.get(topic_id)
        if changed is not None:
            return changed.freeze().partitions
        topic = None if topic_id in self.deleted_topics else self.base.topics_by_id.get(topic_id)
        return {} if topic is None else topic.partitions

    def topic_ids(self) -> Iterator[UUID]:
        """Return the ids of all topics, oldest first."""
        for topic_id in self.base.topics_by_id:
            if topic_id not in self.deleted_topics:
                yield topic_id
        yield from self.created_topics

    def config(self, resource: ConfigResource) -> Mapping[str, str]:
        """Return the values that are set on a resource itself."""
        changed = self.changed_configs.get(resource)
        return self.base.config(resource) if changed is None else changed

    def quotas(self, entity: QuotaEntity) -> Mapping[str, float]:
        """Return the rates of one entity."""
        changed = self.changed_quotas.get(entity)
        return self.base.quotas.get(entity, {}) if changed is None else changed

    def remote_log(self, topic_id: UUID, number: int) -> RemoteLog:
        """Return what object stores have of a partition, as of the records so far."""
        changed = self._remote_logs.get(topic_id)
        return self.base.remote_log(topic_id, number) if changed is None else changed.get(number, NO_REMOTE_LOG)

    def has_acl(self, acl: Acl) -> bool:
        """Return whether an ACL exists as of the records so far."""
        changed = self.changed_acls.get(acl.pattern)
        return acl.entry in (self.base.acls.get(acl.pattern, {}) if changed is None else changed)

    def apply(self, offset: int, term: int) -> MetadataImage:
        """Return the new image as of the log's (offset, term). The delta must not get more records afterwards."""
        by_id, by_name = self._frozen_topics()
        return MetadataImage(
            cluster_id=self.cluster_id,
            metadata_level=self.metadata_level,
            brokers=self.brokers() if self.changed_brokers else self.base.brokers,
            topics_by_id=by_id,
            topics_by_name=by_name,
            configs=_with_changes(self.base.configs, self.changed_configs),
            quotas=_with_changes(self.base.quotas, self.changed_quotas),
            group_controls=self._frozen_group_controls(),
            acls=_with_changes(self.base.acls, self.changed_acls),
            scram_credentials=_with_changes(self.base.scram_credentials, self.changed_users),
            decoy_key=self.decoy_key,
            is_replication_chosen=self._is_replication_chosen,
            last_producer_ids=self.last_producer_ids,
            unclean_elections=self.unclean_elections,
            remote_logs=_with_changes(self.base.remote_logs, self._remote_logs),
            last_restore_point=self._last_restore_point,
            restore=self._restore,
            term_starts=self.term_starts,
            offset=offset,
            term=term,
        )

    def _frozen_topics(self) -> tuple[Mapping[UUID, TopicImage], Mapping[str, TopicImage]]:
        if not self.changed_topics and not self.deleted_topics:
            return self.base.topics_by_id, self.base.topics_by_name
        by_id = dict(self.base.topics_by_id)
        by_name = dict(self.base.topics_by_name)
        for topic_id, deleted in self.deleted_topics.items():
            del by_id[topic_id]
            del by_name[deleted.name]
        for topic_id, changed in self.changed_topics.items():
            by_id[topic_id] = by_name[changed.name] = changed.freeze()
        return by_id, by_name

    def _frozen_group_controls(self) -> Mapping[str, r.GroupControl]:
        if not self._group_controls:
            return self.base.group_controls
        merged = {**self.base.group_controls, **self._group_controls}
        for group, control in self._group_controls.items():
            if control.pause is None and not control.purged:
                del merged[group]
        return merged

    # One method for each kind of record.

    def _feature_level(self, record: r.FeatureLevel) -> None:
        assert record.metadata_level > self.metadata_level, record
        self.metadata_level = record.metadata_level

    def _cluster_id(self, record: r.ClusterId) -> None:
        assert not self.cluster_id, (self.cluster_id, record)
        self.cluster_id = record.cluster_id
        self.term_starts = record.term_starts or self.term_starts

    def _register_broker(self, record: r.RegisterBroker) -> None:
        old = self.broker(record.node_id)
        assert old is None or old.broker_epoch <= record.broker_epoch, (old, record)
        self.changed_brokers[record.node_id] = BrokerRegistration(
            **{name: getattr(record, name) for name in BrokerRegistration.__struct_fields__}
        )

    def _unregister_broker(self, record: r.UnregisterBroker) -> None:
        self._known_broker(record)
        self.changed_brokers[record.node_id] = None

    def _broker_change(self, record: r.BrokerChange) -> None:
        changes: dict[str, Any] = {}
        if record.fenced is not None:
            changes["fenced"] = record.fenced
        if record.shutdown_offset is not None:
            changes["shutdown_offset"] = record.shutdown_offset
        known = self._known_broker(record)
        self.changed_brokers[record.node_id] = msgspec.structs.replace(known, **changes)

    def _known_broker(self, record: r.BrokerChange | r.UnregisterBroker) -> BrokerRegistration:
        known = self.broker(record.node_id)
        assert known is not None, record
        assert known.broker_epoch == record.broker_epoch, (known, record)
        return known

    def _topic(self, record: r.Topic) -> None:
        assert self.topic_id(record.name) is None, record
        assert self.topic_name(record.topic_id) is None, record
        self.changed_topics[record.topic_id] = TopicDelta(record.name, record.topic_id, None)
        self.created_topics[record.topic_id] = None
        self._names[record.name] = record.topic_id

    def _topic_growth(self, record: r.TopicGrowth) -> None:
        topic = self._topic_delta(record.topic_id)
        assert not topic.original_partitions, record
        topic.original_partitions = record.original_partitions

    def _remove_topic(self, record: r.RemoveTopic) -> None:
        topic_id = record.topic_id
        name = self.topic_name(topic_id)
        assert name is not None, record
        self.changed_topics.pop(topic_id, None)
        self.created_topics.pop(topic_id, None)
        if topic_id in self.base.topics_by_id:
            self.deleted_topics[topic_id] = self.base.topics_by_id[topic_id]
        self._names[name] = None
        self._remote_logs[topic_id] = {}
        resource = ConfigResource(r.ResourceType.TOPIC, name)
        if self.config(resource):
            self.changed_configs[resource] = {}

    def _retry_log_closure(self, record: r.RetryLogClosure) -> None:
        self._topic_delta(record.topic_id).closure = record

    def _partition(self, record: r.PartitionRecord) -> None:
        topic = self._topic_delta(record.topic_id)
        assert topic.partition(record.partition) is None, record
        topic.changed[record.partition] = PartitionRegistration(
            replicas=record.replicas,
            isr=record.isr,
            elr=record.elr,
            last_known_elr=record.last_known_elr,
            leader=record.leader,
            leader_epoch=record.leader_epoch,
            partition_epoch=record.partition_epoch,
            adding=record.adding,
            removing=record.removing,
            unclean_epoch=record.unclean_epoch,
            elr_epochs=record.elr_epochs,
        )

    def _partition_change(self, record: r.PartitionChange) -> None:
        topic = self._topic_delta(record.topic_id)
        old = topic.partition(record.partition)
        assert old is not None, record
        topic.changed[record.partition] = merged(old, record)
        self.unclean_elections += record.unclean

    def _topic_delta(self, topic_id: UUID) -> TopicDelta:
        topic = self.changed_topics.get(topic_id)
        if topic is None:
            assert topic_id not in self.deleted_topics, topic_id
            base = self.base.topics_by_id[topic_id]
            topic = self.changed_topics[topic_id] = TopicDelta(base.name, topic_id, base)
        return topic

    def _config(self, record: r.Config) -> None:
        resource = ConfigResource(record.resource_type, record.name)
        values = _own_copy(self.base.configs, self.changed_configs, resource)
        if record.value is None:
            values.pop(record.key, None)
        else:
            values[record.key] = record.value

    def _client_quota(self, record: r.ClientQuota) -> None:
        rates = _own_copy(self.base.quotas, self.changed_quotas, record.entity)
        if record.rate is None:
            rates.pop(record.key, None)
        else:
            rates[record.key] = record.rate

    def _group_control(self, record: r.GroupControl) -> None:
        self._group_controls[record.group] = record

    def _producer_ids(self, record: r.ProducerIds) -> None:
        last = self.last_producer_ids
        assert last is None or record.next_id >= last.next_id, (last, record)
        self.last_producer_ids = record

    def _unclean_elections(self, record: r.UncleanElections) -> None:
        self.unclean_elections = record.count

    def _acl(self, record: r.AccessControlEntry) -> None:
        _own_copy(self.base.acls, self.changed_acls, record.acl.pattern)[record.acl.entry] = None

    def _remove_acl(self, record: r.RemoveAccessControlEntry) -> None:
        assert self.has_acl(record.acl), record
        del _own_copy(self.base.acls, self.changed_acls, record.acl.pattern)[record.acl.entry]

    def _credential(self, record: r.UserScramCredential) -> None:
        _own_copy(self.base.scram_credentials, self.changed_users, record.user)[record.mechanism] = record.credential

    def _remove_credential(self, record: r.RemoveUserScramCredential) -> None:
        credentials = _own_copy(self.base.scram_credentials, self.changed_users, record.user)
        assert record.mechanism in credentials, record
        del credentials[record.mechanism]

    def _decoy_key(self, record: r.DecoyKey) -> None:
        assert not self.decoy_key, record
        self.decoy_key = SecretBytes(record.key)

    def _replication_chosen(self, _record: r.ReplicationChosen) -> None:
        self._is_replication_chosen = True

    def _remote_log(self, record: r.RemoteLogRecord) -> None:
        assert self.partition(record.topic_id, record.partition) is not None, record
        _own_copy(self.base.remote_logs, self._remote_logs, record.topic_id)[record.partition] = record.log

    def _restore_point(self, record: r.LastRestorePoint) -> None:
        self._last_restore_point = record

    def _restore_state(self, record: r.RestoreState) -> None:
        self._restore = record

    _REPLAY: ClassVar[Mapping[type, Callable[[MetadataDelta, Any], None]]] = {
        r.FeatureLevel: _feature_level,
        r.ClusterId: _cluster_id,
        r.RegisterBroker: _register_broker,
        r.UnregisterBroker: _unregister_broker,
        r.BrokerChange: _broker_change,
        r.Topic: _topic,
        r.TopicGrowth: _topic_growth,
        r.RemoveTopic: _remove_topic,
        r.RetryLogClosure: _retry_log_closure,
        r.PartitionRecord: _partition,
        r.PartitionChange: _partition_change,
        r.Config: _config,
        r.GroupControl: _group_control,
        r.ProducerIds: _producer_ids,
        r.ClientQuota: _client_quota,
        r.UncleanElections: _unclean_elections,
        r.AccessControlEntry: _acl,
        r.RemoveAccessControlEntry: _remove_acl,
        r.UserScramCredential: _credential,
        r.RemoveUserScramCredential: _remove_credential,
        r.DecoyKey: _decoy_key,
        r.RemoteLogRecord: _remote_log,
        r.LastRestorePoint: _restore_point,
        r.RestoreState: _restore_state,
        r.ReplicationChosen: _replication_chosen,
    }


def _own_copy[T, K, V](base: Mapping[T, Mapping[K, V]], changed: dict[T, dict[K, V]], owner: T) -> dict[K, V]:
    """Return the values of an owner for changing them; the first call copies those of the base image."""
    values = changed.get(owner)
    if values is None:
        values = changed[owner] = dict(base.get(owner, {}))
    return values


def _with_changes[T, K, V](
    base: Mapping[T, Mapping[K, V]], changed: Mapping[T, Mapping[K, V]]
) -> Mapping[T, Mapping[K, V]]:
    """Return the values of all owners that still have any; the same object if nothing has changed."""
    if not changed:
        return base
    merged = {**base, **changed}
    for owner, values in changed.items():
        if not values:
            del merged[owner]
    return merged


def merged(old: PartitionRegistration, change: r.PartitionChange) -> PartitionRegistration:
    """Return a partition after a change. The partition epoch grows by one each time; the leader epoch never
    decreases.
    """
    assert change.partition_epoch == old.partition_epoch + 1, (old, change)
    epoch = old.leader_epoch if change.leader_epoch is None else change.leader_epoch
    assert epoch >= old.leader_epoch, (old, change)
    return PartitionRegistration(
        replicas=old.replicas if change.replicas is None else change.replicas,
        isr=old.isr if change.isr is None else change.isr,
        elr=old.elr if change.elr is None else change.elr,
        last_known_elr=(old.last_known_elr if change.last_known_elr is None else change.last_known_elr),
        leader=old.leader if change.leader is None else change.leader,
        leader_epoch=epoch,
        partition_epoch=change.partition_epoch,
        adding=old.adding if change.adding is None else change.adding,
        removing=old.removing if change.removing is None else change.removing,
        unclean_epoch=old.unclean_epoch if change.unclean_epoch is None else change.unclean_epoch,
        elr_epochs=old.elr_epochs if change.elr_epochs is None else change.elr_epochs,
    )
