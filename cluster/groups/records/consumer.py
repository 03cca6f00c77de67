"""Records of KIP-848 groups in `__consumer_offsets`, with Kafka's schema.

A group consists of many records, so that a change writes only what changed: the group epoch, the epoch of the target
assignment, the regular expressions, and for each member the subscription, the target and the current assignment.
"""

from typing import ClassVar
from uuid import UUID

from ottla.wire.schema import Field, KafkaMessage

OWN_TIMES_TAG = 10_000
"""Far from the numbers that Kafka's next releases will use."""


class TopicPartitions(KafkaMessage):
    """Partitions of one topic."""

    topic_id: UUID | None = None
    partitions: tuple[int, ...] = ()

    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("topic_id", "uuid", 0, 0, nullable_since=0),
        Field("partitions", "int32", 0, 0, array=True),
    )


class _GroupKey(KafkaMessage):
    group: str = ""


class _MemberKey(KafkaMessage):
    group: str = ""
    member_id: str = ""


class ConsumerGroupMetadataKey(_GroupKey):
    """The key of a group."""

    KIND: ClassVar[int] = 3
    FIELDS: ClassVar[tuple[Field, ...]] = (Field("group", "string", 3, 3),)


class ConsumerGroupMetadataValue(KafkaMessage):
    """The group epoch."""

    epoch: int = 0
    metadata_hash: int = 0
    """The hash of the subscribed topics, so that a change is noticed even after a failover."""

    VERSION: ClassVar[int] = 0
    FLEXIBLE: ClassVar[int] = 0
    FIELDS: ClassVar[tuple[Field, ...]] = (Field("epoch", "int32", 0, 0), Field("metadata_hash", "int64", 0, 0, tag=0))


class ConsumerGroupMemberMetadataKey(_MemberKey):
    """The key of a member's subscription."""

    KIND: ClassVar[int] = 5
    FIELDS: ClassVar[tuple[Field, ...]] = (Field("group", "string", 5, 5), Field("member_id", "string", 5, 5))


class ClassicProtocol(KafkaMessage):
    """One of the assignors that a member with the classic protocol supports."""

    name: str = ""
    metadata: bytes = b""

    FIELDS: ClassVar[tuple[Field, ...]] = (Field("name", "string", 0, 0), Field("metadata", "bytes", 0, 0))


class ClassicMemberMetadata(KafkaMessage):
    """Additional fields of a member with the classic protocol."""

    session_timeout_ms: int = 0
    supported_protocols: tuple[ClassicProtocol, ...] = ()

    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("session_timeout_ms", "int32", 0, 0),
        Field("supported_protocols", "struct", 0, 0, array=True, item=ClassicProtocol),
    )


class MemberTimeouts(KafkaMessage):
    """The times of a member that does not use those of its group."""

    session_timeout_ms: int = 0
    heartbeat_interval_ms: int = 0

    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("session_timeout_ms", "int32", 0, 0),
        Field("heartbeat_interval_ms", "int32", 0, 0),
    )


class ConsumerGroupMemberMetadataValue(KafkaMessage):
    """A member and its subscription. rebalance_timeout_ms: -1 if it was never sent.

    classic_member_metadata: of a member with the classic protocol. own_times: Kafka does not have this field, and skips
    it. The next coordinator needs it to notice in time that a member is gone.
    """

    instance_id: str | None = None
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    subscribed_topic_names: tuple[str, ...] = ()
    subscribed_topic_regex: str | None = None
    rebalance_timeout_ms: int = -1
    server_assignor: str | None = None
    classic_member_metadata: ClassicMemberMetadata | None = None
    own_times: MemberTimeouts | None = None

    VERSION: ClassVar[int] = 0
    FLEXIBLE: ClassVar[int] = 0
    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("instance_id", "string", 0, 0, nullable_since=0),
        Field("rack_id", "string", 0, 0, nullable_since=0),
        Field("client_id", "string", 0, 0),
        Field("client_host", "string", 0, 0),
        Field("subscribed_topic_names", "string", 0, 0, array=True),
        Field("subscribed_topic_regex", "string", 0, 0, nullable_since=0),
        Field("rebalance_timeout_ms", "int32", 0, 0),
        Field("server_assignor", "string", 0, 0, nullable_since=0),
        Field("classic_member_metadata", "struct", 0, 0, nullable_since=0, tag=0, item=ClassicMemberMetadata),
        Field("own_times", "struct", 0, 0, nullable_since=0, tag=OWN_TIMES_TAG, item=MemberTimeouts),
    )


class ConsumerGroupTargetAssignmentMetadataKey(_GroupKey):
    """The key of a group's target assignment."""

    KIND: ClassVar[int] = 6
    FIELDS: ClassVar[tuple[Field, ...]] = (Field("group", "string", 6, 6),)


