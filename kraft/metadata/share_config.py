"""The settings of share groups (KIP-932, KIP-1240): the brokers' defaults and limits, and those of a single group."""

import re
from typing import Annotated, Literal, NamedTuple

from msgspec import Meta, Struct

from ottla.kraft.metadata.config_engine import INT32_MAX, definitions, dotted
from ottla.kraft.metadata.transaction_config import TransactionConfig

_POSITIVE = Meta(ge=1, le=INT32_MAX)
_REPLICAS = Meta(ge=1, le=32767)
_LOCK_MS = Meta(ge=1_000, le=3_600_000)
_DELIVERIES = Meta(ge=2, le=25)
_LOCKS = Meta(ge=100, le=10_000)

_HEARTBEAT = Meta(description="How often the members of a share group send a heartbeat.")
_SESSION = Meta(description="A member of a share group that is silent for this long is removed.")
_LOCK_DURATION = Meta(
    description="How long a member of a share group has to acknowledge a record, before it is delivered again."
)
_DELIVERY_LIMIT = Meta(description="A share group gives up a record after this many deliveries.")
_RECORD_LOCKS = Meta(
    description="How many offsets of a partition a share group may have in flight, counted from the oldest record "
    "that is not complete."
)
_MINIMUM = Meta(description="The lowest value of the setting without `min.`, also for a single group.")
_MAXIMUM = Meta(description="The highest value of the setting without `max.`, also for a single group.")

BY_DURATION = "by_duration:"
_ISO_DURATION = r"P(?=\d|T\d)(?:(\d{1,5})D)?(?:T(?=\d)(?:(\d{1,6})H)?(?:(\d{1,8})M)?(?:(\d{1,10}(?:\.\d{1,9})?)S)?)?"
_UNITS_MS = (86_400_000, 3_600_000, 60_000, 1_000)


class ShareBrokerConfig(TransactionConfig, frozen=True, kw_only=True, rename=dotted):
    """Settings that apply to the whole cluster."""

    group_share_heartbeat_interval_ms: Annotated[int, _POSITIVE, _HEARTBEAT] = 5_000
    group_share_min_heartbeat_interval_ms: Annotated[int, _POSITIVE, _MINIMUM] = 5_000
    group_share_max_heartbeat_interval_ms: Annotated[int, _POSITIVE, _MAXIMUM] = 15_000
    group_share_session_timeout_ms: Annotated[int, _POSITIVE, _SESSION] = 45_000
    group_share_min_session_timeout_ms: Annotated[int, _POSITIVE, _MINIMUM] = 45_000
    group_share_max_session_timeout_ms: Annotated[int, _POSITIVE, _MAXIMUM] = 60_000
    group_share_record_lock_duration_ms: Annotated[int, _LOCK_MS, _LOCK_DURATION] = 30_000
    group_share_min_record_lock_duration_ms: Annotated[int, _LOCK_MS, _MINIMUM] = 15_000
    group_share_max_record_lock_duration_ms: Annotated[int, _LOCK_MS, _MAXIMUM] = 60_000
    group_share_delivery_count_limit: Annotated[int, _DELIVERIES, _DELIVERY_LIMIT] = 5
    group_share_min_delivery_count_limit: Annotated[int, _DELIVERIES, _MINIMUM] = 2
    group_share_max_delivery_count_limit: Annotated[int, _DELIVERIES, _MAXIMUM] = 10
    group_share_partition_max_record_locks: Annotated[int, _LOCKS, _RECORD_LOCKS] = 2_000
    group_share_min_partition_max_record_locks: Annotated[int, _LOCKS, _MINIMUM] = 100
    group_share_max_partition_max_record_locks: Annotated[int, _LOCKS, _MAXIMUM] = 4_000
    group_share_max_size: Annotated[int, Meta(ge=1, le=1_000, description="The most members of a share group.")] = 200
    group_share_max_share_sessions: Annotated[
        int, _POSITIVE, Meta(description="The most share consumers that fetch from one broker.")
    ] = 2_000
    share_coordinator_state_topic_num_partitions: Annotated[
        int,
        _POSITIVE,
        Meta(
            description="The number of partitions of `__share_group_state`, which is created for the first share "
            "group; it cannot change afterwards. Kafka's default is 50."
        ),
    ] = 16
    share_coordinator_state_topic_replication_factor: Annotated[
        int,
        _REPLICAS,
        Meta(
            description="The replication factor of `__share_group_state`. A cluster with fewer hosts uses the "
            "number of its hosts."
        ),
    ] = 3
    share_coordinator_state_topic_min_isr: Annotated[
        int, _REPLICAS, Meta(description="The `min.insync.replicas` with which `__share_group_state` is created.")
    ] = 2
    share_coordinator_state_topic_segment_bytes: Annotated[
        int,
        Meta(ge=64, le=INT32_MAX),
        Meta(
            description="The segment size of `__share_group_state`. It is small so that a new coordinator has "
            "little to read. Kafka's default is 100 MiB."
        ),
    ] = 1 << 20


SHARE_KEYS = frozenset(definitions(ShareBrokerConfig).keys() - definitions(TransactionConfig).keys())


class ShareGroupConfig(Struct, frozen=True, kw_only=True, rename=dotted):
    """The settings of a single share group."""

    share_heartbeat_interval_ms: Annotated[int, _POSITIVE, _HEARTBEAT] = 5_000
    share_session_timeout_ms: Annotated[int, _POSITIVE, _SESSION] = 45_000
    share_record_lock_duration_ms: Annotated[int, _LOCK_MS, _LOCK_DURATION] = 30_000
    share_delivery_count_limit: Annotated[int, _DELIVERIES, _DELIVERY_LIMIT] = 5
    share_partition_max_record_locks: Annotated[int, _LOCKS, _RECORD_LOCKS] = 2_000
    share_renew_acknowledge_enable: Annotated[
        bool, Meta(description="Whether the members of a share group may renew their locks.")
    ] = True
    share_isolation_level: Annotated[
        Literal["read_uncommitted", "read_committed"],
        Meta(description="With `read_committed`, a share group gets no records of open or aborted transactions."),
    ] = "read_uncommitted"
    share_auto_offset_reset: Annotated[
        str,
        Meta(
            pattern=rf"^(latest|earliest|{BY_DURATION}{_ISO_DURATION})\Z",
            title="`latest`, `earliest`, or `by_duration:` with an ISO 8601 duration, such as `by_duration:PT1H`",
            description="Where a share group starts in a topic that it has not read before.",
        ),
    ] = "latest"


class ShareSettings(NamedTuple):
    """The effective settings of a share group, in the order of the fields of `ShareGroupConfig`."""

    heartbeat_interval_ms: int = 5_000
    session_timeout_ms: int = 45_000
    lock_duration_ms: int = 30_000
    delivery_count_limit: int = 5
    max_record_locks: int = 2_000
    may_renew: bool = True
    isolation_level: str = "read_uncommitted"
    auto_offset_reset: str = "latest"

    @property
    def reads_committed(self) -> bool:
        """Whether the group gets only committed records of transactions."""
        return self.isolation_level == "read_committed"

    @property
    def reset_duration_ms(self) -> int | None:
        """The age of the first record that a new group gets, or None if it starts at an end of the log."""
        match = re.fullmatch(BY_DURATION + _ISO_DURATION, self.auto_offset_reset)
        if match is None:
            return None
        return round(sum(float(count) * unit_ms for count, unit_ms in zip(match.groups("0"), _UNITS_MS, strict=True)))
