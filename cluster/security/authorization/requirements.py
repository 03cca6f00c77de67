"""The rights that each request needs, by its name in Kafka's protocol and in ottla.v1, or by the path of its page.

This table is the only place that names the operation for a request: checks ask the authorizer with the name of a row.
The listeners refuse to serve a request without a row, and docs/reference/required-rights.md is generated from it.
"""

from collections.abc import Mapping
from typing import NamedTuple

from ottla.kraft.metadata.acls import Operation, ResourceKind

TOPIC, GROUP, CLUSTER = ResourceKind.TOPIC, ResourceKind.GROUP, ResourceKind.CLUSTER
TRANSACTIONAL_ID = ResourceKind.TRANSACTIONAL_ID


class Requirement(NamedTuple):
    """The rights that one request needs."""

    rights: Mapping[ResourceKind, Operation]
    """An operation for each resource of these types that the request concerns. Without any, it is free."""
    note: str = ""
    """Details for the documentation."""


INTERNAL_CHANGE = "ChangeInternalTopic"
"""The row for a request that creates, extends or deletes an internal topic."""
STORE_CHANGE = "ChangeObjectStore"
"""The row for a request that changes a setting of backups."""
FREE = Requirement({})
_WRITE = Requirement({TOPIC: Operation.WRITE})
_PRODUCE = Requirement(
    {TOPIC: Operation.WRITE, TRANSACTIONAL_ID: Operation.WRITE},
    "Only a request in a transaction has a transactional id.",
)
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
_CONTROL_GROUP = Requirement({GROUP: Operation.ALTER_CONFIGS})
_PURGE = Requirement({GROUP: Operation.DELETE}, "A purge changes no topic, so it needs no right on one.")
_BY_RESOURCE = (
    "For the settings of a topic or group, the client needs the right on that topic or group. For all other settings, "
    "it needs the right on the cluster."
)
_ALTER_CONFIGS = Requirement(
    dict.fromkeys((TOPIC, GROUP, CLUSTER), Operation.ALTER_CONFIGS),
    f"{_BY_RESOURCE} For an internal topic, it needs both.",
)
_DESCRIBE_TRANSACTION = Requirement(
    {TRANSACTIONAL_ID: Operation.DESCRIBE, TOPIC: Operation.DESCRIBE}, "The response leaves out denied topics."
)
_DESCRIBE_CLUSTER = Requirement({CLUSTER: Operation.DESCRIBE})
_ALTER_CLUSTER = Requirement({CLUSTER: Operation.ALTER})
_METRICS = _DESCRIBE_CLUSTER._replace(note="The metrics reveal the names of all topics and groups.")

