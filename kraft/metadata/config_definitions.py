"""Every configuration key that can change while the cluster runs, of topics and of brokers.

Names, defaults and units are Kafka's where Kafka has the setting. A topic that does not set a key uses the broker key
of the same meaning (TOPIC_SYNONYMS). docs/reference/configuration.md is generated from this module.
"""

import types
from typing import Annotated, Literal

from msgspec import Meta, structs

from ottla.kraft.metadata.config_engine import CAPPED, INT32_MAX, INT64_MAX, INT64_MIN, Definition, definitions, dotted
from ottla.kraft.metadata.kafka_topic_settings import KAFKA_TOPIC_KEYS
from ottla.kraft.metadata.remote_config import BACKUP_KEYS, TIERED_KEY, RemoteTopicConfig
from ottla.kraft.metadata.scrub_config import ScrubConfig
from ottla.kraft.metadata.share_config import SHARE_KEYS
from ottla.kraft.metadata.transaction_config import TRANSACTION_KEYS
from ottla.storage.log_config import MAX_MESSAGE_BYTES

DAY_MS = 24 * 60 * 60 * 1000
WEEK_MS = 7 * DAY_MS

CleanupPolicy = Literal["delete", "compact", "compact,delete", "delete,compact", ""]
CompressionType = Literal["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]
TimestampType = Literal["CreateTime", "LogAppendTime"]
FlushPolicy = Literal["sync", "os"]
ReplicaSelector = Literal["none", "rack-aware", "org.apache.kafka.common.replica.RackAwareReplicaSelector"]
MigrationPolicy = Literal["disabled", "upgrade", "downgrade", "bidirectional"]
ConsumerAssignors = Literal["uniform", "range", "uniform,range", "range,uniform"]
_REPLICA = r"(?:0|[1-9][0-9]{0,9}+):(?:0|[1-9][0-9]{0,9}+)"
ThrottledReplicas = Annotated[
    str,
    Meta(
        pattern=rf"^(?:\*|{_REPLICA}(?:,{_REPLICA})*+)?$",
        # The length limit of a string in Kafka's protocol.
        max_length=2**15 - 1,
        title="a list like 0:1,0:2 (partition:node), or * for all replicas",
    ),
]

Milliseconds = Annotated[int, Meta(ge=0, le=INT64_MAX)]
_FLUSH_LIMIT = "With any value but the default, every record is fsynced, even with `flush.policy=os`."


class TopicConfig(RemoteTopicConfig, frozen=True, kw_only=True, rename=dotted):
    """The settings of a topic. Durations are in milliseconds, sizes in bytes."""

    cleanup_policy: Annotated[
        CleanupPolicy,
        Meta(
            description="What happens to old records: `delete` drops whole segments by age and size, `compact` keeps "
            "the last record of each key, and both can be combined. With the empty value, all records are kept."
        ),
    ] = "delete"
    compression_type: Annotated[
        CompressionType,
        Meta(
            description="The codec in which records are stored; `producer` keeps the producer's choice. With any "
            "other value the leader recompresses every batch that has another codec, which takes "
            "processor time."
        ),
    ] = "producer"
    delete_retention_ms: Annotated[
        int,
        Meta(
            ge=0,
            le=INT64_MAX,
            description="How long a compacted topic keeps the tombstone of a deleted key, so that readers can see it.",
        ),
    ] = DAY_MS
    follower_replication_throttled_replicas: Annotated[
        ThrottledReplicas,
        Meta(description="Throttles these replicas to their node's `follower.replication.throttled.rate`."),
    ] = ""
    flush_messages: Annotated[int, Meta(ge=1, le=INT64_MAX, description=_FLUSH_LIMIT)] = INT64_MAX
    flush_ms: Annotated[int, Meta(ge=0, le=INT64_MAX, description=_FLUSH_LIMIT)] = INT64_MAX
    flush_policy: Annotated[
        FlushPolicy,
        Meta(
            description="`sync`: a record counts as stored on a node once it is fsynced there, so that acknowledged "
            "records survive power loss. `os`: once it is in the page cache, as in Kafka. Kafka does not "
            "have this key."
        ),
    ] = "sync"
    index_interval_bytes: Annotated[
        int, Meta(ge=0, le=INT32_MAX, description="Bytes of log between two entries of its index.")
    ] = 4096
    leader_replication_throttled_replicas: Annotated[
        ThrottledReplicas,
        Meta(
            description="Throttles what these replicas, as leaders, send to lagging followers. The limit is "
            "`leader.replication.throttled.rate` of the leader's node."
        ),
    ] = ""
    max_compaction_lag_ms: Annotated[
        int,
        Meta(
            ge=1,
            le=INT64_MAX,
            description="A log is compacted when a record has reached this age, whatever its dirty ratio.",
        ),
    ] = INT64_MAX
    max_message_bytes: Annotated[
        int,
        CAPPED,
        Meta(
            ge=62,
            le=MAX_MESSAGE_BYTES,
            description="The largest accepted record batch, after compression. A larger value than the maximum is "
            "accepted: the maximum is stored, and the node logs a warning. While a node copies a large batch, "
            "other requests wait: some milliseconds per megabyte. The limit never stops a record from moving to "
            "retry logs and dead-letter topics.",
        ),
    ] = 1_048_588
    message_timestamp_after_max_ms: Annotated[
        int,
        Meta(
            ge=0,
            le=INT64_MAX,
            description="How far in the future a producer's timestamp may be; not used with LogAppendTime.",
        ),
    ] = 3_600_000
    message_timestamp_before_max_ms: Annotated[
        int,
        Meta(
            ge=0,
            le=INT64_MAX,
            description="How far in the past a producer's timestamp may be; not used with LogAppendTime.",
        ),
    ] = INT64_MAX
    message_timestamp_type: Annotated[
        TimestampType, Meta(description="The clock of record timestamps: the producer's or the leader's.")
    ] = "CreateTime"
    min_cleanable_dirty_ratio: Annotated[
        float,
        Meta(
            ge=0, le=1, description="Compaction starts when at least this fraction of a log's closed segments is dirty."
        ),
    ] = 0.5
    min_compaction_lag_ms: Annotated[
        int, Meta(ge=0, le=INT64_MAX, description="A record younger than this is never removed by compaction.")
    ] = 0
    min_insync_replicas: Annotated[
        int,
        Meta(
            ge=1,
            le=INT32_MAX,
            description="A write with acks=all is accepted and acknowledged only while at least this many replicas "
            "are in sync, the leader included. With 2 of 3 replicas, an acknowledged record survives the "
            "loss of any one node. A cluster that is formed with three or more voters starts with 2, unless "
            "default.replication.factor is below 3.",
        ),
    ] = 1
    records_check_enable: Annotated[
        bool,
        Meta(
            description="Decode every record before it is accepted, as Kafka does, and refuse unreadable ones. "
            "Otherwise only the header and the sizes are checked; a full check doubles the broker's "
            "work. Kafka does not have this key."
        ),
    ] = False
    retention_bytes: Annotated[
        int,
        Meta(
            ge=INT64_MIN,
            le=INT64_MAX,
            description="The oldest segments are deleted while a partition is larger than this; negative: no limit.",
        ),
    ] = -1
    retention_ms: Annotated[
        int,
        Meta(
            ge=-1,
            le=INT64_MAX,
            description="Segments are deleted when their last record was appended this long ago; -1: never.",
        ),
    ] = WEEK_MS
    segment_bytes: Annotated[
        int, Meta(ge=64, le=INT32_MAX, description="A log continues in a new segment after this many bytes.")
    ] = 1 << 30
    segment_index_bytes: Annotated[
        int, Meta(ge=8, le=INT32_MAX, description="The maximum size of an index; a full index begins a new segment.")
    ] = 10 << 20
    segment_ms: Annotated[
        int, Meta(ge=1, le=INT64_MAX, description="A log continues in a new segment after this time.")
    ] = WEEK_MS
    unclean_leader_election_enable: Annotated[
        bool,
        Meta(
            description="If no eligible replica is alive, elect the running one with the most complete log. This can "
            "lose acknowledged records; each such election is counted."
        ),
    ] = False

    @property
    def deletes(self) -> bool:
        """Whether old segments are deleted."""
        return "delete" in self.cleanup_policy

    @property
    def compacts(self) -> bool:
        """Whether only the last record of each key is kept."""
        return "compact" in self.cleanup_policy

    @property
    def fsyncs(self) -> bool:
        """Whether every record is fsynced. That satisfies any limit on the records that wait for an fsync."""
        return self.flush_policy == "sync" or min(self.flush_messages, self.flush_ms) < INT64_MAX


class BrokerConfig(ScrubConfig, frozen=True, kw_only=True, rename=dotted):
    """The settings of all brokers that can change while they run, besides the defaults of topics (TOPIC_SYNONYMS)."""

    auto_create_topics_enable: Annotated[
        bool, Meta(description="Create a missing topic when a Kafka client requests it; the gRPC API never does.")
    ] = True
    auto_leader_rebalance_enable: Annotated[
        bool, Meta(description="Gradually return leadership to preferred replicas.")
    ] = True
    default_replication_factor: Annotated[
        int,
        Meta(
            ge=1,
            le=32767,
            description="The replication factor of topics that are created without one. A cluster that is "
            "formed with three or more voters starts with 3. If voters share hosts, a topic gets at most one replica "
            "per host.",
        ),
    ] = 1
    follower_replication_throttled_rate: Annotated[
        int,
        Meta(
            ge=0,
            le=INT64_MAX,
            description="The total bytes per second that a node receives for replicas that are catching up and are "
            "listed in `follower.replication.throttled.replicas`. Uncommitted records are never throttled.",
        ),
    ] = INT64_MAX
    group_consumer_assignors: Annotated[
        ConsumerAssignors,
        Meta(
            description="The assignors of groups with the protocol of KIP-848 (`group.protocol=consumer`); the first "
            "one is used when the members do not request one."
        ),
    ] = "uniform,range"
    group_consumer_heartbeat_interval_ms: Annotated[
        int,
        Meta(
            ge=1,
            le=INT32_MAX,
            description="How often members of KIP-848 groups send a heartbeat; the limits are "
            "`group.consumer.min.heartbeat.interval.ms` and `group.consumer.max.heartbeat.interval.ms`.",
        ),
    ] = 5_000
    group_consumer_max_heartbeat_interval_ms: Annotated[
        int, Meta(ge=1, le=INT32_MAX, description="The longest heartbeat interval of KIP-848 groups.")
    ] = 15_000
    group_consumer_max_session_timeout_ms: Annotated[
        int, Meta(ge=1, le=INT32_MAX, description="The longest session timeout of members of KIP-848 groups.")
    ] = 60_000
    group_consumer_max_size: Annotated[
        int, Meta(ge=1, le=INT32_MAX, description="The maximum number of members in a KIP-848 group.")
    ] = INT32_MAX
    group_consumer_migration_policy: Annotated[
        MigrationPolicy,
        Meta(
            description="The protocol changes allowed for a group with members. `upgrade`: from classic to KIP-848, "
            "when the first KIP-848 member joins. `downgrade`: back to classic, when the last one leaves."
        ),
    ] = "bidirectional"
    group_consumer_min_heartbeat_interval_ms: Annotated[
        int, Meta(ge=1, le=INT32_MAX, description="The shortest heartbeat interval of KIP-848 groups.")
    ] = 5_000
    group_consumer_min_session_timeout_ms: Annotated[
        int, Meta(ge=1, le=INT32_MAX, description="The shortest session timeout of members of KIP-848 groups.")
    ] = 45_000
    group_consumer_session_timeout_ms: Annotated[
        int,
        Meta(
            ge=1,
            le=INT32_MAX,
            description="A member of a KIP-848 group that is silent for this long is removed; the limits are "
            "`group.consumer.min.session.timeout.ms` and `group.consumer.max.session.timeout.ms`.",
        ),
    ] = 45_000
    group_initial_rebalance_delay_ms: Annotated[
        int,
        Meta(
            ge=0,
            le=INT32_MAX,
            description="How long an empty consumer group waits for more members before its first generation.",
        ),
    ] = 3_000
    group_max_session_timeout_ms: Annotated[
        int, Meta(ge=1, le=INT32_MAX, description="The longest session timeout that a member may request.")
    ] = 1_800_000
    group_max_size: Annotated[
        int, Meta(ge=1, le=INT32_MAX, description="The maximum number of members in a consumer group.")
    ] = INT32_MAX
    group_min_session_timeout_ms: Annotated[
        int, Meta(ge=1, le=INT32_MAX, description="The shortest session timeout that a member may request.")
    ] = 6_000
    eligible_leader_wait_ms: Annotated[
        int,
        Meta(
            ge=0,
            le=INT64_MAX,
            description="How long a restarted replica waits for another eligible one, to compare their logs. "
            "Afterwards it leads through an unclean election.",
        ),
    ] = 30_000
    leader_imbalance_check_interval_seconds: Annotated[
        int,
        Meta(
            ge=1,
            le=INT32_MAX,
            description="How often the controller checks for non-preferred leaders. A broker that rejoins "
            "also waits this long before it gets leaderships. Kafka waits 300 s; moving a "
            "leadership is cheap here.",
        ),
    ] = 5
    leader_replication_throttled_rate: Annotated[
        int,
        Meta(
            ge=0,
            le=INT64_MAX,
            description="The total bytes per second that a node sends to replicas that are catching up, for the "
            "partitions listed in `leader.replication.throttled.replicas`.",
        ),
    ] = INT64_MAX
    log_cleaner_threads: Annotated[
        int,
        Meta(
            ge=1,
            le=64,
            description="How many logs are compacted at a time. All compactions share a thread, which works "
            "slowly so that it does not disturb requests. A higher number does not speed up compaction; it only keeps "
            "a large log from delaying the others.",
        ),
    ] = 1
    num_partitions: Annotated[
        int, Meta(ge=1, le=INT32_MAX, description="The default number of partitions for new topics.")
    ] = 1
    offset_metadata_max_bytes: Annotated[
        int, Meta(ge=0, le=INT32_MAX, description="The maximum size of the metadata of a committed offset.")
    ] = 4096
    offsets_retention_minutes: Annotated[
        int,
        Meta(
            ge=1,
            le=INT32_MAX,
            description="A group's offsets are deleted this long after its last member has left, or after the last "
            "commit of a group that never had members.",
        ),
    ] = 7 * 24 * 60
    offsets_topic_num_partitions: Annotated[
        int,
        Meta(
            ge=1,
            le=INT32_MAX,
            description="The number of partitions of `__consumer_offsets`, which is created with the first group; it "
            "cannot change afterwards.",
        ),
    ] = 50
    offsets_topic_replication_factor: Annotated[
        int,
        Meta(
            ge=1,
            le=32767,
            description="The replication factor of `__consumer_offsets` and `__delayed_records`. A cluster with "
            "fewer hosts uses the number of its hosts.",
        ),
    ] = 3
    offsets_topic_segment_bytes: Annotated[
        int,
        Meta(
            ge=64,
            le=INT32_MAX,
            description="The segment size of `__consumer_offsets` and `__delayed_records`. It is small so that they "
            "are compacted and loaded quickly.",
        ),
    ] = 100 << 20
    producer_id_expiration_ms: Annotated[
        int,
        Meta(
            ge=1,
            le=INT32_MAX,
            description="The state of an idempotent producer is deleted when it has been silent for this long.",
        ),
    ] = DAY_MS
    replica_lag_time_max_ms: Annotated[
        int,
        Meta(
            ge=1,
            le=INT64_MAX,
            description="A follower that has not caught up with the leader for this long leaves the ISR.",
        ),
    ] = 30_000
    slow_broker_detection_enable: Annotated[
        bool, Meta(description="A broker that stays far slower than the others gives up leaderships and leaves ISRs.")
    ] = True
    replica_selector_class: Annotated[
        ReplicaSelector,
        Meta(
            description="`rack-aware`, or Kafka's class name for it: a Kafka consumer with a `client.rack` is sent "
            "to an in-sync replica with the same `broker.rack` (KIP-392). `none`: it reads from the "
            "leader."
        ),
    ] = "none"


# Topic key -> broker key of the same meaning, for all keys that make sense for more than one topic.
TOPIC_SYNONYMS = types.MappingProxyType(
    {
        "cleanup.policy": "log.cleanup.policy",
        "compression.type": "compression.type",
        "delete.retention.ms": "log.cleaner.delete.retention.ms",
        "flush.messages": "log.flush.interval.messages",
        "flush.ms": "log.flush.interval.ms",
        "flush.policy": "log.flush.policy",
        "index.interval.bytes": "log.index.interval.bytes",
        "local.retention.bytes": "log.local.retention.bytes",
        "local.retention.ms": "log.local.retention.ms",
        "max.compaction.lag.ms": "log.cleaner.max.compaction.lag.ms",
        "max.message.bytes": "message.max.bytes",
        "message.timestamp.after.max.ms": "log.message.timestamp.after.max.ms",
        "message.timestamp.before.max.ms": "log.message.timestamp.before.max.ms",
        "message.timestamp.type": "log.message.timestamp.type",
        "min.cleanable.dirty.ratio": "log.cleaner.min.cleanable.ratio",
        "min.compaction.lag.ms": "log.cleaner.min.compaction.lag.ms",
        "min.insync.replicas": "min.insync.replicas",
        "records.check.enable": "log.records.check.enable",
        "retention.bytes": "log.retention.bytes",
        "retention.ms": "log.retention.ms",
        "segment.bytes": "log.segment.bytes",
        "segment.index.bytes": "log.index.size.max.bytes",
        "segment.ms": "log.roll.ms",
        "unclean.leader.election.enable": "unclean.leader.election.enable",
    }
)

# Keys for which the leader of a partition and the controller must use the same value (KIP-966). With values per
# broker or from a node's file they could disagree on what is safe, so the values come from the metadata log only.
SAFETY_KEYS = ("min.insync.replicas", "unclean.leader.election.enable", "flush.policy")

# Broker keys that only make sense for the cluster as a whole.
CLUSTER_ONLY_KEYS = frozenset(
    [TOPIC_SYNONYMS[key] for key in SAFETY_KEYS]
    + [
        "auto.leader.rebalance.enable",
        "default.replication.factor",
        "group.consumer.assignors",
        "group.consumer.heartbeat.interval.ms",
        "group.consumer.max.heartbeat.interval.ms",
        "group.consumer.max.session.timeout.ms",
        "group.consumer.max.size",
        "group.consumer.migration.policy",
        "group.consumer.min.heartbeat.interval.ms",
        "group.consumer.min.session.timeout.ms",
        "group.consumer.session.timeout.ms",
        "group.initial.rebalance.delay.ms",
        "group.max.session.timeout.ms",
        "group.max.size",
        "group.min.session.timeout.ms",
        "offset.metadata.max.bytes",
        "offsets.retention.minutes",
        "offsets.topic.num.partitions",
        "offsets.topic.replication.factor",
        "offsets.topic.segment.bytes",
        "eligible.leader.wait.ms",
        "leader.imbalance.check.interval.seconds",
        "num.partitions",
        "slow.broker.detection.enable",
        *TRANSACTION_KEYS,
        *SHARE_KEYS,
        *BACKUP_KEYS,
    ]
)


def _broker_keys() -> dict[str, Definition]:
    topic = definitions(TopicConfig)
    synonyms = {
        broker_key: structs.replace(
            topic[key],
            key=broker_key,
            documentation=f"The default of `{key}` for topics that do not set it. {topic[key].documentation}",
        )
        for key, broker_key in TOPIC_SYNONYMS.items()
    }
    own = definitions(BrokerConfig)
    assert not own.keys() & synonyms.keys()
    return dict(sorted((synonyms | own).items()))


TOPIC_KEYS = types.MappingProxyType(dict(sorted(definitions(TopicConfig).items())))
BROKER_KEYS = types.MappingProxyType(_broker_keys())
THROTTLED_REPLICAS_KEYS = frozenset(
    ["follower.replication.throttled.replicas", "leader.replication.throttled.replicas"]
)
assert TOPIC_SYNONYMS.keys() == TOPIC_KEYS.keys() - THROTTLED_REPLICAS_KEYS - KAFKA_TOPIC_KEYS - {TIERED_KEY}
