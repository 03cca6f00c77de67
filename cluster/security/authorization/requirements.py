"""The rights that each request needs, by its name in Kafka's protocol and in ottla.v1, or by the path of its page.

This table is the only place that names the operation for a request: checks ask the authorizer with the name of a row.
The listeners refuse to serve a request without a row, and docs/authorization.md is generated from it.
"""

from collections.abc import Mapping
from typing import NamedTuple

from ottla.kraft.metadata.acls import Operation, ResourceKind

TOPIC, GROUP, CLUSTER = ResourceKind.TOPIC, ResourceKind.GROUP, ResourceKind.CLUSTER
TRANSACTIONAL_ID = ResourceKind.TRANSACTIONAL_ID


class Requirement(NamedTuple):
    """The rights for one request: an operation for each resource of these types that it concerns.

    A request without rights is free. note: details, for the documentation.
    """

    rights: Mapping[ResourceKind, Operation]
    note: str = ""


INTERNAL_CREATION = "CreateTopics (internal)"
"""The row for a CreateTopics request that names an internal topic."""
FREE = Requirement({})
_WRITE = Requirement({TOPIC: Operation.WRITE})
_READ = Requirement({TOPIC: Operation.READ})
_DESCRIBE = Requirement({TOPIC: Operation.DESCRIBE})
_DELETE = Requirement({TOPIC: Operation.DELETE})
_LIST_TOPICS = Requirement({TOPIC: Operation.DESCRIBE}, "Topic lists leave out denied topics.")
_MEMBER = Requirement({GROUP: Operation.READ})
_COMMIT = Requirement({GROUP: Operation.READ, TOPIC: Operation.READ})
_RECEIVE = _COMMIT._replace(note="These calls also need rights for the group's retry logs and dead-letter topic.")
_READ_OFFSETS = Requirement(
    {GROUP: Operation.DESCRIBE, TOPIC: Operation.DESCRIBE}, "A list of all offsets leaves out denied topics."
)
_DELETE_OFFSETS = Requirement({GROUP: Operation.DELETE, TOPIC: Operation.READ})
_BY_RESOURCE = "Brokers and client metrics belong to the cluster."
_ALTER_CONFIGS = Requirement(dict.fromkeys((TOPIC, GROUP, CLUSTER), Operation.ALTER_CONFIGS), _BY_RESOURCE)
_DESCRIBE_CLUSTER = Requirement({CLUSTER: Operation.DESCRIBE})
_ALTER_CLUSTER = Requirement({CLUSTER: Operation.ALTER})
_METRICS = _DESCRIBE_CLUSTER._replace(note="Metrics name all topics and groups.")

