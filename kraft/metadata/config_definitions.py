"""Every configuration key that can change while the cluster runs, of topics, brokers and groups.

Names, defaults and units are Kafka's where Kafka has the setting; `cluster_defaults` has the few defaults that a
cluster may replace. A topic that does not set a key uses the broker key of the same meaning (TOPIC_SYNONYMS).
docs/reference/configuration.md is generated from this module.
"""

import types
from typing import Annotated, Literal

from msgspec import Meta, Struct, structs

from ottla.kraft.metadata.cluster_defaults import DEFAULTS_KEY
from ottla.kraft.metadata.config_engine import CAPPED, INT32_MAX, INT64_MAX, INT64_MIN, Definition, definitions, dotted
from ottla.kraft.metadata.remote_config import BACKUP_KEYS, TIERED_KEY
from ottla.kraft.metadata.share_config import BY_DURATION, ISO_DURATION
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

_FLUSH_LIMIT = "With any value but the default, every record is fsynced, even with `flush.policy=os`."
AS_TOTAL = -2
"""A local retention that equals the total one."""
_LOCAL = Meta(ge=AS_TOTAL, le=INT64_MAX)
_LEVEL = Meta(description="No effect: a leader that recompresses a batch uses a fixed level.")
_FILES = Meta(description="No effect: it tunes how Kafka handles its files.")
_TIERED = Meta(description="No effect: every topic is uploaded, and remote records stay until their retention ends.")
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
    "that is not complete. With Ottla's defaults, a record that was released does not count."
)
_MINIMUM = Meta(description="The lowest value of the setting without `min.`, also for a single group.")
_MAXIMUM = Meta(description="The highest value of the setting without `max.`, also for a single group.")


