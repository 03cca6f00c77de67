"""Records of classic groups in `__consumer_offsets`: one for each group, with the whole generation. Kafka's schema."""

from typing import ClassVar

from ottla.wire.schema import Field, KafkaMessage


class GroupMetadataKey(KafkaMessage):
    """The key of a classic group."""

    group: str = ""

    KIND: ClassVar[int] = 2
    FIELDS: ClassVar[tuple[Field, ...]] = (Field("group", "string", 0, 2),)


class MemberMetadata(KafkaMessage):
    """A member of the generation. Timeouts are in milliseconds."""

    member_id: str = ""
    group_instance_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    rebalance_timeout: int = -1
    session_timeout: int = 0
    subscription: bytes = b""
    assignment: bytes = b""

    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("member_id", "string", 0, 4),
        Field("group_instance_id", "string", 3, 4, nullable_since=3),
        Field("client_id", "string", 0, 4),
        Field("client_host", "string", 0, 4),
        Field("rebalance_timeout", "int32", 1, 4),
        Field("session_timeout", "int32", 0, 4),
        Field("subscription", "bytes", 0, 4),
        Field("assignment", "bytes", 0, 4),
    )


class GroupMetadataValue(KafkaMessage):
    """A generation of a classic group."""

    protocol_type: str = ""
    generation: int = 0
    protocol: str | None = None
    leader: str | None = None
    current_state_timestamp: int = -1
    members: tuple[MemberMetadata, ...] = ()

    VERSION: ClassVar[int] = 3
    FLEXIBLE: ClassVar[int] = 4
    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("protocol_type", "string", 0, 4),
        Field("generation", "int32", 0, 4),
        Field("protocol", "string", 0, 4, nullable_since=0),
        Field("leader", "string", 0, 4, nullable_since=0),
        Field("current_state_timestamp", "int64", 2, 4),
        Field("members", "struct", 0, 4, array=True, item=MemberMetadata),
    )
