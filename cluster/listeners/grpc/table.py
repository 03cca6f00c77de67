"""One row for each method of ottla.v1, which `dispatcher.py` applies. A method without a row is not served.

The method's name leads to the rest: its handler in `handlers/`, and its rights in
`security/authorization/requirements.py`.
"""

import enum
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property

from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from ottla.cluster.listeners.grpc import guards
from ottla.cluster.listeners.grpc.admission import Queue
from ottla.cluster.settings.memory_shares import LARGEST_REQUEST_BYTES
from ottla.kraft.metadata.client_quotas import CONSUMER_BYTE_RATE, PRODUCER_BYTE_RATE
from ottla.v1 import admin_pb2, groups_pb2, log_pb2, messaging_pb2

SERVICES = {
    service.full_name: service
    for file in (log_pb2, admin_pb2, groups_pb2, messaging_pb2)
    for service in file.DESCRIPTOR.services_by_name.values()
}
_DESCRIPTORS: Mapping[str, MethodDescriptor] = {
    method.name: method for service in SERVICES.values() for method in service.methods
}

SMALL = 256 << 10
"""The largest request of a method without long lists: enough for a few strings of the maximum length."""
MEDIUM = 8 << 20
"""For lists of topics, partitions or ack ids, whose entries are short."""
LARGE = LARGEST_REQUEST_BYTES
"""For records, and for lists of long strings. Enough for a batch with its envelope and for several partitions."""


class Limits(enum.Enum):
    """Which lists and strings of a request are checked for their length."""

    NESTED = enum.auto()
    TOP_LEVEL = enum.auto()
    """Only the request's own lists: records are the client's data, and there are many."""
    BY_HANDLER = enum.auto()


class NoGuard(enum.Enum):
    """Why a row has no guard: the rights are checked elsewhere, or there are none to check."""

    PER_PARTITION = enum.auto()
    """`ServedPartitions` checks the rights each time that it looks up a partition."""
    PER_MESSAGE = enum.auto()
    """The handler checks each message, because a right may end while a stream is open."""
    BY_SERVICE = enum.auto()
    """The service checks the rights, or leaves out denied items, once for all listeners."""
    UNCHECKED = enum.auto()
    """The method needs no rights."""


PER_PARTITION, PER_MESSAGE, BY_SERVICE, UNCHECKED = NoGuard


@dataclass(frozen=True)
class Method:
    """A row of the table."""

    name: str
    guard: guards.GrpcGuard | NoGuard
    queue: Queue = Queue.CONTROL
    quota: str | None = None
    """The quota for the call's bytes. The quota for request time applies to all methods."""
    limits: Limits = Limits.NESTED
    http: bool = False
    """Whether the HTTP listener serves it as a unary call, too."""
    max_bytes: int = SMALL
    """The largest request, or message of a stream. It also applies after decompression."""

    @property
    def descriptor(self) -> MethodDescriptor:
        """The method's definition in its proto file."""
        return _DESCRIPTORS[self.name]

    @property
    def path(self) -> str:
        """For example, `/ottla.v1.MessagingService/Publish`."""
        return f"/{self.descriptor.containing_service.full_name}/{self.name}"

    @cached_property
    def request_type(self) -> type[Message]:
        """The class of its requests."""
        return GetMessageClass(self.descriptor.input_type)


