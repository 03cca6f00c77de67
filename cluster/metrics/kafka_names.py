"""Names a node's metrics as exporters name the JMX beans of Apache Kafka.

There are two common spellings: Strimzi's (`..._total`, `..._percent`) and that of Confluent's monitoring stacks
(`...persec`). Dashboards and alert rules expect one of them, so it is a setting (`metrics.names`).
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from ottla.cluster.counters import TopicCounters
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.metrics.audit_names import audit_families
from ottla.cluster.metrics.backup_names import backup_families
from ottla.cluster.metrics.cluster_counts import ClusterCounts
from ottla.cluster.metrics.node_snapshot import NodeSnapshot, ReplicaFacts
from ottla.cluster.metrics.tls_names import tls_families
from ottla.common.clock import wall_ms
from ottla.common.disk_space import largest_topics
from ottla.common.prometheus import Family, MetricKind, Sample, counter, gauge, histogram, labels, single_series
from ottla.kraft.raft.ready import Role

QUANTILES = (0.5, 0.95, 0.99, 0.999)
METADATA_ERRORS = 0
"""Always zero: a node that cannot apply metadata stops."""


class MetricSpelling(NamedTuple):
    """The spelling of meters, percentages and the quorum's beans."""

    meter: str
    meter_kind: MetricKind
    percent: str
    quorum: str


STRIMZI = MetricSpelling("_total", MetricKind.COUNTER, "_percent", "kafka_server_raftmetrics")
CONFLUENT = MetricSpelling("persec", MetricKind.ANY, "percent", "kafka_server_raft_metrics")

TOPIC_METERS = (
    ("messagesin", "records_in", "Records written by clients."),
    ("bytesin", "bytes_in", "Bytes of record batches written by clients."),
    ("bytesout", "bytes_out", "Bytes of records read by clients."),
    ("totalproducerequests", "produces", "Batches that clients tried to write."),
    ("failedproducerequests", "failed_produces", "Batches that were refused."),
    ("totalfetchrequests", "fetches", "Reads of a partition."),
    ("failedfetchrequests", "failed_fetches", "Refused reads of a partition."),
)


async def families(facts: NodeSnapshot, spelling: MetricSpelling) -> list[Family]:
    """Return all metrics of the node. Families with a series for each partition come last."""
    return [
        *_process(facts),
        _refused_calls(facts),
        *tls_families(facts.tls, wall_ms() / 1000),
        *audit_families(facts.audit),
        *backup_families(facts.backup),
        *_broker(facts, spelling),
        *_transactions(facts),
        *_cluster(facts),
        *_controller(facts),
        *_quorum(facts, spelling.quorum),
        *_requests(facts, spelling),
        *_topics(facts, spelling),
        *await _replicas(facts.replicas),
        *await _disk_use(facts.replicas),
    ]


async def _disk_use(replicas: Sequence[ReplicaFacts]) -> list[Family]:
    logs_bytes, without_retention = 0, Counter[str]()
    async for replica in in_slices(replicas):
        logs_bytes += replica.size_bytes
        if replica.grows_without_limit:
            without_retention[replica.topic] += replica.size_bytes
    return [
        gauge("ottla_disk_logs_bytes", "Disk space used by the node's replicas.", logs_bytes),
        Family(
            "ottla_topic_without_retention_bytes",
            MetricKind.GAUGE,
            "Disk space used by the node's largest topics that have no retention.",
            [Sample(labels(topic=topic), size) for topic, size in largest_topics(without_retention)],
        ),
    ]