REQUIRED: Mapping[str, Requirement] = {
    "Produce": _WRITE,
    "StreamProduce": _WRITE,
    "Publish": _WRITE,
    "StreamPublish": _WRITE,
    "InitProducerId": Requirement(
        {CLUSTER: Operation.IDEMPOTENT_WRITE, TOPIC: Operation.WRITE, TRANSACTIONAL_ID: Operation.WRITE},
        "For an idempotent producer, the cluster right or WRITE on any topic is enough (KIP-679).",
    ),
    "Fetch": _READ,
    "StreamFetch": _READ,
    "DescribeProducers": _READ,
    "Consume": _RECEIVE,
    "Pull": _RECEIVE,
    "Acknowledge": _RECEIVE,
    "ListOffsets": _DESCRIBE,
    "OffsetForLeaderEpoch": _DESCRIBE,
    "Metadata": Requirement(
        {TOPIC: Operation.DESCRIBE}, f"{_LIST_TOPICS.note} Automatic creation needs the rights of CreateTopics."
    ),
    "GetMetadata": Requirement(
        {TOPIC: Operation.DESCRIBE}, f"{_LIST_TOPICS.note} Seeing settings needs the rights of DescribeConfigs."
    ),
    "DescribeTopicPartitions": _LIST_TOPICS,
    "CreateTopics": Requirement(
        {TOPIC: Operation.CREATE, CLUSTER: Operation.CREATE}, "The right for the topic or for the cluster suffices."
    ),
    INTERNAL_CREATION: _ALTER_CLUSTER._replace(
        note="Topics such as `__consumer_offsets` and `__audit_log` need both CREATE and cluster ALTER. Without "
        "ALTER, the whole request fails."
    ),
    "DeleteTopics": _DELETE,
    "DeleteRecords": _DELETE,
    "CreatePartitions": Requirement({TOPIC: Operation.ALTER}),
    "DescribeConfigs": Requirement(dict.fromkeys((TOPIC, GROUP, CLUSTER), Operation.DESCRIBE_CONFIGS), _BY_RESOURCE),
    "AlterConfigs": _ALTER_CONFIGS,
    "IncrementalAlterConfigs": _ALTER_CONFIGS,
    "ListConfigResources": Requirement({CLUSTER: Operation.DESCRIBE_CONFIGS}),
    "DescribeClientQuotas": Requirement({CLUSTER: Operation.DESCRIBE_CONFIGS}),
    "AlterClientQuotas": Requirement({CLUSTER: Operation.ALTER_CONFIGS}),
    "FindCoordinator": Requirement({GROUP: Operation.DESCRIBE, TRANSACTIONAL_ID: Operation.DESCRIBE}),
    "JoinGroup": _MEMBER,
    "SyncGroup": _MEMBER,
    "Heartbeat": _MEMBER,
    "WatchMember": _MEMBER,
    "LeaveGroup": _MEMBER,
    "ConsumerGroupHeartbeat": Requirement(
        {GROUP: Operation.READ, TOPIC: Operation.DESCRIBE}, "A regular expression skips denied topics."
    ),
    "OffsetCommit": _COMMIT,
    "CommitOffsets": _COMMIT,
    "OffsetFetch": _READ_OFFSETS,
    "FetchOffsets": _READ_OFFSETS,
    "OffsetDelete": _DELETE_OFFSETS,
    "DeleteOffsets": _DELETE_OFFSETS,
    "DescribeGroups": Requirement(
        {GROUP: Operation.DESCRIBE}, "Over gRPC, a KIP-848 group needs the rights of ConsumerGroupDescribe."
    ),
    "ConsumerGroupDescribe": Requirement(
        {GROUP: Operation.DESCRIBE, TOPIC: Operation.DESCRIBE}, "The topics are those that its members subscribe to."
    ),
    "ListGroups": Requirement(
        {GROUP: Operation.DESCRIBE, CLUSTER: Operation.DESCRIBE},
        "With DESCRIBE on the cluster, the list has all groups. Without it, denied groups are left out.",
    ),
    "DeleteGroups": Requirement({GROUP: Operation.DELETE}),
    "DescribeTransactions": Requirement({TRANSACTIONAL_ID: Operation.DESCRIBE}),
    "ListTransactions": Requirement({TRANSACTIONAL_ID: Operation.DESCRIBE}, "The list leaves out denied ids."),
    "DescribeAcls": _DESCRIBE_CLUSTER,
    "ExplainAccess": _DESCRIBE_CLUSTER,
    "CreateAcls": _ALTER_CLUSTER,
    "DeleteAcls": _ALTER_CLUSTER,
    "DescribeUserScramCredentials": _DESCRIBE_CLUSTER,
    "AlterUserScramCredentials": _ALTER_CLUSTER._replace(note="Only a super user may change a super user's password."),
    "DescribeLogDirs": _DESCRIBE_CLUSTER,
    "ReadStrayLog": _ALTER_CLUSTER,
    "DeleteStrayLog": _ALTER_CLUSTER,
    "ElectLeaders": _ALTER_CLUSTER,
    "AlterPartitionReassignments": _ALTER_CLUSTER,
    "ListPartitionReassignments": _DESCRIBE_CLUSTER,
    "DescribeQuorum": _DESCRIBE_CLUSTER,
    "UnregisterBroker": _ALTER_CLUSTER,
    "AddVoter": _ALTER_CLUSTER,
    "RemoveVoter": _ALTER_CLUSTER,
    "TransferLeadership": _ALTER_CLUSTER,
    "UpdateMetadataLevel": _ALTER_CLUSTER,
    "/metrics": _METRICS,
    "/metrics/cluster": _METRICS,
    "/public_metrics": _METRICS,
    "/metrics/targets": _DESCRIBE_CLUSTER,
    "/api/v1/overview": _DESCRIBE_CLUSTER._replace(note="Denied topics and groups are hidden, also in `/history`."),
    "/api/v1/brokers": _DESCRIBE_CLUSTER,
    "/api/v1/clients": _DESCRIBE_CLUSTER._replace(note="Seeing quotas needs the rights of DescribeClientQuotas."),
    "/api/v1/topics": _LIST_TOPICS._replace(
        note="Also covers a topic's page, size and history. The list leaves out denied topics."
    ),
    "/api/v1/groups": _READ_OFFSETS._replace(note="Includes lag and history. Denied groups and topics are left out."),
    "/api/v1/support": _ALTER_CLUSTER._replace(note="Log lines may name all topics, groups and users."),
    "/api/v1/lab": _ALTER_CLUSTER._replace(note="The lab's faults and loads also need `lab.enable=true`."),
    "DescribeCluster": FREE,
    "ApiVersions": FREE,
    "SaslHandshake": FREE,
    "SaslAuthenticate": FREE,
    "/livez": FREE,
    "/readyz": FREE,
}