_ROWS = (
    # MessagingService
    Method("Publish", BY_SERVICE, Queue.RECORDS, PRODUCER_BYTE_RATE, Limits.TOP_LEVEL, http=True, max_bytes=LARGE),
    Method(
        "PublishAtomic",
        guards.all_topics,
        Queue.RECORDS,
        PRODUCER_BYTE_RATE,
        Limits.TOP_LEVEL,
        http=True,
        max_bytes=LARGE,
    ),
    Method(
        "PublishConditional",
        guards.conditional,
        Queue.RECORDS,
        PRODUCER_BYTE_RATE,
        Limits.TOP_LEVEL,
        http=True,
        max_bytes=LARGE,
    ),
    Method(
        "PublishAtomicConditional",
        guards.atomic_conditional,
        Queue.RECORDS,
        PRODUCER_BYTE_RATE,
        Limits.TOP_LEVEL,
        http=True,
        max_bytes=LARGE,
    ),
    Method("Get", guards.one_topic, Queue.RECORDS, CONSUMER_BYTE_RATE, http=True),
    Method("StreamPublish", PER_MESSAGE, Queue.NONE, PRODUCER_BYTE_RATE, Limits.BY_HANDLER, max_bytes=LARGE),
    # The handler of Read applies the consumer quota, because that also counts the records which it filters out.
    Method("Read", PER_MESSAGE, Queue.NONE, limits=Limits.BY_HANDLER),
    Method("Consume", PER_MESSAGE, Queue.NONE, CONSUMER_BYTE_RATE, Limits.BY_HANDLER, max_bytes=LARGE),
    Method(
        "Pull", guards.pull_group, Queue.LONG_POLL, CONSUMER_BYTE_RATE, Limits.TOP_LEVEL, http=True, max_bytes=MEDIUM
    ),
    Method("Acknowledge", guards.pull_group, limits=Limits.TOP_LEVEL, http=True, max_bytes=LARGE),
    Method(
        "Schedule", guards.one_topic, Queue.RECORDS, PRODUCER_BYTE_RATE, Limits.TOP_LEVEL, http=True, max_bytes=LARGE
    ),
    Method("CancelScheduled", guards.cancel_scheduled, http=True),
    Method("ListScheduled", guards.one_topic, quota=CONSUMER_BYTE_RATE, http=True),
    Method("CountScheduled", guards.count_scheduled, http=True, max_bytes=MEDIUM),
    # LogService
    Method("Produce", PER_PARTITION, Queue.RECORDS, PRODUCER_BYTE_RATE, Limits.TOP_LEVEL, max_bytes=LARGE),
    Method("StreamProduce", PER_PARTITION, Queue.NONE, PRODUCER_BYTE_RATE, Limits.BY_HANDLER, max_bytes=LARGE),
    Method("Fetch", PER_PARTITION, Queue.LONG_POLL, CONSUMER_BYTE_RATE, Limits.TOP_LEVEL, max_bytes=MEDIUM),
    Method("StreamFetch", PER_PARTITION, Queue.NONE, CONSUMER_BYTE_RATE, Limits.BY_HANDLER, max_bytes=MEDIUM),
    Method("ListOffsets", PER_PARTITION, limits=Limits.TOP_LEVEL, max_bytes=MEDIUM),
    Method("InitProducerId", guards.init_producer_id, limits=Limits.TOP_LEVEL),
    Method("EndTransaction", guards.end_transaction, limits=Limits.TOP_LEVEL),
    # GroupService
    Method("FindCoordinator", guards.find_coordinator, max_bytes=LARGE),
    Method("ConsumerGroupHeartbeat", guards.consumer_group_heartbeat, max_bytes=MEDIUM),
    Method("WatchMember", PER_MESSAGE, Queue.NONE),
    Method("LeaveGroup", guards.leave_group, max_bytes=LARGE),
    Method("CommitOffsets", guards.commit_offsets, max_bytes=LARGE),
    Method("FetchOffsets", guards.fetch_offsets, max_bytes=MEDIUM),
    Method("DeleteOffsets", guards.delete_offsets, max_bytes=MEDIUM),
    Method("ListGroups", guards.list_groups, max_bytes=MEDIUM),
    Method("DescribeGroups", guards.describe_groups, max_bytes=LARGE),
    Method("DescribeQueue", guards.one_group),
    Method("DeleteGroups", guards.delete_groups, max_bytes=LARGE),
    Method("PauseGroup", guards.one_group, http=True),
    Method("ResumeGroup", guards.one_group, http=True),
    Method("LimitGroup", guards.one_group, http=True),
    Method("PlanPurge", guards.one_group, http=True),
    Method("PurgeGroup", guards.one_group, http=True, max_bytes=MEDIUM),
    # AdminService
    Method("DescribeCluster", UNCHECKED),
    Method("GetMetadata", guards.get_metadata, max_bytes=MEDIUM),
    Method("CreateTopics", guards.create_topics, max_bytes=LARGE),
    Method("DeleteTopics", guards.delete_topics, max_bytes=MEDIUM),
    Method("CreatePartitions", guards.one_topic, max_bytes=MEDIUM),
    Method("DeleteRecords", PER_PARTITION, max_bytes=MEDIUM),
    Method("DescribeConfigs", guards.describe_configs, max_bytes=LARGE),
    Method("AlterConfigs", guards.alter_configs, max_bytes=LARGE),
    Method("ListConfigResources", guards.whole_cluster),
    Method("DescribeClientQuotas", guards.whole_cluster, max_bytes=LARGE),
    Method("AlterClientQuotas", guards.whole_cluster, max_bytes=LARGE),
    Method("ElectLeaders", guards.whole_cluster, max_bytes=MEDIUM),
    Method("AlterPartitionReassignments", guards.whole_cluster, max_bytes=MEDIUM),
    Method("ListPartitionReassignments", guards.whole_cluster),
    Method("DescribeLogDirs", guards.whole_cluster, max_bytes=MEDIUM),
    Method("ReadStrayLog", guards.whole_cluster),
    Method("DeleteStrayLog", guards.whole_cluster),
    Method("Scrub", guards.whole_cluster),
    Method("AcceptLoss", guards.whole_cluster),
    Method("UnregisterBroker", guards.whole_cluster),
    Method("DescribeQuorum", guards.whole_cluster),
    Method("AddVoter", guards.whole_cluster),
    Method("RemoveVoter", guards.whole_cluster),
    Method("TransferLeadership", guards.whole_cluster),
    Method("UpdateMetadataLevel", guards.whole_cluster),
    Method("CheckSafeToStop", guards.whole_cluster),
    Method("ListTransactions", BY_SERVICE),
    Method("DescribeTransaction", guards.one_transactional_id),
    Method("AbortTransaction", guards.one_transactional_id),
    Method("FindHangingTransactions", guards.whole_cluster),
    Method("AbortHangingTransaction", guards.whole_cluster),
    Method("DescribeGroupPositions", guards.group_positions, max_bytes=MEDIUM),
    Method("DescribeBackup", guards.whole_cluster),
    Method("ListRestorePoints", guards.whole_cluster),
    Method("CreateRestorePoint", guards.whole_cluster),
    Method("VerifyRestorePoint", guards.whole_cluster),
    Method("Restore", guards.whole_cluster),
    Method("AcceptRemoteLoss", guards.whole_cluster),
    Method("DescribeAcls", guards.whole_cluster),
    Method("CreateAcls", guards.whole_cluster, max_bytes=LARGE),
    Method("DeleteAcls", guards.whole_cluster, max_bytes=LARGE),
    Method("ExplainAccess", guards.whole_cluster),
    Method("DescribeUserScramCredentials", guards.whole_cluster, max_bytes=LARGE),
    Method("AlterUserScramCredentials", guards.whole_cluster, max_bytes=LARGE),
)
METHODS: Mapping[str, Method] = {method.name: method for method in _ROWS}
