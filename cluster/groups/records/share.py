"""Records of share groups in `__consumer_offsets`, with Kafka's schema (KIP-932).

Kafka's records of the target assignment (types 12 and 13) are not written, because it follows from the other records.
"""

from typing import ClassVar
from uuid import UUID

from ottla.cluster.groups.records.consumer import TopicPartitions
from ottla.cluster.security.caller import ANONYMOUS
from ottla.wire.schema import Field, KafkaMessage


class _Value(KafkaMessage):
    VERSION: ClassVar[int] = 0
    FLEXIBLE: ClassVar[int] = 0


class ShareGroupMemberMetadataKey(KafkaMessage):
    """The key of a member's subscription."""

    group: str = ""
    member_id: str = ""

    KIND: ClassVar[int] = 10
    FIELDS: ClassVar[tuple[Field, ...]] = (Field("group", "string", 10, 10), Field("member_id", "string", 10, 10))


class ShareGroupMemberMetadataValue(_Value):
    """A member and its subscription."""

    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    subscribed_topic_names: tuple[str, ...] = ()

    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("rack_id", "string", 0, 0, nullable_since=0),
        Field("client_id", "string", 0, 0),
        Field("client_host", "string", 0, 0),
        Field("subscribed_topic_names", "string", 0, 0, array=True),
    )


class ShareGroupMetadataKey(KafkaMessage):
    """The key of a group."""

    group: str = ""

    KIND: ClassVar[int] = 11
    FIELDS: ClassVar[tuple[Field, ...]] = (Field("group", "string", 11, 11),)


class ShareGroupMetadataValue(_Value):
    """The group epoch."""

    epoch: int = 0
    metadata_hash: int = 0
    """Unused: the group's record of its partitions shows which topics have changed."""
    owner: str = ANONYMOUS
    """Kafka has neither this tag nor the next, and its tools skip them."""
    has_forgotten_topics: bool = False

    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("epoch", "int32", 0, 0),
        Field("metadata_hash", "int64", 0, 0),
        Field("owner", "string", 0, 0, tag=100),
        Field("has_forgotten_topics", "bool", 0, 0, tag=101),
    )


class ShareGroupCurrentMemberAssignmentKey(KafkaMessage):
    """The key of a member's assignment."""

    group: str = ""
    member_id: str = ""

    KIND: ClassVar[int] = 14
    FIELDS: ClassVar[tuple[Field, ...]] = (Field("group", "string", 14, 14), Field("member_id", "string", 14, 14))


class ShareGroupCurrentMemberAssignmentValue(_Value):
    """A member's epoch, and the partitions that it was last told to fetch."""

    member_epoch: int = 0
    previous_member_epoch: int = 0
    state: int = 0
    """Always stable: members of a share group revoke nothing."""
    assigned_partitions: tuple[TopicPartitions, ...] = ()

    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("member_epoch", "int32", 0, 0),
        Field("previous_member_epoch", "int32", 0, 0),
        Field("state", "int8", 0, 0),
        Field("assigned_partitions", "struct", 0, 0, array=True, item=TopicPartitions),
    )


class ShareGroupStatePartitionMetadataKey(KafkaMessage):
    """The key of a group's share-partitions."""

    group: str = ""

    KIND: ClassVar[int] = 15
    FIELDS: ClassVar[tuple[Field, ...]] = (Field("group", "string", 15, 15),)


class TopicPartitionsInfo(KafkaMessage):
    """Partitions of one topic, with its name."""

    topic_id: UUID = UUID(int=0)
    topic_name: str = ""
    partitions: tuple[int, ...] = ()

    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("topic_id", "uuid", 0, 0),
        Field("topic_name", "string", 0, 0),
        Field("partitions", "int32", 0, 0, array=True),
    )


class ShareGroupStatePartitionMetadataValue(_Value):
    """The partitions for which a group has a state in `__share_group_state`, or may have one."""

    initializing_topics: tuple[TopicPartitionsInfo, ...] = ()
    initialized_topics: tuple[TopicPartitionsInfo, ...] = ()
    deleting_topics: tuple[int, ...] = ()
    """Always empty: a partition is in both other lists while its state is deleted."""

    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("initializing_topics", "struct", 0, 0, array=True, item=TopicPartitionsInfo),
        Field("initialized_topics", "struct", 0, 0, array=True, item=TopicPartitionsInfo),
        Field("deleting_topics", "int8", 0, 0, array=True),
    )


ShareKey = (
    ShareGroupMemberMetadataKey
    | ShareGroupMetadataKey
    | ShareGroupCurrentMemberAssignmentKey
    | ShareGroupStatePartitionMetadataKey
)
ShareValue = (
    ShareGroupMemberMetadataValue
    | ShareGroupMetadataValue
    | ShareGroupCurrentMemberAssignmentValue
    | ShareGroupStatePartitionMetadataValue
)
SHARE_KINDS: tuple[tuple[type[ShareKey], type[ShareValue]], ...] = (
    (ShareGroupMemberMetadataKey, ShareGroupMemberMetadataValue),
    (ShareGroupMetadataKey, ShareGroupMetadataValue),
    (ShareGroupCurrentMemberAssignmentKey, ShareGroupCurrentMemberAssignmentValue),
    (ShareGroupStatePartitionMetadataKey, ShareGroupStatePartitionMetadataValue),
)