def _process(facts: NodeSnapshot) -> Iterator[Family]:
    process = facts.process
    yield counter("process_cpu_seconds_total", "CPU time.", process.cpu_s)
    yield gauge("process_resident_memory_bytes", "Memory of the process.", process.memory_bytes)
    yield gauge("process_open_fds", "Open files and connections.", process.open_files)
    yield gauge("process_max_fds", "The limit of open files.", process.max_files)
    yield gauge("process_start_time_seconds", "Start time, in seconds since the Unix epoch.", process.started_s)
    yield gauge("ottla_ready", "1 while the node serves clients, as /readyz says.", int(facts.ready))
    yield gauge(
        "ottla_clock_offset_seconds",
        "How far this node's clock is ahead of the other nodes' clocks; 0 within a minute.",
        facts.clock_off_s,
    )
    yield Family(
        "ottla_broker_degraded",
        MetricKind.GAUGE,
        "1 for each broker of the cluster and each reason for which it is degraded. A link counts for both ends.",
        [
            Sample(labels(broker=node_id, reason=reason), 1)
            for node_id, reason in sorted(
                {(end, fault.reason.value) for fault in facts.degradations for end in fault.nodes}
            )
        ],
    )
    yield gauge("ottla_disk_free_bytes", "Free space on the data directory's disk.", facts.disk_free_bytes)
    yield gauge("ottla_disk_size_bytes", "Size of the data directory's disk.", facts.disk_total_bytes)
    count, size_bytes = facts.stray_logs
    yield gauge("ottla_stray_logs", "Logs set aside: unknown to the metadata, or truncated records.", count)
    yield gauge("ottla_stray_log_bytes", "Disk space used by stray logs.", size_bytes)
    damaged, repaired, scrubbed_bytes, completed_ms = facts.repair
    yield gauge("ottla_damaged_replicas", "Replicas with damage that is not repaired yet.", damaged)
    yield counter("ottla_repaired_segments_total", "Segments that a repair has replaced.", repaired)
    yield counter("ottla_scrub_read_bytes_total", "Bytes that scrubs have read.", scrubbed_bytes)
    yield gauge("ottla_scrub_completed_timestamp_seconds", "The end of the last scrub, or 0.", completed_ms / 1000)
    for name, meaning, value in (
        ("expired_records", "Records that Consume and Pull did not deliver after their ttl.", facts.expired_records),
        ("hot_keys", "Warnings that one key fills the read-ahead of Consume or Pull.", facts.hot_keys),
    ):
        yield counter(f"ottla_consume_{name}_total", meaning, value)
    yield gauge("ottla_open_readers", "Read calls that this node serves, over gRPC and HTTP.", facts.open_readers)
    yield gauge("ottla_share_sessions", "Share consumers that fetch from this node.", facts.share_sessions)
    yield counter(
        "ottla_share_over_delivery_limit_total",
        "Records that share groups have given up at their delivery limit.",
        facts.over_delivery_limit,
    )
    yield Family(
        "ottla_share_given_up_age_seconds",
        MetricKind.GAUGE,
        "How long ago a share group has last given up a record, for a day. Take the lowest value of all nodes.",
        [Sample(labels(consumergroup=group), age_ms / 1000) for group, age_ms in facts.given_up_ages_ms],
    )
    yield Family(
        "ottla_scheduled_records",
        MetricKind.GAUGE,
        "Records that wait for their time. Add up all nodes.",
        [Sample(labels(topic=topic), waiting) for topic, waiting, _ in facts.scheduled],
    )
    yield Family(
        "ottla_scheduled_records_held",
        MetricKind.GAUGE,
        "Scheduled records that are due, and that their topic or their owner's rights refuse. Add up all nodes.",
        [Sample(labels(topic=topic), held) for topic, _, held in facts.scheduled],
    )
    yield histogram(
        "ottla_event_loop_delay_seconds",
        "Delay of timers on the event loop, which delays everything on the node.",
        [("", facts.loop_delays)],
    )


def _refused_calls(facts: NodeSnapshot) -> Family:
    return Family(
        "ottla_grpc_refused_calls_total",
        MetricKind.COUNTER,
        "gRPC calls refused in an overload, by queue and reason: full, deadline, or memory, which has no queue.",
        [Sample(labels(queue=queue, reason=reason), count) for (queue, reason), count in facts.refused_calls],
    )


def _broker(facts: NodeSnapshot, spelling: MetricSpelling) -> Iterator[Family]:
    counts, prefix = facts.counts, "kafka_server_replicamanager"
    yield gauge(f"{prefix}_leadercount", "Partitions that this node leads.", counts.led)
    yield gauge(f"{prefix}_partitioncount", "Replicas of this node.", len(facts.replicas))
    yield gauge(f"{prefix}_underreplicatedpartitions", "Led partitions with lagging replicas.", counts.behind)
    yield gauge(
        f"{prefix}_underminisrpartitioncount",
        "Led partitions below min.insync.replicas: acks=all is refused.",
        counts.under_min,
    )
    yield gauge(f"{prefix}_atminisrpartitioncount", "Led partitions with exactly min.insync.replicas.", counts.at_min)
    yield gauge(f"{prefix}_offlinereplicacount", "Replicas whose log has failed here.", counts.offline)
    yield gauge("kafka_log_logmanager_offlinelogdirectorycount", "1 if a log failed here.", int(counts.offline > 0))
    for name, value in (("isrshrinks", facts.isr_changes.shrinks), ("isrexpands", facts.isr_changes.expands)):
        meaning = "Replicas that left or joined an ISR."
        yield single_series(f"{prefix}_{name}{spelling.meter}", spelling.meter_kind, meaning, value)
    yield gauge("kafka_server_kafkaserver_brokerstate", "3 while the node serves clients.", 3 if facts.ready else 2)
    for bean in (
        "kafka_network_socketserver_networkprocessoravgidle",
        "kafka_server_kafkarequesthandlerpool_requesthandleravgidle",
    ):
        yield gauge(f"{bean}{spelling.percent}", "Share of time that the event loop is idle.", facts.idle)
    yield Family(
        "kafka_server_socket_server_metrics_connection_count",
        MetricKind.ANY,
        "Client connections.",
        [Sample(labels(listener=name), count) for name, count in facts.connections.items()],
    )


