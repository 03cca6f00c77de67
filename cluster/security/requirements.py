"""The rights that each request needs, by its name in Kafka's protocol and in ottla.v1, as in Kafka's table of ACLs.

A request about several resources needs the right for each. Handlers already check the rights for single partitions and
groups, the quorum and cluster changes. Lists are not filtered yet, and committing offsets only needs the group's right.
"""

from collections.abc import Mapping

from ottla.cluster.security.authorizer import Operation, ResourceKind

Right = tuple[ResourceKind, Operation]

_READ = (ResourceKind.TOPIC, Operation.READ)
_WRITE = (ResourceKind.TOPIC, Operation.WRITE)
_SEE = (ResourceKind.TOPIC, Operation.DESCRIBE)
_MEMBER = (ResourceKind.GROUP, Operation.READ)
_SEE_GROUP = (ResourceKind.GROUP, Operation.DESCRIBE)
_DELETE_GROUP = (ResourceKind.GROUP, Operation.DELETE)
_SEE_CLUSTER = (ResourceKind.CLUSTER, Operation.DESCRIBE)
_ALTER_CLUSTER = (ResourceKind.CLUSTER, Operation.ALTER)

REQUIRED: Mapping[str, tuple[Right, ...]] = {
    "Produce": (_WRITE,),
    "StreamProduce": (_WRITE,),
    "Publish": (_WRITE,),
    "StreamPublish": (_WRITE,),
    "Consume": (_MEMBER, _READ),
    "Pull": (_MEMBER, _READ),
    "Acknowledge": (_MEMBER,),
    "InitProducerId": ((ResourceKind.CLUSTER, Operation.IDEMPOTENT_WRITE),),
    "Fetch": (_READ,),
    "StreamFetch": (_READ,),
    "ListOffsets": (_SEE,),
    "OffsetForLeaderEpoch": (_SEE,),
    "DescribeProducers": (_READ,),
    "Metadata": (_SEE,),
    "GetMetadata": (_SEE,),
    "DescribeTopicPartitions": (_SEE,),
    "CreateTopics": ((ResourceKind.TOPIC, Operation.CREATE),),
    "DeleteTopics": ((ResourceKind.TOPIC, Operation.DELETE),),
    "DeleteRecords": ((ResourceKind.TOPIC, Operation.DELETE),),
    "CreatePartitions": ((ResourceKind.TOPIC, Operation.ALTER),),
    "DescribeConfigs": tuple((kind, Operation.DESCRIBE_CONFIGS) for kind in ResourceKind),
    "AlterConfigs": tuple((kind, Operation.ALTER_CONFIGS) for kind in ResourceKind),
    "IncrementalAlterConfigs": tuple((kind, Operation.ALTER_CONFIGS) for kind in ResourceKind),
    "ListConfigResources": ((ResourceKind.CLUSTER, Operation.DESCRIBE_CONFIGS),),
    "DescribeClientQuotas": ((ResourceKind.CLUSTER, Operation.DESCRIBE_CONFIGS),),
    "AlterClientQuotas": ((ResourceKind.CLUSTER, Operation.ALTER_CONFIGS),),
    "FindCoordinator": (_SEE_GROUP,),
    "JoinGroup": (_MEMBER,),
    "SyncGroup": (_MEMBER,),
    "Heartbeat": (_MEMBER,),
    "WatchMember": (_MEMBER,),
    "LeaveGroup": (_MEMBER,),
    "ConsumerGroupHeartbeat": (_MEMBER, _SEE),
    "OffsetCommit": (_MEMBER, _READ),
    "CommitOffsets": (_MEMBER, _READ),
    "OffsetFetch": (_SEE_GROUP, _SEE),
    "FetchOffsets": (_SEE_GROUP, _SEE),
    "OffsetDelete": (_DELETE_GROUP, _READ),
    "DeleteOffsets": (_DELETE_GROUP, _READ),
    "DescribeGroups": (_SEE_GROUP,),
    "ConsumerGroupDescribe": (_SEE_GROUP, _SEE),
    "ListGroups": (_SEE_CLUSTER,),
    "DeleteGroups": (_DELETE_GROUP,),
    "DescribeCluster": (),
    "ApiVersions": (),
    "SaslHandshake": (),
    "SaslAuthenticate": (),
    "DescribeAcls": (_SEE_CLUSTER,),
    "CreateAcls": (_ALTER_CLUSTER,),
    "DeleteAcls": (_ALTER_CLUSTER,),
    "DescribeUserScramCredentials": (_SEE_CLUSTER,),
    "DescribeTransactions": (),
    "ListTransactions": (),
    "DescribeLogDirs": (_SEE_CLUSTER,),
    "ReadStrayLog": (_ALTER_CLUSTER,),
    "DeleteStrayLog": (_ALTER_CLUSTER,),
    "ElectLeaders": (_ALTER_CLUSTER,),
    "AlterPartitionReassignments": (_ALTER_CLUSTER,),
    "ListPartitionReassignments": (_SEE_CLUSTER,),
    "DescribeQuorum": (_SEE_CLUSTER,),
    "UnregisterBroker": (_ALTER_CLUSTER,),
    "AddVoter": (_ALTER_CLUSTER,),
    "RemoveVoter": (_ALTER_CLUSTER,),
    "TransferLeadership": (_ALTER_CLUSTER,),
    "UpdateMetadataLevel": (_ALTER_CLUSTER,),
}