REQUIRED: Mapping[str, Requirement] = {
    "Produce": _PRODUCE,
    "StreamProduce": _PRODUCE,
    "Publish": _WRITE,
    "PublishAtomic": _WRITE,
    "PublishConditional": _WRITE._replace(note="The client also needs READ on the topic."),
    "PublishAtomicConditional": _WRITE._replace(note="The client also needs READ on the topic of the condition."),
    "StreamPublish": _WRITE,
    "Schedule": _WRITE._replace(note="The right is checked again whenever the record is due."),
    "CancelScheduled": _WRITE._replace(note="With `all`, the client needs the right of DeleteRecords instead."),
    "ListScheduled": _READ,
    "CountScheduled": _LIST_TOPICS,
    "InitProducerId": Requirement(
        {CLUSTER: Operation.IDEMPOTENT_WRITE, TOPIC: Operation.WRITE, TRANSACTIONAL_ID: Operation.WRITE},
        "Without a transactional id, the client needs either IDEMPOTENT_WRITE on the cluster or WRITE on at least one "
        "topic (KIP-679). With a transactional id, it needs WRITE on that id.",
    ),
    "Fetch": _READ,
    "StreamFetch": _READ,
    "DescribeProducers": _READ,
    "Read": _READ,
    "Get": _READ,
    "Consume": _RECEIVE,
    "Pull": _RECEIVE,
    "Acknowledge": _RECEIVE,
    "ListOffsets": _DESCRIBE,
    "OffsetForLeaderEpoch": _DESCRIBE,
    "Metadata": Requirement(
        {TOPIC: Operation.DESCRIBE}, f"{_LIST_TOPICS.note} Automatic creation needs the rights of CreateTopics."
    ),
    "GetMetadata": Requirement(
        {TOPIC: Operation.DESCRIBE},
        f"{_LIST_TOPICS.note} To see a topic's settings, the client also needs DESCRIBE_CONFIGS.",
    ),
    "DescribeTopicPartitions": _LIST_TOPICS,
    "CreateTopics": Requirement(
        {TOPIC: Operation.CREATE, CLUSTER: Operation.CREATE}, "The client needs only one of these two rights."
    ),
    STORE_CHANGE: _ALTER_CLUSTER._replace(
        note="To change `remote.storage.url`, `backup.*` or `restore.*`, a client needs cluster ALTER in addition to "
        "ALTER_CONFIGS, because it could get all records and credentials, or delete the backup. Without "
        "cluster ALTER, the URL is described as `[hidden]`."
    ),
    INTERNAL_CHANGE: _ALTER_CLUSTER._replace(
        note="To create, extend or delete an internal topic, such as `__audit_log`, a client needs cluster ALTER in "
        "addition to the right on the topic. Otherwise the whole request fails."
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
    "FindCoordinator": Requirement(
        {GROUP: Operation.DESCRIBE, TRANSACTIONAL_ID: Operation.DESCRIBE},
        "To find a group's coordinator, the client needs DESCRIBE on that group. To find a transaction coordinator, it "
        "needs DESCRIBE on the transactional id.",
    ),
    "JoinGroup": _MEMBER,
    "SyncGroup": _MEMBER,
    "Heartbeat": _MEMBER,
    "WatchMember": _MEMBER,
    "LeaveGroup": _MEMBER,
    "ConsumerGroupHeartbeat": Requirement(
        {GROUP: Operation.READ, TOPIC: Operation.DESCRIBE},
        "A subscription by regular expression leaves out denied topics.",
    ),
    "OffsetCommit": _COMMIT,
    "CommitOffsets": _COMMIT._replace(note="In a transaction, the client needs the rights of TxnOffsetCommit."),
    "OffsetFetch": _READ_OFFSETS,
    "FetchOffsets": _READ_OFFSETS,
    "OffsetDelete": _DELETE_OFFSETS,
    "DeleteOffsets": _DELETE_OFFSETS,
    "DescribeGroups": Requirement(
        {GROUP: Operation.DESCRIBE},
        "To describe a KIP-848 group or a share group, the client needs the rights of ConsumerGroupDescribe.",
    ),
    "ConsumerGroupDescribe": Requirement(
        {GROUP: Operation.DESCRIBE, TOPIC: Operation.DESCRIBE},
        "The client needs DESCRIBE on each topic that the group's members subscribe to.",
    ),
    "ListGroups": Requirement(
        {GROUP: Operation.DESCRIBE, CLUSTER: Operation.DESCRIBE},
        "With DESCRIBE on the cluster, the list has all groups. Without it, denied groups are left out.",
    ),
    "DeleteGroups": Requirement({GROUP: Operation.DELETE}),
    "PauseGroup": _CONTROL_GROUP,
    "ResumeGroup": _CONTROL_GROUP,
    "LimitGroup": _CONTROL_GROUP,
    "PlanPurge": Requirement(
        {GROUP: Operation.DELETE, TOPIC: Operation.DESCRIBE}, "A plan shows the ends of its topics."
    ),
    "PurgeGroup": _PURGE,
    "ShareGroupHeartbeat": Requirement({GROUP: Operation.READ, TOPIC: Operation.DESCRIBE}),
    "ShareFetch": _COMMIT,
    "ShareAcknowledge": _COMMIT,
    "ShareGroupDescribe": Requirement(
        {GROUP: Operation.DESCRIBE, TOPIC: Operation.DESCRIBE},
        "The client needs DESCRIBE on each topic that the group's members subscribe to.",
    ),
    "DescribeShareGroupOffsets": _READ_OFFSETS,
    "AlterShareGroupOffsets": _COMMIT,
    "DeleteShareGroupOffsets": _DELETE_OFFSETS,
    "AddPartitionsToTxn": Requirement({TRANSACTIONAL_ID: Operation.WRITE, TOPIC: Operation.WRITE}),
    "AddOffsetsToTxn": Requirement({TRANSACTIONAL_ID: Operation.WRITE, GROUP: Operation.READ}),
    "TxnOffsetCommit": Requirement({TRANSACTIONAL_ID: Operation.WRITE, **_COMMIT.rights}),
    "EndTxn": Requirement({TRANSACTIONAL_ID: Operation.WRITE}),
    "EndTransaction": Requirement({TRANSACTIONAL_ID: Operation.WRITE}),
    "WriteTxnMarkers": _ALTER_CLUSTER,
    "DescribeTransactions": _DESCRIBE_TRANSACTION,
    "DescribeTransaction": _DESCRIBE_TRANSACTION,
    "ListTransactions": Requirement({TRANSACTIONAL_ID: Operation.DESCRIBE}, "The list leaves out denied ids."),
    "AbortTransaction": Requirement({TRANSACTIONAL_ID: Operation.WRITE}),
    "FindHangingTransactions": _DESCRIBE_CLUSTER,
    "AbortHangingTransaction": _ALTER_CLUSTER,
    "DescribeGroupPositions": _READ_OFFSETS._replace(
        note="To see a transactional id, the client needs DESCRIBE on it. For the producer id, READ on the topic is "
        "enough, too."
    ),
    "DescribeQueue": _READ_OFFSETS._replace(
        note="Denied topics are left out. To see the keys of jobs, the client needs READ on their topic."
    ),
    "DescribeAcls": _DESCRIBE_CLUSTER,
    "ExplainAccess": _DESCRIBE_CLUSTER,
    "CreateAcls": _ALTER_CLUSTER,
    "DeleteAcls": _ALTER_CLUSTER,
    "DescribeUserScramCredentials": _DESCRIBE_CLUSTER,
    "AlterUserScramCredentials": _ALTER_CLUSTER._replace(note="Only a super user may change a super user's password."),
    "DescribeLogDirs": _DESCRIBE_CLUSTER,
    "ReadStrayLog": _ALTER_CLUSTER,
    "DeleteStrayLog": _ALTER_CLUSTER,
    "Scrub": _ALTER_CLUSTER,
    "AcceptLoss": _ALTER_CLUSTER,
    "DescribeBackup": _DESCRIBE_CLUSTER._replace(note="To see URLs and problems, the client needs cluster ALTER."),
    "ListRestorePoints": _ALTER_CLUSTER,
    "CreateRestorePoint": _ALTER_CLUSTER,
    "VerifyRestorePoint": _ALTER_CLUSTER,
    "Restore": _ALTER_CLUSTER,
    "AcceptRemoteLoss": _ALTER_CLUSTER,
    "ElectLeaders": _ALTER_CLUSTER,
    "AlterPartitionReassignments": _ALTER_CLUSTER,
    "ListPartitionReassignments": _DESCRIBE_CLUSTER,
    "DescribeQuorum": _DESCRIBE_CLUSTER,
    "CheckSafeToStop": _DESCRIBE_CLUSTER,
    "UnregisterBroker": _ALTER_CLUSTER,
    "AddVoter": _ALTER_CLUSTER,
    "RemoveVoter": _ALTER_CLUSTER,
    "TransferLeadership": _ALTER_CLUSTER,
    "UpdateMetadataLevel": _ALTER_CLUSTER,
    "/metrics": _METRICS,
    "/metrics/cluster": _METRICS,
    "/public_metrics": _METRICS,
    "/metrics/targets": _DESCRIBE_CLUSTER,
    "/api/v1/overview": _DESCRIBE_CLUSTER._replace(
        note="The overview and its history leave out denied topics and groups."
    ),
    "/api/v1/brokers": _DESCRIBE_CLUSTER,
    "/api/v1/clients": _DESCRIBE_CLUSTER._replace(
        note="To see quotas, the client also needs the rights of DescribeClientQuotas."
    ),
    "/api/v1/topics": _LIST_TOPICS._replace(
        note="The same right covers a topic's details, size and history. The list leaves out denied topics."
    ),
    "/api/v1/groups": _READ_OFFSETS._replace(
        note="The same rights cover a group's lag and history. Denied groups and topics are left out."
    ),
    "/api/v1/support": _ALTER_CLUSTER._replace(
        note="The response includes log lines, which can reveal the name of any topic, group or user."
    ),
    "/api/v1/lab": _ALTER_CLUSTER._replace(note="Injecting faults or load also needs `lab.enable=true`."),
    "DescribeCluster": FREE,
    "ApiVersions": FREE,
    "SaslHandshake": FREE,
    "SaslAuthenticate": FREE,
    "/livez": FREE,
    "/readyz": FREE,
    "/startupz": FREE,
}