def _transactions(facts: NodeSnapshot) -> Iterator[Family]:
    counts = facts.transactions
    yield gauge("ottla_transactions_open", "Open transactions that this node coordinates.", counts.open)
    yield gauge("ottla_transactions_oldest_age_seconds", "The age of the oldest open transaction.", counts.oldest_s)
    for name, meaning, value in (
        ("committed", "Committed transactions.", counts.commits),
        ("aborted", "Aborted transactions, for any reason.", counts.aborts),
        ("timed_out", "Transactions that were aborted at their timeout.", counts.timeouts),
        ("refused", "Requests that were refused because their coordinator was full.", counts.refusals),
    ):
        yield counter(f"ottla_transactions_{name}_total", meaning, value)
    yield gauge(
        "kafka_server_replicamanager_partitionswithlatetransactionscount",
        "Led partitions with a transaction that should have timed out five minutes ago.",
        counts.late_partitions,
    )


def _cluster(facts: NodeSnapshot) -> Iterator[Family]:
    """Yield metrics that are the same on all nodes, for alerts that must not depend on which nodes are scraped."""
    counts = facts.cluster
    # Without a controller, this node accepts no write, and knows of no other that does.
    unwritable = counts.partitions if facts.controller_id < 0 else counts.unwritable
    for name, meaning, value in (
        ("controller", "The active controller known to this node, -1 if there is none.", facts.controller_id),
        ("http_nodes", "Nodes of the cluster that can be scraped, dead or alive.", counts.http),
        ("offline_partitions", "Partitions without a leader.", counts.offline),
        ("under_replicated_partitions", "Partitions with a replica that is not in sync.", counts.under_replicated),
        ("under_min_isr_partitions", "Partitions below min.insync.replicas: acks=all is refused.", counts.under_min),
        ("unwritable_partitions", "Partitions in which acks=all fails; all of them without a controller.", unwritable),
    ):
        yield gauge(f"ottla_cluster_{name}", meaning, value)


def _controller(facts: NodeSnapshot) -> Iterator[Family]:
    prefix = "kafka_controller_kafkacontroller"
    counts = facts.cluster if facts.is_controller else ClusterCounts()
    active = int(facts.is_controller)
    for name, meaning, value in (
        ("activecontrollercount", "1 on the active controller, 0 on all other nodes.", active),
        ("activebrokercount", "Brokers in the cluster, at the active controller.", counts.brokers),
        ("fencedbrokercount", "Fenced brokers, at the active controller.", counts.fenced),
        ("globaltopiccount", "Topics, at the active controller.", counts.topics),
        ("globalpartitioncount", "Partitions, at the active controller.", counts.partitions),
        ("offlinepartitionscount", "Partitions without a leader, at the active controller.", counts.offline),
        (
            "preferredreplicaimbalancecount",
            "Partitions not led by their preferred replica, at the active controller.",
            counts.not_preferred,
        ),
        ("metadataerrorcount", "Metadata that could not be applied.", METADATA_ERRORS),
    ):
        yield gauge(f"{prefix}_{name}", meaning, value)
    yield counter(
        "kafka_controller_controllerstats_uncleanleaderelections_total",
        "Elections that may have lost records since the cluster was created; the same on all nodes.",
        facts.image.unclean_elections,
    )