class TopicConfig(Struct, frozen=True, kw_only=True, rename=dotted):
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
            "CPU time."
        ),
    ] = "producer"
    console_protobuf_message: Annotated[
        str,
        Meta(
            pattern=r"^([A-Za-z_][A-Za-z0-9_.]{0,254})?$",
            title="the full name of a message, such as shop.Order",
            description="The Protobuf message of the values. The web console finds it in the node's "
            "`console.protobuf.descriptor.set`, and shows and takes JSON.",
        ),
    ] = ""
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
            "accepted and described as it was set, but the maximum applies, and the node logs a warning. While a "
            "node copies a large batch, other requests wait: some milliseconds per megabyte. The limit never stops a "
            "record from moving to retry logs and dead-letter topics.",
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
            "are in sync, the leader included. If a partition has fewer replicas, their number is in force instead. "
            "With 2 of 3 replicas, an acknowledged record survives the "
            "loss of any one node. With its third voter, a cluster sets 2 for new topics, unless "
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
            description="The oldest records are deleted while a partition is larger than this; negative: no limit.",
        ),
    ] = -1
    retention_finished_ms: Annotated[
        int,
        Meta(
            ge=-1,
            le=INT64_MAX,
            description="Records are deleted this long after all groups of the topic have finished them; -1: never. "
            "Nothing is deleted without a group. Readers without a group, and later or deleted groups, are not "
            "protected. It needs metadata level 9. Kafka does not have this key.",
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

    # Tiered storage (KIP-405).

    remote_storage_enable: Annotated[
        bool,
        Meta(
            description="Tiered storage: uploaded records leave the disks after the local retention, and consumers "
            "read them from the object store. It needs `remote.storage.url`."
        ),
    ] = False
    local_retention_bytes: Annotated[
        int, _LOCAL, Meta(description="How much of a tiered partition stays on the disks; -2: `retention.bytes`.")
    ] = AS_TOTAL
    local_retention_ms: Annotated[
        int,
        _LOCAL,
        Meta(
            description="How long records of a tiered topic stay on the disks; -2: `retention.ms`. With Ottla's "
            "defaults, -2 means seven days if the topic has no other retention, local or total."
        ),
    ] = AS_TOTAL

    # Without effect. They are checked, stored and described as in Kafka, because programs set them and read them back.

    compression_gzip_level: Annotated[int, Meta(ge=-1, le=9), _LEVEL] = -1
    compression_lz4_level: Annotated[int, Meta(ge=1, le=17), _LEVEL] = 9
    compression_zstd_level: Annotated[int, Meta(ge=-131_072, le=22), _LEVEL] = 3
    file_delete_delay_ms: Annotated[int, Meta(ge=0, le=INT64_MAX), _FILES] = 60_000
    preallocate: Annotated[bool, _FILES] = False
    remote_log_copy_disable: Annotated[bool, _TIERED] = False
    remote_log_delete_on_disable: Annotated[bool, _TIERED] = False
    segment_jitter_ms: Annotated[int, Meta(ge=0, le=INT64_MAX), _FILES] = 0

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


class BrokerConfig(Struct, frozen=True, kw_only=True, rename=dotted):
    """The settings of all brokers that can change while they run, besides the defaults of topics (TOPIC_SYNONYMS)."""

    auto_create_topics_enable: Annotated[
        bool, Meta(description="Create a missing topic when a Kafka client requests it; the gRPC API never does.")
    ] = True
    auto_leader_rebalance_enable: Annotated[
        bool, Meta(description="Gradually return leadership to preferred replicas.")
    ] = True
    cluster_defaults: Annotated[
        Literal["ottla", "kafka"],
        Meta(
            description="Whose defaults apply where nothing is set. `ottla`: records and offsets stay until somebody "
            "sets a retention, and share groups read all committed records. `kafka`: records and offsets are deleted "
            "after seven days. A new cluster has `ottla`, unless it is configured with a `.properties` file or "
            "`KAFKA_*` variables."
        ),
    ] = "kafka"
    default_replication_factor: Annotated[
        int,
        Meta(
            ge=1,
            le=32767,
            description="The replication factor of topics that are created without one. With its third "
            "voter, a cluster sets 3. If voters share hosts, a topic gets at most one replica "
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
            "a large log from delaying the others. Internal topics do not count.",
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
            "commit of a group that never had members. The maximum means never.",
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
            description="The segment size with which `__consumer_offsets` is created. It is small so that a new "
            "coordinator has little to read. Kafka's default is 100 MiB. If it is set, it also applies to "
            "`__delayed_records` and `__audit_log`, which otherwise have 100 MiB.",
        ),
    ] = 1 << 20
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

    # Transactions. These settings apply to the whole cluster.

    transaction_max_timeout_ms: Annotated[
        int,
        _POSITIVE,
        Meta(
            description="The longest transaction timeout that a producer may request. An open transaction holds up "
            "`read_committed` consumers for at most this long."
        ),
    ] = 900_000
    transactional_id_expiration_ms: Annotated[
        int, _POSITIVE, Meta(description="A transactional id is deleted when it has been unused for this long.")
    ] = 604_800_000
    transaction_state_log_num_partitions: Annotated[
        int,
        _POSITIVE,
        Meta(
            description="The number of partitions of `__transaction_state`, which is created for the first "
            "transaction; it cannot change afterwards. Kafka's default is 50."
        ),
    ] = 16
    transaction_state_log_replication_factor: Annotated[
        int,
        _REPLICAS,
        Meta(
            description="The replication factor of `__transaction_state`. A cluster with fewer hosts uses the "
            "number of its hosts."
        ),
    ] = 3
    transaction_state_log_min_isr: Annotated[
        int, _REPLICAS, Meta(description="The `min.insync.replicas` with which `__transaction_state` is created.")
    ] = 2
    transaction_state_log_segment_bytes: Annotated[
        int,
        Meta(ge=64, le=INT32_MAX),
        Meta(
            description="The segment size of `__transaction_state`. It is small so that a new coordinator has "
            "little to read. Kafka's default is 100 MiB."
        ),
    ] = 1 << 20

    # Share groups (KIP-932, KIP-1240). These settings apply to the whole cluster.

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

    # Backups and tiered storage. Kafka does not have these settings.

    remote_storage_url: Annotated[
        str,
        Meta(
            description="The object store for backups and tiered storage: `s3://BUCKET/PREFIX`, `gs://…`, `az://…`, "
            "or `file:///FOLDER` if all nodes share that folder. Credentials come from each node's environment."
        ),
    ] = ""
    remote_storage_cache_bytes: Annotated[
        int, Meta(ge=1 << 20, le=INT64_MAX, description="The memory of a node for downloaded records.")
    ] = 32 << 20
    backup_interval_ms: Annotated[
        int, Meta(ge=1000, le=INT32_MAX, description="The time between two restore points.")
    ] = 300_000
    backup_retention_ms: Annotated[
        int, Meta(ge=0, le=INT64_MAX, description="How long restore points are kept. The last intact one always stays.")
    ] = 604_800_000
    backup_scrub_enable: Annotated[
        bool,
        Meta(
            description="Leaders also read all uploaded records back, at the interval and the rate of `log.scrub.*`. "
            "Providers charge for these reads."
        ),
    ] = True

    # Reading the logs in the background. Kafka does not have these settings.

    log_scrub_interval_ms: Annotated[
        int,
        Meta(
            ge=-1, le=INT64_MAX, description="How often a node reads all its logs to find damage. -1: never by itself."
        ),
    ] = 604_800_000
    log_scrub_max_bytes_per_second: Annotated[
        int, Meta(ge=65_536, le=INT64_MAX, description="How fast a node reads its logs in a scrub.")
    ] = 16 << 20


class GroupConfig(Struct, frozen=True, kw_only=True, rename=dotted):
    """The settings of a group. Keys that it does not set come from the brokers (GROUP_LIMITS). Durations are in
    milliseconds.
    """

    # Share groups, in the order of the fields of `ShareSettings`.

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
            pattern=rf"^(latest|earliest|{BY_DURATION}{ISO_DURATION})\Z",
            title="`latest`, `earliest`, or `by_duration:` with an ISO 8601 duration, such as `by_duration:PT1H`",
            description="Where a share group starts in a topic that it has not read before.",
        ),
    ] = "latest"

    # KIP-848 groups.

    consumer_heartbeat_interval_ms: Annotated[
        int, Meta(ge=1, le=INT32_MAX, description="How often the members of this KIP-848 group send a heartbeat.")
    ] = 5_000
    consumer_session_timeout_ms: Annotated[
        int,
        Meta(ge=1, le=INT32_MAX, description="A member of this KIP-848 group that is silent for this long is removed."),
    ] = 45_000

    # Groups that use Pull.

    max_deliveries_per_second: Annotated[
        int, Meta(ge=-1, le=INT32_MAX, description="The most jobs that `Pull` hands out in any second. -1 is no limit.")
    ] = -1
    max_in_progress: Annotated[
        int,
        Meta(ge=-1, le=INT32_MAX, description="The most jobs that the workers of `Pull` have at once. -1 is no limit."),
    ] = -1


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
        DEFAULTS_KEY,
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
        *(key for key in definitions(BrokerConfig) if key.startswith(("transaction", "group.share.", "share."))),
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
FINISHED_KEY = "retention.finished.ms"
PROTOBUF_MESSAGE_KEY = "console.protobuf.message"
THROTTLED_REPLICAS_KEYS = frozenset(
    ["follower.replication.throttled.replicas", "leader.replication.throttled.replicas"]
)
KAFKA_TOPIC_KEYS = frozenset(
    [
        "compression.gzip.level",
        "compression.lz4.level",
        "compression.zstd.level",
        "file.delete.delay.ms",
        "preallocate",
        "remote.log.copy.disable",
        "remote.log.delete.on.disable",
        "segment.jitter.ms",
    ]
)
"""The topic keys that have no effect."""

assert TOPIC_SYNONYMS.keys() == TOPIC_KEYS.keys() - THROTTLED_REPLICAS_KEYS - KAFKA_TOPIC_KEYS - {
    TIERED_KEY,
    FINISHED_KEY,
    PROTOBUF_MESSAGE_KEY,
}
