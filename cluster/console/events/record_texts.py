"""Describes metadata records for one caller. Credentials and keys are never part of a text."""

from uuid import UUID

import msgspec

from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import CLUSTER, GROUP, STORE_CHANGE, TOPIC
from ottla.cluster.security.caller import Caller
from ottla.kraft.metadata import records as r
from ottla.kraft.metadata.acls import CLUSTER_NAME
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.remote_config import URL_KEY

HIDDEN = "You do not have permission to see the details."
_CONFIG_OWNERS = {r.ResourceType.TOPIC: TOPIC, r.ResourceType.GROUP: GROUP}
_PARTITION_FIELDS = ("leader", "leader_epoch", "isr", "elr", "replicas", "adding", "removing")


class RecordTexts:
    """Turns records into short texts that name only what the caller may describe."""

    def __init__(self, image: MetadataImage, authorizer: Authorizer, caller: Caller) -> None:
        self._image = image
        self._authorizer = authorizer
        self._caller = caller

    def describe_record(self, record: r.Record) -> str:
        """Return the text of a record; it is empty for a record without public fields."""
        match record:
            case r.Topic():
                return record.name if self._shows_topic(record.name) else HIDDEN
            case r.PartitionRecord() | r.PartitionChange() | r.RemoteLogRecord():
                return self._describe_partition(record)
            case r.Config():
                return self._describe_config(record)
            case r.ClientQuota():
                return self._describe_quota(record)
            case r.GroupControl():
                return self._describe_control(record)
            case r.BrokerChange() if record.fenced is None:
                return f"node {record.node_id} is shutting down"
            case r.BrokerChange():
                return f"node {record.node_id} is {'fenced' if record.fenced else 'unfenced'}"
        return _describe_public(record)

    def _shows_topic(self, name: str) -> bool:
        return self._authorizer.allows(self._caller, "Metadata", TOPIC, name)

    def _describe_partition(self, record: r.PartitionRecord | r.PartitionChange | r.RemoteLogRecord) -> str:
        topic = self._image.topics_by_id.get(record.topic_id)
        if topic is None:
            return f"partition {record.partition} of a deleted topic"
        if not self._shows_topic(topic.name):
            return HIDDEN
        if isinstance(record, r.RemoteLogRecord):
            log = record.log
            return (
                f"{topic.name}-{record.partition}: start={log.start_offset} end={log.end_offset} bytes={log.size_bytes}"
            )
        values = msgspec.to_builtins(record, builtin_types=[UUID])
        fields = (
            f"{name}={msgspec.json.encode(values[name]).decode()}" for name in _PARTITION_FIELDS if name in values
        )
        return f"{topic.name}-{record.partition}: {' '.join(fields)}"

    def _describe_config(self, record: r.Config) -> str:
        kind = _CONFIG_OWNERS.get(record.resource_type, CLUSTER)
        name = CLUSTER_NAME if kind is CLUSTER else record.name
        if not self._authorizer.allows(self._caller, "DescribeConfigs", kind, name):
            return HIDDEN
        if record.key == URL_KEY and not self._authorizer.allows(self._caller, STORE_CHANGE, kind, name):
            return HIDDEN
        # No other key that the controller accepts has a secret value.
        change = f"{record.key} removed" if record.value is None else f"{record.key}={record.value}"
        return f"{record.resource_type.name.lower()} {record.name or '<default>'}: {change}"

    def _describe_control(self, record: r.GroupControl) -> str:
        if not self._authorizer.allows(self._caller, "DescribeGroups", GROUP, record.group):
            return HIDDEN
        pause = "not paused" if record.pause is None else f"paused by {record.pause.principal}"
        return f"group {record.group}: {pause}{', purged' if record.purged else ''}"

    def _describe_quota(self, record: r.ClientQuota) -> str:
        if not self._authorizer.allows(self._caller, "DescribeClientQuotas", CLUSTER, CLUSTER_NAME):
            return HIDDEN
        entity = ",".join(f"{kind}={'<default>' if name is None else name}" for kind, name in record.entity)
        return f"{entity}: {record.key}{' removed' if record.rate is None else f'={record.rate:g}'}"


def _describe_public(record: r.Record) -> str:
    """Describe the records for which the right to describe the cluster suffices."""
    match record:
        case r.RegisterBroker() | r.UnregisterBroker():
            return f"node {record.node_id}, epoch {record.broker_epoch}"
        case r.AccessControlEntry() | r.RemoveAccessControlEntry():
            return str(record.acl)
        case r.UserScramCredential() | r.RemoveUserScramCredential():
            return f"user {record.user}, {record.mechanism.sasl_name}"
        case r.LastRestorePoint():
            return "a restore point is written" if record.url else "a restore point is due"
        case r.RestoreState():
            return "all topics are restored" if record.is_complete else "a restore begins"
        case r.ProducerIds():
            return f"node {record.broker} has the ids below {record.next_id}"
        case r.FeatureLevel():
            return f"metadata level {record.metadata_level}"
        case r.ReplicationChosen():
            return "the cluster has three voters"
        case r.ClusterId():
            return record.cluster_id
    return ""