def _quorum(facts: NodeSnapshot, prefix: str) -> Iterator[Family]:
    status, commits = facts.quorum.status, facts.quorum.commits
    leader = -1 if status.leader_id is None else status.leader_id
    yield gauge(f"{prefix}_current_leader", "The leader of the metadata quorum, -1 if unknown.", leader)
    yield gauge(f"{prefix}_current_epoch", "The term of the metadata quorum.", status.term)
    yield gauge(f"{prefix}_high_watermark", "The commit index of the metadata log.", status.commit_index)
    yield gauge(f"{prefix}_log_end_offset", "The last index of this node's metadata log.", status.last_index)
    average_ms = commits.total_ns / max(commits.count, 1) / 1e6
    meaning = "Milliseconds until metadata is committed, at the active controller."
    yield gauge(f"{prefix}_commit_latency_avg", meaning, average_ms)
    leads = status.role is Role.LEADER
    for name, counts in (("append", leads), ("fetch", not leads)):
        meaning = "Metadata entries per second, on the leader (append) and on other nodes (fetch)."
        yield gauge(f"{prefix}_{name}_records_rate", meaning, facts.quorum.records_s * counts)
    for name, count in (("incoming", facts.quorum.received_bytes), ("outgoing", facts.quorum.sent_bytes)):
        channel = f"kafka_server_raftchannelmetrics_{name}_byte_total"
        yield counter(channel, "Bytes exchanged between quorum members.", count)
    state = {Role.LEADER: "leader", Role.FOLLOWER: "follower"}.get(status.role, "candidate")
    if facts.node_id not in {member.node_id for member in status.members if member.voter}:
        state = "observer"
    yield Family(
        f"{prefix}_current_state",
        MetricKind.ANY,
        "The role of this node in the quorum.",
        [Sample(labels(current_state=state), 1)],
    )
    prefix = "kafka_server_brokermetadatametrics"
    offset = facts.image.offset
    yield gauge(f"{prefix}_last_applied_record_offset", "The metadata offset applied on this node.", offset)
    for name in ("metadata_load_error", "metadata_apply_error"):
        meaning = "Metadata that could not be applied."
        yield single_series(f"{prefix}_{name}_count", MetricKind.ANY, meaning, METADATA_ERRORS)


def _requests(facts: NodeSnapshot, spelling: MetricSpelling) -> Iterator[Family]:
    prefix = "kafka_network_requestmetrics"
    yield histogram(
        "ottla_write_latency_seconds",
        "Time from a write request to its acknowledgement, without the requests that have failed.",
        [("", facts.writes)],
    )
    counts = [Sample(labels(request=name), durations.count) for name, durations in facts.requests.items()]
    yield Family(f"{prefix}_requests{spelling.meter}", spelling.meter_kind, "Answered requests.", counts)
    yield Family(f"{prefix}_totaltimems_count", MetricKind.ANY, "Answered requests, next to the quantiles.", counts)
    yield Family(
        f"{prefix}_totaltimems",
        MetricKind.ANY,
        "Milliseconds from a request to its answer, including waits, over the last one to two minutes.",
        [
            Sample(labels(request=name, quantile=quantile), durations.quantile_s(quantile) * 1000)
            for name, durations in facts.recent.items()
            for quantile in QUANTILES
        ],
    )


def _topics(facts: NodeSnapshot, spelling: MetricSpelling) -> Iterator[Family]:
    counted: list[tuple[str, TopicCounters]] = [("", facts.total)]
    counted += [(labels(topic=name), counters) for name, counters in facts.topics.items()]
    for name, field, meaning in TOPIC_METERS:
        yield Family(
            f"kafka_server_brokertopicmetrics_{name}{spelling.meter}",
            spelling.meter_kind,
            f"{meaning} Without a topic label: the total.",
            [Sample(label_set, getattr(counters, field)) for label_set, counters in counted],
        )


async def _replicas(replicas: Sequence[ReplicaFacts]) -> list[Family]:
    rows = [
        (labels(topic=replica.topic, partition=replica.partition), replica) async for replica in in_slices(replicas)
    ]

    def of_replicas(name: str, meaning: str, value: Callable[[ReplicaFacts], int]) -> Family:
        samples = (Sample(label_set, value(replica)) for label_set, replica in rows)
        return Family(f"kafka_log_log_{name}", MetricKind.GAUGE, meaning, samples)

    def of_led(
        name: str, meaning: str, value: Callable[[ReplicaFacts], int], kind: MetricKind = MetricKind.GAUGE
    ) -> Family:
        samples = (Sample(label_set, int(value(replica))) for label_set, replica in rows if replica.leads)
        return Family(f"kafka_cluster_partition_{name}", kind, meaning, samples)

    return [
        of_replicas("size", "Bytes of a replica.", lambda replica: replica.size_bytes),
        of_replicas("logstartoffset", "The log start offset of a replica.", lambda replica: replica.log_start),
        of_replicas("logendoffset", "The log end offset of a replica.", lambda replica: replica.log_end),
        of_led("replicascount", "Replicas of a partition.", lambda led: led.replicas, MetricKind.ANY),
        of_led("insyncreplicascount", "In-sync replicas.", lambda led: led.in_sync, MetricKind.ANY),
        of_led("underreplicated", "1 if a replica is not in sync.", lambda led: led.in_sync < led.replicas),
        of_led("underminisr", "1 if acks=all is refused.", lambda led: led.in_sync < led.min_in_sync),
        of_led("atminisr", "1 if in sync with exactly the minimum.", lambda led: led.in_sync == led.min_in_sync),
        of_led(
            "laststableoffsetlag",
            "Offsets that read_committed consumers cannot read yet.",
            lambda led: led.last_stable_offset_lag,
        ),
    ]