class ConsumerGroupTargetAssignmentMetadataValue(KafkaMessage):
    """The group epoch that the target assignment was computed for."""

    assignment_epoch: int = 0

    VERSION: ClassVar[int] = 0
    FLEXIBLE: ClassVar[int] = 0
    FIELDS: ClassVar[tuple[Field, ...]] = (Field("assignment_epoch", "int32", 0, 0),)


class ConsumerGroupTargetAssignmentMemberKey(_MemberKey):
    """The key of a member's target assignment."""

    KIND: ClassVar[int] = 7
    FIELDS: ClassVar[tuple[Field, ...]] = (Field("group", "string", 7, 7), Field("member_id", "string", 7, 7))


class ConsumerGroupTargetAssignmentMemberValue(KafkaMessage):
    """A member's target assignment."""

    topic_partitions: tuple[TopicPartitions, ...] = ()

    VERSION: ClassVar[int] = 0
    FLEXIBLE: ClassVar[int] = 0
    FIELDS: ClassVar[tuple[Field, ...]] = (Field("topic_partitions", "struct", 0, 0, array=True, item=TopicPartitions),)


class ConsumerGroupCurrentMemberAssignmentKey(_MemberKey):
    """The key of a member's current assignment."""

    KIND: ClassVar[int] = 8
    FIELDS: ClassVar[tuple[Field, ...]] = (Field("group", "string", 8, 8), Field("member_id", "string", 8, 8))


class ConsumerGroupCurrentMemberAssignmentValue(KafkaMessage):
    """A member's current assignment.

    state: a MemberState. The member owns partitions that are pending revocation until it reports their release.
    """

    member_epoch: int = 0
    previous_member_epoch: int = 0
    state: int = 0
    assigned_partitions: tuple[TopicPartitions, ...] = ()
    partitions_pending_revocation: tuple[TopicPartitions, ...] = ()

    VERSION: ClassVar[int] = 0
    FLEXIBLE: ClassVar[int] = 0
    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("member_epoch", "int32", 0, 0),
        Field("previous_member_epoch", "int32", 0, 0),
        Field("state", "int8", 0, 0),
        Field("assigned_partitions", "struct", 0, 0, array=True, item=TopicPartitions),
        Field("partitions_pending_revocation", "struct", 0, 0, array=True, item=TopicPartitions),
    )


class ConsumerGroupRegularExpressionKey(KafkaMessage):
    """The key of a regular expression that a member has subscribed to."""

    group: str = ""
    regular_expression: str = ""

    KIND: ClassVar[int] = 16
    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("group", "string", 16, 16),
        Field("regular_expression", "string", 16, 16),
    )


class ConsumerGroupRegularExpressionValue(KafkaMessage):
    """The matched topics. version: the metadata log's offset. timestamp: milliseconds since the Unix epoch."""

    topics: tuple[str, ...] = ()
    version: int = 0
    timestamp: int = 0

    VERSION: ClassVar[int] = 0
    FLEXIBLE: ClassVar[int] = 0
    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("topics", "string", 0, 0, array=True),
        Field("version", "int64", 0, 0),
        Field("timestamp", "int64", 0, 0),
    )


ConsumerKey = (
    ConsumerGroupMetadataKey
    | ConsumerGroupMemberMetadataKey
    | ConsumerGroupTargetAssignmentMetadataKey
    | ConsumerGroupTargetAssignmentMemberKey
    | ConsumerGroupCurrentMemberAssignmentKey
    | ConsumerGroupRegularExpressionKey
)
ConsumerValue = (
    ConsumerGroupMetadataValue
    | ConsumerGroupMemberMetadataValue
    | ConsumerGroupTargetAssignmentMetadataValue
    | ConsumerGroupTargetAssignmentMemberValue
    | ConsumerGroupCurrentMemberAssignmentValue
    | ConsumerGroupRegularExpressionValue
)
CONSUMER_KINDS: tuple[tuple[type[ConsumerKey], type[ConsumerValue]], ...] = (
    (ConsumerGroupMetadataKey, ConsumerGroupMetadataValue),
    (ConsumerGroupMemberMetadataKey, ConsumerGroupMemberMetadataValue),
    (ConsumerGroupTargetAssignmentMetadataKey, ConsumerGroupTargetAssignmentMetadataValue),
    (ConsumerGroupTargetAssignmentMemberKey, ConsumerGroupTargetAssignmentMemberValue),
    (ConsumerGroupCurrentMemberAssignmentKey, ConsumerGroupCurrentMemberAssignmentValue),
    (ConsumerGroupRegularExpressionKey, ConsumerGroupRegularExpressionValue),
)
"""The key types with their value types."""
